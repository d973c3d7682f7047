/** Record filters: conditions on a record's key, headers and value. Clients and nodes share this one implementation. */
import type { RecordView } from './batch-reader.ts'
import { TidemarkError } from '../errors.ts'
import { isArrayAt, isJson, isObjectAt, skipSpace } from '../json/json-check.ts'
import { scalarsAt, valuesAt } from '../json/json-path.ts'
import { quoteNumbers } from '../json/json-source.ts'
import { canonicalDecimal, compareDecimals } from '../json/decimal.ts'

const CONDITIONS_MAX = 50
const LENGTH_MAX = 1000

/**
 * The maximum size of a record value that is parsed with `JSON.parse`. A larger value is scanned instead, which is slower but does not
 * build the document in memory.
 */
const PARSED_BYTES_MAX = 1024 * 1024

/** Confluent's serializers write a zero byte and a four-byte schema id before the payload. */
const SCHEMA_ID_PREFIX_BYTES = 5
const BYTE_ORDER_MARK = Buffer.from('\ufeff')

/** Why a filter cannot decide about a record whose verdict is `malformed`. */
export const MALFORMED = 'its value is malformed JSON or does not fit its schema'

/**
 * Whether a record matches. If that depends on the fields of a value that has none, the verdict is `text`, which does not match, or
 * `malformed` if the value starts like a JSON object or array. Such a record may be meant to match, so it must not be skipped silently.
 */
export type Verdict = boolean | 'text' | 'malformed'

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
  /** True for one of the alternatives in a condition such as `value.level=error|warn`. */
  readonly isAlternative: boolean
}

/** One comparison, or all `=` conditions on one field. A record must pass every test. */
interface Test {
  readonly field: string
  /** Tests a key, a header or a whole value, which have no type. */
  text(text: string): boolean
  /** Tests a JSON string. */
  string(text: string): boolean
  /** Tests the source text of a JSON number or boolean. */
  literal(source: string): boolean
  /** Tests a JSON number that was rounded to a double. Undefined if only its source text can decide. */
  rounded(value: number): boolean | undefined
}

/** Matches only text that 0.4.0 rejects. Text such as `value.a>b=c` remains an `=` condition on the field `a>b`. */
const COMPARISON = /^([^<>=]*)([<>]=|[<>](?!.*=))(.*)$/s

/** Whether a condition uses `<`, `<=`, `>` or `>=`. Nodes of 0.4.0 cannot parse such a filter. */
export function hasComparison(conditions: readonly string[]): boolean {
  return conditions.some((condition) => COMPARISON.test(condition))
}

export function isKeyCondition(condition: string): boolean {
  return /^key[=<>]/.test(condition)
}

export class Filter {
  /** The conditions as they were given. */
  readonly conditions: readonly string[]
  /** The tests of the key, the headers and the whole value. They run first, because they need no JSON parsing. */
  readonly #textTests: ((record: Content) => boolean)[] = []
  readonly #jsonTests: (readonly [path: string, test: Test])[] = []

  /**
   * Parses stored conditions. Throws `INVALID_REQUEST` if one is invalid or there are too many. Use `from` for user input: this constructor
   * must keep accepting every filter that an earlier version has stored.
   */
  constructor(conditions: readonly string[]) {
    if (conditions.length > CONDITIONS_MAX)
      throw invalidFilter(`the filter has ${conditions.length} conditions, at most ${CONDITIONS_MAX} are allowed`)
    this.conditions = conditions
    for (const test of parseTests(conditions)) {
      if (test.field.startsWith('value.')) this.#jsonTests.push([test.field.slice('value.'.length), test])
      else this.#textTests.push(textTest(test))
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
      const asEquality = text.replace(COMPARISON, '$1=$3')
      const mistake = MISTAKES.find(([pattern]) => pattern.test(asEquality))
      if (mistake !== undefined) throw invalidCondition(text, mistake[1])
    }
    return filter
  }

  get isEmpty(): boolean {
    return this.conditions.length === 0
  }

  /** Whether a condition tests a field of the value. */
  get needsFields(): boolean {
    return this.#jsonTests.length > 0
  }

  /** The conditions on the key, the headers and the whole value. A record that they exclude needs no schema, and may have any format. */
  withoutFields(): Filter {
    return new Filter(this.conditions.filter((condition) => !condition.startsWith('value.')))
  }

  /** False for a malformed value too, so a reader with conditions on fields must use `evaluate`. */
  matches(record: Content): boolean {
    return this.evaluate(record) === true
  }

