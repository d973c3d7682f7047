/** The syntax of numbers and lists in Kafka's settings, which is that of Java's `Long.parseLong` and `Double.parseDouble`. */

/** Java's `Long.MAX_VALUE`. Kafka uses it for "no limit" in several settings. */
export const LONG_MAX = '9223372036854775807'

/** Parses an integer like Java's `Long.parseLong`. Returns undefined if the text is not a signed 64-bit integer. */
export function parseJavaLong(text: string): bigint | undefined {
  if (!/^[+-]?\d+$/.test(text)) return undefined
  const value = BigInt(text)
  return BigInt.asIntN(64, value) === value ? value : undefined
}

/**
 * Parses a number like Java's `Double.parseDouble`, including forms such as `.5`, `1.0E-4`, `0.5d` and `0x1p-2`. Returns undefined if the
 * text is not a number.
 */
export function parseJavaDouble(text: string): number | undefined {
  const [, decimal] = /^([+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?)[df]?$/i.exec(text) ?? []
  if (decimal !== undefined) return Number(decimal)
  const [, sign, whole = '', fraction = '', exponent] =
    /^([+-]?)0x(?=\.?[\da-f])([\da-f]*)(?:\.([\da-f]*))?p([+-]?\d+)[df]?$/i.exec(text) ?? []
  if (exponent === undefined) return undefined
  return (sign === '-' ? -1 : 1) * Number.parseInt(whole + fraction, 16) * 2 ** (Number(exponent) - 4 * fraction.length)
}

/** The items of a comma-separated list, without surrounding whitespace. An empty text is an empty list. */
export function splitList(text: string): string[] {
  return text.trim() === '' ? [] : text.split(',').map((item) => item.trim())
}
