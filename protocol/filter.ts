/** Record filters: conditions on a record's key, headers and value. Clients and nodes share this one implementation. */
import type { RecordView } from './batch-reader.ts'
import { TidemarkError } from './errors.ts'
import { isJson, scalarsAt } from './json-check.ts'
import { quoteNumbers } from './json-source.ts'
import { canonicalDecimal } from './decimal.ts'

const CONDITIONS_MAX = 50
const LENGTH_MAX = 1000

/**
 * The maximum size of a record value that is parsed with `JSON.parse`. A larger value is scanned instead, which is slower but does not
 * build the document in memory.
 */
const PARSED_BYTES_MAX = 1024 * 1024

type Content = Pick<RecordView, 'key' | 'value' | 'headers'>

/** The literal parts of a wildcard pattern, split at each `*`. */
type Pattern = readonly string[]

interface Condition {
  /** The part of the record that the condition tests: `key`, `value`, `header.NAME` or `value.PATH`. */
  readonly field: string
  readonly pattern: Pattern
  /** If the pattern is a JSON number, its canonical form, so that `1.50` matches `1.5`. */
  readonly decimal: string | undefined
}

/** A value that conditions are tested against. */
interface Candidate {
  /** The value as text. For a JSON number, this is its source text. */
  readonly text: string
  /** If the value is a JSON number, its canonical form from `canonicalDecimal`. */
  readonly decimal?: string | undefined
}

export class Filter {
  /** The conditions as they were given. */
  readonly conditions: readonly string[]
  /** The conditions grouped by field. For every field, at least one condition must match. */
  readonly #fields: readonly (readonly [field: string, conditions: readonly Condition[]])[]
  readonly #readsJson: boolean

  /** Parses the filter conditions. Throws `INVALID_REQUEST` if one is invalid or there are too many. */
  constructor(conditions: readonly string[]) {
    if (conditions.length > CONDITIONS_MAX)
      throw invalidFilter(`the filter has ${conditions.length} conditions, at most ${CONDITIONS_MAX} are allowed`)
    this.conditions = conditions
    this.#fields = [...Map.groupBy(conditions.map(parseCondition), ({ field }) => field)]
    this.#readsJson = this.#fields.some(([field]) => field.startsWith('value.'))
  }

  /** Parses the `filter` option of the library: one condition, a list of conditions, or nothing. */
  static from(option: string | readonly string[] | undefined): Filter {
    const conditions: unknown = typeof option === 'string' ? [option] : (option ?? [])
    if (!Array.isArray(conditions) || !conditions.every((condition) => typeof condition === 'string'))
      throw invalidFilter('filter must be a string such as "header.type=order.*", or an array of such strings')
    return new Filter(conditions)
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

function invalidFilter(problem: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', problem, { outcome: 'failed' })
}

function satisfies({ text, decimal }: Candidate, condition: Condition): boolean {
  return (decimal !== undefined && decimal === condition.decimal) || matchesPattern(text, condition.pattern)
}

function parseCondition(text: string): Condition {
  const separator = text.indexOf('=')
  const field = text.slice(0, separator)
  if (text.length > LENGTH_MAX) throw invalidFilter(`a filter condition has ${text.length} characters, at most ${LENGTH_MAX} are allowed`)
  if (separator < 0 || !/^(key|value|header\..+|value\..+)$/s.test(field))
    throw invalidFilter(
      `invalid filter condition ${JSON.stringify(text)}: expected header.NAME=…, key=…, value=… or value.FIELD=…, where * matches any text`,
    )
  if (/[\s!<>~]$/.test(field) || /^\s/.test(text.slice(separator + 1)))
    throw invalidFilter(`invalid filter condition ${JSON.stringify(text)}: the only operator is =, without spaces around it`)
  const operand = text.slice(separator + 1)
  return { field, pattern: operand.split('*'), decimal: decimalOf(operand) }
}

/**
 * The canonical form of a JSON number, or undefined for other text. Exponents are limited to `LENGTH_MAX` digits, because a number with a
 * longer one cannot equal the number in any condition.
 */
function decimalOf(text: string): string | undefined {
  return canonicalDecimal(text, LENGTH_MAX)
}

/** The record's values for a field: none, one, or several for a JSON array or a repeated header. */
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

/** Provides access to the JSON fields of a record value. Returns undefined if the value is not JSON. */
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
  /**
   * A second parse of the document, with each number replaced by its source text to preserve its precision. Created only when a condition
   * tests a number.
   */
  #quoted: unknown

  private constructor(source: string) {
    this.#source = source
    this.#parsed = JSON.parse(source)
  }

  /** Parses a record value. Returns undefined if it is not JSON. */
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

/** Matches text against a wildcard pattern. It does not backtrack, so the time is linear in the length of the text for any pattern. */
function matchesPattern(text: string, [first = '', ...others]: Pattern): boolean {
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
