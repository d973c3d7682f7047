/** Reads an untrusted configuration. A reader returns undefined for an absent or invalid value, so that one pass finds all problems. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { Filter } from '../../../protocol/records/filter.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import { validateTopicName } from '../../../protocol/naming/names.ts'
import { nearestName } from '../../../protocol/naming/nearest-name.ts'
import { UINT32_MAX } from '../../../protocol/text/units.ts'
import { JsonNumber } from '../../lossless-json.ts'
import type { ConfigurationProblem } from './types.ts'

export class Field {
  readonly value: unknown
  readonly path: ConfigurationProblem['path']
  /** The problems of the whole configuration. */
  readonly problems: ConfigurationProblem[]

  constructor(value: unknown, path: ConfigurationProblem['path'] = [], problems: ConfigurationProblem[] = []) {
    this.value = value
    this.path = path
    this.problems = problems
  }

  get isSet(): boolean {
    return this.value !== undefined
  }

  fail(message: string): undefined {
    this.problems.push({ path: this.path, message })
    return undefined
  }

  /** Calls a parser, and records its error as a problem of this field. */
  attempt<T>(parse: () => T): T | undefined {
    try {
      return parse()
    } catch (error) {
      return this.fail(TidemarkError.from(error).message)
    }
  }

  get(key: string | number): Field {
    const { value } = this
    const has = typeof value === 'object' && value !== null && Object.hasOwn(value, key)
    return new Field(has ? (value as Record<string | number, unknown>)[key] : undefined, [...this.path, key], this.problems)
  }

  /** This field with another value. */
  withValue(value: unknown): Field {
    return new Field(value, this.path, this.problems)
  }

  required(): this {
    if (!this.isSet) this.fail('this field is required')
    return this
  }

  /** Returns `reset` for `null`, and otherwise the result of `read`. */
  nullable<T, Reset>(reset: Reset, read: (field: Field) => T): T | Reset {
    return this.value === null ? reset : read(this)
  }

  entries(): (readonly [string, Field])[] {
    if (!isMapping(this.value)) return this.#expected('a mapping') ?? []
    return Object.keys(this.value)
      .map((key) => [key, this.get(key)] as const)
      .filter(([, field]) => field.isSet)
  }

  items(): Field[] {
    return Array.isArray(this.value) ? this.value.map((_, at) => this.get(at)) : (this.#expected('a list') ?? [])
  }

  oneOrMore(): Field[] {
    return Array.isArray(this.value) ? this.items() : [this]
  }

  /** Whether the value is a mapping. Reports each key that is not in `known`; `synonyms` maps likely mistakes to the right key. */
  hasFields(known: readonly string[], synonyms: Readonly<Record<string, string>> = {}): boolean {
    for (const [key, field] of this.entries()) {
      if (known.includes(key)) continue
      const nearest = Object.hasOwn(synonyms, key) ? synonyms[key] : nearestName(key, known)
      field.fail(`unknown field; ${nearest === undefined ? `expected one of ${known.join(', ')}` : `did you mean ${nearest}?`}`)
    }
    return isMapping(this.value)
  }

  text(): string | undefined {
    if (typeof this.value !== 'string') return this.#expected('a string', isScalar(this.value) ? ': put it in quotes' : '')
    return this.value.isWellFormed() ? this.value : this.fail('the text is not well-formed Unicode')
  }

  /** A string, number or boolean as text. A whole number such as `2.0`, or `1e+06` as Helm writes it, becomes plain digits. */
  scalar(): string | undefined {
    const { value } = this
    if (value instanceof JsonNumber && /e|\.0+$/i.test(value.text) && Number.isSafeInteger(Number(value.text)))
      return String(Number(value.text))
    return isScalar(value) ? String(value) : this.#expected('a single value')
  }

  boolean(): boolean | undefined {
    const { value } = this
    if (value === 'true' || value === 'false') return value === 'true'
    return typeof value === 'boolean' ? value : this.#expected('true or false')
  }

  count(min = 1): number | undefined {
    const value = isScalar(this.value) && /^(0|[1-9]\d*)(\.0+)?$/.test(String(this.value)) ? Number(String(this.value)) : this.value
    if (typeof value !== 'number' || !Number.isInteger(value) || value < min) return this.#expected(`a whole number of ${min} or more`)
    return value <= UINT32_MAX ? value : this.fail(`${value} is too large`)
  }

  /** Ignores case and word separators, so that Kafka's `DESCRIBE_CONFIGS` and `DescribeConfigs` select `describe-configs`. */
  choice<Choice extends string>(choices: readonly Choice[]): Choice | undefined {
    const text = this.text()
    if (text === undefined || choices.includes(text as Choice)) return text as Choice | undefined
    const folded = (word: string): string => word.toLowerCase().replaceAll(/[-_]/g, '')
    const match = choices.find((choice) => folded(choice) === folded(text))
    if (match !== undefined) return match
    const nearest = nearestName(text, choices)
    const hint = nearest === undefined ? `expected one of ${choices.join(', ')}` : `did you mean ${nearest}?`
    return this.fail(`unknown value ${JSON.stringify(text)}; ${hint}`)
  }

  /** A duration as text. A number below `plausibleMs` needs a unit, because its author probably did not mean milliseconds. */
  duration(plausibleMs: number): string | undefined {
    const text = this.scalar()
    return Number(text) > 0 && Number(text) < plausibleMs ? this.fail(`${text} has no unit: write ${text}ms, ${text}s or ${text}d`) : text
  }

  /** The name of a topic, which may be given as a typed topic. */
  topic(): string | undefined {
    const name = (isMapping(this.value) && 'name' in this.value ? this.get('name') : this).text()
    return name === undefined ? undefined : this.topicName(name)
  }

  topicName(name: string): string | undefined {
    if (isInternalTopic(name)) return this.fail(`${name} is an internal topic, which the cluster manages`)
    return this.name(name, validateTopicName)
  }

  /** Returns `name` if `validate` accepts it. */
  name(name: string, validate: (name: string) => void): string | undefined {
    return this.attempt(() => {
      validate(name)
      return name
    })
  }

  filter(): readonly string[] | undefined {
    if (!this.isSet) return undefined
    if (this.value === null) return []
    const conditions = this.oneOrMore().flatMap((item) => {
      const text = item.text()
      return text === undefined ? [] : (item.attempt(() => Filter.from(text).conditions) ?? [])
    })
    return this.attempt(() => Filter.from(conditions).conditions)
  }

  #expected(what: string, advice = ''): undefined {
    return this.isSet ? this.fail(`expected ${what}, got ${describe(this.value)}${advice}`) : undefined
  }
}

export function isMapping(value: unknown): value is Readonly<Record<string, unknown>> {
  if (typeof value !== 'object' || value === null) return false
  return !(Symbol.iterator in value) && !(value instanceof JsonNumber)
}

function isScalar(value: unknown): value is string | number | bigint | boolean | JsonNumber {
  return ['string', 'number', 'bigint', 'boolean'].includes(typeof value) || value instanceof JsonNumber
}

/** Describes a value of the wrong type. Only short strings are quoted, because a misplaced string may be a secret. */
function describe(value: unknown): string {
  if (typeof value === 'string') return value.length <= 5 ? `the string ${JSON.stringify(value)}` : 'a string'
  if (value === null || isScalar(value)) return String(value)
  if (Array.isArray(value)) return 'a list'
  return isMapping(value) ? 'a mapping' : `a value of type ${typeof value}`
}
