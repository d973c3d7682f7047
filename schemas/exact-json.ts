/** The JSON of Avro and JSON Schema definitions, parsed and printed without rounding numbers. */
import { canonicalDecimal } from '../protocol/json/decimal.ts'

export type JsonObject = Readonly<Record<string, unknown>>

/** These functions exist in every supported Node, but not yet in TypeScript's library types. */
const raw = JSON as unknown as { rawJSON(text: string): unknown; isRawJSON(value: unknown): value is { readonly rawJSON: string } }
const EXPONENT_DIGITS_MAX = 4

/** Like `JSON.parse`, but keeps a number as raw JSON if a double might change it. Read numbers with `numberText`. */
export function parseExact(text: string): unknown {
  return parseNumbers(text, (value, source) =>
    isSameNumber(value, source) && Math.abs(value) <= Number.MAX_SAFE_INTEGER && !Object.is(value, -0) ? value : raw.rawJSON(source),
  )
}

/** Removes a leading byte order mark, which some editors write. */
export function withoutBom(text: string): string {
  return text.startsWith('\ufeff') ? text.slice(1) : text
}

export function parseNumbers(text: string, convert: (rounded: number, source: string) => unknown): unknown {
  return JSON.parse(text, (_name, value: unknown, context?: { readonly source: string }) =>
    typeof value === 'number' ? convert(value, (context as { readonly source: string }).source) : value,
  )
}

/** Whether printing the double gives a number equal to the source. */
export function isSameNumber(rounded: number, source: string): boolean {
  return (
    Number.isFinite(rounded) && canonicalDecimal(source, EXPONENT_DIGITS_MAX) === canonicalDecimal(String(rounded), EXPONENT_DIGITS_MAX)
  )
}

/** Undefined if the value is not a number. */
export function numberText(value: unknown): string | undefined {
  if (typeof value === 'number') return String(value)
  return raw.isRawJSON(value) ? value.rawJSON : undefined
}

export function isJsonObject(value: unknown): value is JsonObject {
  return typeof value === 'object' && value !== null && !Array.isArray(value) && !raw.isRawJSON(value)
}

/** JSON text that does not depend on the order of object members. */
export function sortedJson(root: unknown): string {
  return JSON.stringify(root, (_name, value: unknown) =>
    isJsonObject(value) ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value,
  )
}