  /** `json` is the value as decoded with its schema. Only the conditions on fields use it. */
  evaluate(record: Content, json?: string): Verdict {
    for (const test of this.#textTests) if (!test(record)) return false
    if (this.#jsonTests.length === 0) return true
    if (record.value === null) return false
    const value = json === undefined ? withoutPrefix(record.value) : Buffer.from(json)
    if (!startsLikeContainer(value)) return 'text'
    const document = documentOf(value)
    return document === undefined ? 'malformed' : this.#jsonTests.every(([path, test]) => document.matches(path, test))
  }
}

const OPERATORS = 'the operators are =, <, <=, > and >=, without spaces around them'
const SECOND_CONDITION = 'it contains a second condition; pass each condition separately'

/** Conditions that parse but almost certainly do not mean what their author intended, each with its explanation. */
const MISTAKES: readonly (readonly [pattern: RegExp, problem: string])[] = [
  [/^[^=]*=[=~]/, `${OPERATORS}; to match text that starts with = or ~, put * before it`],
  [/^[^=]*(?:[<>]|=[<>]=?-?[\d.]+$)/, OPERATORS],
  [/\s$/, 'it ends with white space; to match that, put * after it'],
  [/(?:\s(?:and|or)\s|&&|\|\||,)\s*(?:key|value)=|[\s&|,;](?:header|value)\.[^=\s]+=/i, SECOND_CONDITION],
  [/^[^=]*\*/, 'a field name cannot contain *'],
  [/^(?:header\.\s|value(?:\.[^=]*)?(?:\.[.=\s]|\s\.))/, 'a field name is empty, or starts or ends with white space'],
  [/^value\.[^=]*\[\d*\]/, 'write value.items.0 for the first element of an array, or value.items for any element'],
  [/^value\.[^=]*=(["']).*\1$/s, 'write the text without quotes'],
  [/^[^=]*=\([^()]*\|[^()]*\)$/, 'write alternatives without parentheses, as in value.level=error|warn'],
]

/** Operands that a comparison cannot have, each with its explanation. */
const INVALID_BOUNDS: typeof MISTAKES = [
  [/^[<>=~]/, OPERATORS],
  [/[<>]/, SECOND_CONDITION],
  [/^$|[*|]/, 'expected one number or text after the operator, without * or |'],
  [/^(?:\+[\d.]+|-?\.\d+|-?\d+\.)$/, 'write a number as in JSON, such as 5 or -0.5'],
  [/^(["']).*\1$/s, 'write the text without quotes'],
]

function invalidFilter(problem: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', problem, { outcome: 'failed' })
}

function invalidCondition(text: string, problem: string): TidemarkError {
  return invalidFilter(`invalid filter condition ${JSON.stringify(text)}: ${problem}`)
}

function parseTests(texts: readonly string[]): Test[] {
  const parsed = texts.map(parseCondition)
  const equalities = parsed
    .filter(({ operator }) => operator === '=')
    .flatMap(({ field, operand }) => [
      conditionOf(field, operand, false),
      ...alternativesOf(operand).map((alternative) => conditionOf(field, alternative, true)),
    ])
  return [
    ...[...Map.groupBy(equalities, ({ field }) => field)].map(([field, group]) => equalityTest(field, group)),
    ...parsed.filter(({ operator }) => operator !== '=').map(comparisonTest),
  ]
}

type ParsedCondition = Readonly<Record<'field' | 'operator' | 'operand', string>>

function parseCondition(text: string): ParsedCondition {
  if (text.length > LENGTH_MAX) throw invalidFilter(`a filter condition has ${text.length} characters, at most ${LENGTH_MAX} are allowed`)
  const [, field = '', operator = '', operand = ''] = COMPARISON.exec(text) ?? /^([^=]*)(=)(.*)$/s.exec(text) ?? []
  if (!/^(key|value|header\..+|value\..+)$/s.test(field))
    throw invalidCondition(text, 'expected header.NAME=…, key=…, value=… or value.FIELD=…, where * matches any text')
  if (/[\s!<>~]$/.test(field) || /^\s/.test(operand)) throw invalidCondition(text, OPERATORS)
  const problem = operator === '=' ? undefined : INVALID_BOUNDS.find(([pattern]) => pattern.test(operand))?.[1]
  if (problem !== undefined) throw invalidCondition(text, problem)
  return { field, operator, operand }
}

function conditionOf(field: string, operand: string, isAlternative: boolean): Condition {
  const [first = '', ...middle] = operand.split('*')
  const last = middle.pop()
  return { field, operand, pattern: { first, middle, last }, decimal: decimalOf(operand), isAlternative }
}

/** The parts of `error|warn`. In `acme|*`, the bar can only be a literal separator, because an alternative `*` would be pointless. */
function alternativesOf(operand: string): string[] {
  const parts = operand.split('|').map((part) => part.trim())
  return parts.length > 1 && parts.every((part) => /[^*]/.test(part)) ? parts : []
}

/**
 * The canonical form of a JSON number, or undefined for other text. Exponents are limited to `LENGTH_MAX` digits, because a number with a
 * longer one cannot equal the number in any condition.
 */
function decimalOf(text: string): string | undefined {
  return canonicalDecimal(text, LENGTH_MAX)
}

function textTest(test: Test): (record: Content) => boolean {
  const { field } = test
  const matches = (bytes: Buffer | null): boolean => bytes !== null && test.text(bytes.toString())
  if (field === 'key') return ({ key }) => matches(key)
  if (field === 'value') return ({ value }) => matches(value)
  const name = field.slice('header.'.length)
  return ({ headers }) => headers.some((header) => header[0] === name && matches(header[1]))
}

/** At least one of the conditions must match. */
function equalityTest(field: string, conditions: readonly Condition[]): Test {
  const hasWildcard = conditions.some(({ pattern }) => pattern.last !== undefined)
  const numbers = conditions.map(({ operand }) => Number(operand))
  const text = (content: string): boolean => matchesText(content, conditions)
  return {
    field,
    text,
    string: text,
    literal: (source) => matchesLiteral(source, conditions),
    rounded: (value) => (hasWildcard || numbers.includes(value) ? undefined : false),
  }
}

/** An operand that is a JSON number is compared only with numbers, and any other only with text. */
function comparisonTest({ field, operator, operand }: ParsedCondition): Test {
  const accepts = (order: number): boolean => operator.includes(order === 0 ? '=' : order < 0 ? '<' : '>')
  const bound = decimalOf(operand)
  if (bound === undefined) {
    const text = (content: string): boolean => accepts(content === operand ? 0 : content < operand ? -1 : 1)
    return { field, text, string: text, literal: () => false, rounded: () => false }
  }
  const literal = (source: string): boolean => {
    const decimal = decimalOf(source)
    return decimal !== undefined && accepts(compareDecimals(decimal, bound))
  }
  // Rounding preserves the order of two numbers, unless it makes them equal.
  const double = Number(operand)
  return {
    field,
    text: literal,
    string: () => false,
    literal,
    rounded: (value) => (value === double ? undefined : accepts(value - double)),
  }
}

/** Text that contains a bar matches only whole operands, so that `key=ac*|eu` selects among composite keys as it is written. */
function matchesText(text: string, conditions: readonly Condition[]): boolean {
  for (const { pattern, isAlternative } of conditions)
    if (matchesPattern(text, pattern) && !(isAlternative && text.includes('|'))) return true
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
  matches(path: string, test: Test): boolean
}

/** Removes a schema id or a byte order mark. JSON cannot start with the first byte of either. */
function withoutPrefix(value: Buffer): Buffer {
  if (value[0] === 0) return value.subarray(SCHEMA_ID_PREFIX_BYTES)
  return value[0] === BYTE_ORDER_MARK[0] && BYTE_ORDER_MARK.equals(value.subarray(0, 3)) ? value.subarray(3) : value
}

/** Returns undefined if the value is not valid JSON. */
function documentOf(value: Buffer): JsonDocument | undefined {
  if (value.length <= PARSED_BYTES_MAX) return ParsedDocument.parse(value)
  if (!isJson(value)) return undefined
  return {
    matches: (path, test) =>
      scalarsAt(value, path).some((source) =>
        source.startsWith('"') ? test.string(JSON.parse(source) as string) : source !== 'null' && test.literal(source),
      ),
  }
}

/** Only objects and arrays have fields. */
function startsLikeContainer(value: Buffer): boolean {
  const start = skipSpace(value, 0)
  return isObjectAt(value, start) || isArrayAt(value, start)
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

  matches(path: string, test: Test): boolean {
    let sources: readonly unknown[] | undefined
    return valuesAt(this.#parsed, path).some((value, index) => {
      if (typeof value === 'string') return test.string(value)
      if (typeof value === 'boolean') return test.literal(String(value))
      const verdict = typeof value === 'number' && test.rounded(value)
      if (verdict !== undefined) return verdict
      this.#quoted ??= JSON.parse(quoteNumbers(this.#source))
      sources ??= valuesAt(this.#quoted, path)
      return test.literal(String(sources[index]))
    })
  }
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
