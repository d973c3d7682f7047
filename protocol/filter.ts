/** Record filters: conditions on a record's key, headers and value. Clients and nodes share this one implementation. */
import type { RecordView } from './batch-reader.ts'
import { TidemarkError } from './errors.ts'
import { isJson, scalarsAt, skipSpace } from './json-check.ts'
import { quoteNumbers } from './json-source.ts'
import { canonicalDecimal } from './decimal.ts'

const CONDITIONS_MAX = 50
const LENGTH_MAX = 1000

/**
 * The maximum size of a record value that is parsed with `JSON.parse`. A larger value is scanned instead, which is slower but does not
 * build the document in memory.
 */
const PARSED_BYTES_MAX = 1024 * 1024

const [OPEN_OBJECT, OPEN_ARRAY] = Buffer.from('{[')

type Content = Pick<RecordView, 'key' | 'value' | 'headers'>

/** The literal parts of a wildcard pattern: before the first `*`, between two, and after the last. `last` is undefined without a `*`. */
interface Pattern {
  readonly first: string
  readonly middle: readonly string[]
  readonly last: string | undefined
}

interface Condition {
  /** The part of the record that the condition tests: `key`, `value`, `header.NAME` or `value.PATH`. */
  readonly field: string
  readonly operand: string
  readonly pattern: Pattern
  /** If the operand is a JSON number, its canonical form, so that `1.50` matches `1.5`. */
  readonly decimal: string | undefined
}

/** The conditions on one field of a JSON value. At least one must match. */
interface JsonTest {
  readonly path: readonly string[]
  readonly conditions: readonly Condition[]
  /** The operands as doubles. No other number can match, unless a pattern has a `*`; then this is undefined. */
  readonly numbers: readonly number[] | undefined
}

export class Filter {
  /** The conditions as they were given. */
  readonly conditions: readonly string[]
  /** One test per field, for the key, the headers and the whole value. They run first, because they need no JSON parsing. */
  readonly #textTests: ((record: Content) => boolean)[] = []
  readonly #jsonTests: JsonTest[] = []

  /**
   * Parses stored conditions. Throws `INVALID_REQUEST` if one is invalid or there are too many. Use `from` for user input: this constructor
   * must keep accepting every filter that an earlier version has stored.
   */
  constructor(conditions: readonly string[]) {
    if (conditions.length > CONDITIONS_MAX)
      throw invalidFilter(`the filter has ${conditions.length} conditions, at most ${CONDITIONS_MAX} are allowed`)
    this.conditions = conditions
    for (const [field, group] of Map.groupBy(conditions.map(parseCondition), (condition) => condition.field)) {
      if (field.startsWith('value.')) this.#jsonTests.push(jsonTest(field, group))
      else this.#textTests.push(textTest(field, group))
    }
  }

  /**
   * Parses user input: one condition, a list of conditions, or nothing. Unlike the constructor, it also rejects the syntax of other query
   * languages, which would silently match nothing.
   */
  static from(option: string | readonly string[] | undefined): Filter {
    const conditions: unknown = typeof option === 'string' ? [option] : (option ?? [])
    if (!Array.isArray(conditions) || !conditions.every((condition) => typeof condition === 'string'))
      throw invalidFilter('filter must be a string such as "header.type=order.*", or an array of such strings')
    const filter = new Filter([...conditions])
    for (const text of filter.conditions) {
      const mistake = MISTAKES.find(([pattern]) => pattern.test(text))
      if (mistake !== undefined) throw invalidCondition(text, mistake[1])
    }
    return filter
  }

  get isEmpty(): boolean {
    return this.conditions.length === 0
  }

