/** Which records a push subscription sends. */
import type { RecordView } from '../../protocol/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isJson, scalarsAt } from '../records/json-check.ts'
import { quoteNumbers } from '../records/json-source.ts'
import { canonicalDecimal } from './decimal.ts'

const CONDITIONS_MAX = 50
const LENGTH_MAX = 1000

/** A larger value is searched without parsing it, which is slower but takes no memory. */
const PARSED_BYTES_MAX = 1024 * 1024

type Content = Pick<RecordView, 'key' | 'value' | 'headers'>

/** Parts of a text that follow on each other, with anything between them. */
type Pattern = readonly string[]

interface Condition {
  /** `key`, `value`, or `header.` and its name, or `value.` and the way to a field of it. */
  readonly field: string
  readonly pattern: Pattern
  /** The canonical form of the pattern, if the pattern is a JSON number. */
  readonly decimal: string | undefined
}

/** A value that conditions are tested against. */
interface Candidate {
  /** For a JSON number, its source text. */
  readonly text: string
  /** The canonical form, if the value is a JSON number. */
  readonly decimal?: string | undefined
}

export class Filter {
  /** By field: of each, one pattern has to match. */
  readonly #fields: readonly (readonly [field: string, conditions: readonly Condition[]])[]
  readonly #readsJson: boolean

  /** Throws `INVALID_REQUEST`. */
  constructor(conditions: readonly string[]) {
    if (conditions.length > CONDITIONS_MAX)
      throw wrong(`a filter of ${conditions.length} conditions, at most ${CONDITIONS_MAX} are allowed`)
    this.#fields = [...Map.groupBy(conditions.map(conditionOf), ({ field }) => field)]
    this.#readsJson = this.#fields.some(([field]) => field.startsWith('value.'))
  }

  get isEmpty(): boolean {
    return this.#fields.length === 0
  }

  matches(record: Content): boolean {
    const json = this.#readsJson ? fieldsOf(record.value) : undefined
    return this.#fields.every(([field, conditions]) => {
      for (const candidate of candidatesOf(record, json, field))
        if (conditions.some((condition) => satisfies(candidate, condition))) return true
      return false
    })
  }
}

function satisfies({ text, decimal }: Candidate, condition: Condition): boolean {
  return (decimal !== undefined && decimal === condition.decimal) || isLike(text, condition.pattern)
}

function conditionOf(text: string): Condition {
  const divider = text.indexOf('=')
  const field = text.slice(0, divider)
  if (text.length > LENGTH_MAX) throw wrong(`a condition of ${text.length} characters, at most ${LENGTH_MAX} are allowed`)
  if (divider < 0 || !/^(key|value|header\..+|value\..+)$/s.test(field))
    throw wrong(`${JSON.stringify(text)} is no condition: write header.NAME=…, key=…, value=… or value.FIELD=…, with * for any text`)
  if (/[\s!<>~]$/.test(field) || /^\s/.test(text.slice(divider + 1)))
    throw wrong(`${JSON.stringify(text)} has more than a = between field and text: there is neither space nor != in a condition`)
  const operand = text.slice(divider + 1)
  return { field, pattern: operand.split('*'), decimal: decimalOf(operand) }
}

/** A number whose exponent is longer than a whole condition cannot equal the number in any condition. */
function decimalOf(text: string): string | undefined {
  return canonicalDecimal(text, LENGTH_MAX)
}

/** What a record has in a field: nothing, one text, or those of a list. */
function candidatesOf({ key, value, headers }: Content, json: Fields | undefined, field: string): Iterable<Candidate> {
  const text = (bytes: Buffer | null): Candidate[] => (bytes === null ? [] : [{ text: bytes.toString() }])
  if (field === 'key') return text(key)
  if (field === 'value') return text(value)
  const [kind = ''] = field.split('.', 1)
  const rest = field.slice(kind.length + 1)
  if (kind === 'header') return headers.flatMap(([name, bytes]) => (name === rest ? text(bytes) : []))
  return json?.candidatesAt(rest.split('.')) ?? []
}

interface Fields {
  candidatesAt(path: readonly string[]): Iterable<Candidate>
}

/** Undefined if the value is not JSON. */
function fieldsOf(value: Buffer | null): Fields | undefined {
  if (value === null || value.length <= PARSED_BYTES_MAX) return JsonFields.parse(value)
  if (!isJson(value)) return undefined
  return {
    *candidatesAt(path) {
      for (const text of scalarsAt(value, path)) {
        if (text.startsWith('"')) yield { text: JSON.parse(text) as string }
        else if (text !== 'null') yield { text, decimal: decimalOf(text) }
      }
    },
  }
}

/** The fields of a record value that is JSON. */
class JsonFields {
  readonly #source: string
  readonly #parsed: unknown
  /** The same structure with the source text in place of each number. Parsed only when a condition addresses a number. */
  #quoted: unknown

  private constructor(source: string) {
    this.#source = source
    this.#parsed = JSON.parse(source)
  }

  /** Undefined if the value is not JSON. */
  static parse(value: Buffer | null): JsonFields | undefined {
    try {
      return value === null ? undefined : new JsonFields(value.toString())
    } catch {
      return undefined
    }
  }

  candidatesAt(path: readonly string[]): Candidate[] {
    let sources: readonly unknown[] | undefined
    return valuesAt(this.#parsed, path).flatMap((value, index): Candidate[] => {
      if (typeof value === 'string' || typeof value === 'boolean') return [{ text: String(value) }]
      if (typeof value !== 'number') return []
      this.#quoted ??= JSON.parse(quoteNumbers(this.#source))
      sources ??= valuesAt(this.#quoted, path)
      const text = String(sources[index])
      return [{ text, decimal: decimalOf(text) }]
    })
  }
}

/** The value at a path, or its elements if it is an array. */
function valuesAt(json: unknown, path: readonly string[]): readonly unknown[] {
  const found = path.reduce((at: unknown, name) => {
    return typeof at === 'object' && at !== null && Object.hasOwn(at, name) ? (at as Record<string, unknown>)[name] : undefined
  }, json)
  return Array.isArray(found) ? found : [found]
}

/** Takes time as the text is long, whatever the pattern. */
function isLike(text: string, [first = '', ...others]: Pattern): boolean {
  const last = others.pop()
  if (last === undefined) return text === first
  if (text.length < first.length + last.length || !text.startsWith(first) || !text.endsWith(last)) return false
  const end = text.length - last.length
  let at = first.length
  for (const part of others) {
    const found = text.indexOf(part, at)
    if (found < 0 || found + part.length > end) return false
    at = found + part.length
  }
  return true
}

function wrong(problem: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', problem, { outcome: 'failed' })
}