  matches(record: Content): boolean {
    for (const test of this.#textTests) if (!test(record)) return false
    if (this.#jsonTests.length === 0) return true
    const document = documentOf(record.value)
    return document !== undefined && this.#jsonTests.every((test) => document.matches(test))
  }
}

const ONLY_OPERATOR = 'the only operator is =, without spaces around it'

/** Conditions that parse but almost certainly do not mean what their author intended, each with its explanation. */
const MISTAKES: readonly (readonly [pattern: RegExp, problem: string])[] = [
  [/^[^=]*=[=~]/, `${ONLY_OPERATOR}; to match text that starts with = or ~, put * before it`],
  [/^[^=]*(?:[<>]|=[<>]=?-?[\d.]+$)/, ONLY_OPERATOR],
  [/\s$/, 'it ends with white space; to match that, put * after it'],
  [
    /(?:\s(?:and|or)\s|&&|\|\||,)\s*(?:key|value)=|[\s&|,;](?:header|value)\.[^=\s]+=/i,
    'it contains a second condition; pass each condition separately',
  ],
  [/^[^=]*\*/, 'a field name cannot contain *'],
  [/^(?:header\.\s|value(?:\.[^=]*)?(?:\.[.=\s]|\s\.))/, 'a field name is empty, or starts or ends with white space'],
  [/^value\.[^=]*\[\d*\]/, 'write value.items.0 for the first element of an array, or value.items for any element'],
  [/^value\.[^=]*=(["']).*\1$/s, 'write the text without quotes'],
]

function invalidFilter(problem: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', problem, { outcome: 'failed' })
}

function invalidCondition(text: string, problem: string): TidemarkError {
  return invalidFilter(`invalid filter condition ${JSON.stringify(text)}: ${problem}`)
}

function parseCondition(text: string): Condition {
  const separator = text.indexOf('=')
  const field = text.slice(0, separator)
  const operand = text.slice(separator + 1)
  if (text.length > LENGTH_MAX) throw invalidFilter(`a filter condition has ${text.length} characters, at most ${LENGTH_MAX} are allowed`)
  if (separator < 0 || !/^(key|value|header\..+|value\..+)$/s.test(field))
    throw invalidCondition(text, 'expected header.NAME=…, key=…, value=… or value.FIELD=…, where * matches any text')
  if (/[\s!<>~]$/.test(field) || /^\s/.test(operand)) throw invalidCondition(text, ONLY_OPERATOR)
  const [first = '', ...middle] = operand.split('*')
  const last = middle.pop()
  return { field, operand, pattern: { first, middle, last }, decimal: decimalOf(operand) }
}

/**
 * The canonical form of a JSON number, or undefined for other text. Exponents are limited to `LENGTH_MAX` digits, because a number with a
 * longer one cannot equal the number in any condition.
 */
function decimalOf(text: string): string | undefined {
  return canonicalDecimal(text, LENGTH_MAX)
}

function textTest(field: string, conditions: readonly Condition[]): (record: Content) => boolean {
  const matches = (bytes: Buffer | null): boolean => bytes !== null && matchesText(bytes.toString(), conditions)
  if (field === 'key') return ({ key }) => matches(key)
  if (field === 'value') return ({ value }) => matches(value)
  const name = field.slice('header.'.length)
  return ({ headers }) => headers.some((header) => header[0] === name && matches(header[1]))
}

function jsonTest(field: string, conditions: readonly Condition[]): JsonTest {
  const hasWildcard = conditions.some(({ pattern }) => pattern.last !== undefined)
  return {
    path: field.split('.').slice(1),
    conditions,
    numbers: hasWildcard ? undefined : conditions.map(({ operand }) => Number(operand)),
  }
}

function matchesText(text: string, conditions: readonly Condition[]): boolean {
  for (const { pattern } of conditions) if (matchesPattern(text, pattern)) return true
  return false
}

/** Tests the source text of a JSON number or boolean. */
function matchesLiteral(source: string, conditions: readonly Condition[]): boolean {
  if (matchesText(source, conditions)) return true
  const decimal = decimalOf(source)
  return decimal !== undefined && conditions.some((condition) => condition.decimal === decimal)
}

/** A record value that is JSON. */
interface JsonDocument {
  matches(test: JsonTest): boolean
}

/** Returns undefined if the value is not JSON. */
function documentOf(value: Buffer | null): JsonDocument | undefined {
  if (value === null || !startsLikeContainer(value)) return undefined
  if (value.length <= PARSED_BYTES_MAX) return ParsedDocument.parse(value)
  if (!isJson(value)) return undefined
  return {
    matches: ({ path, conditions }) =>
      scalarsAt(value, path).some((source) =>
        source.startsWith('"')
          ? matchesText(JSON.parse(source) as string, conditions)
          : source !== 'null' && matchesLiteral(source, conditions),
      ),
  }
}

/** Only objects and arrays have fields. This check spares text and binary values the cost of an exception from `JSON.parse`. */
function startsLikeContainer(value: Buffer): boolean {
  const first = value[skipSpace(value, 0)]
  return first === OPEN_OBJECT || first === OPEN_ARRAY
}

class ParsedDocument implements JsonDocument {
  readonly #source: string
  readonly #parsed: unknown
  /**
   * A second parse of the document, with each number replaced by its source text to preserve its precision. Created only when a number may
   * match.
   */
  #quoted: unknown

  private constructor(source: string) {
    this.#source = source
    this.#parsed = JSON.parse(source)
  }

  static parse(value: Buffer): ParsedDocument | undefined {
    try {
      return new ParsedDocument(value.toString())
    } catch {
      return undefined
    }
  }

  matches({ path, conditions, numbers }: JsonTest): boolean {
    return valuesAt(this.#parsed, path).some((value, index) => {
      if (typeof value === 'string' || typeof value === 'boolean') return matchesText(String(value), conditions)
      if (typeof value !== 'number' || numbers?.includes(value) === false) return false
      this.#quoted ??= JSON.parse(quoteNumbers(this.#source))
      return matchesLiteral(String(valuesAt(this.#quoted, path)[index]), conditions)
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

/** Matches text against a wildcard pattern. It does not backtrack, so the time is linear in the length of the text for any pattern. */
function matchesPattern(text: string, { first, middle, last }: Pattern): boolean {
  if (last === undefined) return text === first
  if (text.length < first.length + last.length || !text.startsWith(first) || !text.endsWith(last)) return false
  const end = text.length - last.length
  let at = first.length
  for (const part of middle) {
    const found = text.indexOf(part, at)
    if (found < 0 || found + part.length > end) return false
    at = found + part.length
  }
  return true
}
