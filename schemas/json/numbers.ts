/** Decimal arithmetic on the text of JSON numbers. With doubles, 19.99 is not a multiple of 0.01, and 64-bit bounds collide. */
import { canonicalDecimal } from '../../protocol/json/decimal.ts'

const EXPONENT_DIGITS_MAX = 3

/** The sign of `a - b`, or NaN if an exponent is too large. */
export function compareNumbers(a: string, b: string): number {
  const pair = scaled(a, b)
  return pair === undefined ? Number.NaN : Math.sign(Number(pair[0] - pair[1]))
}

export function isMultiple(value: string, divisor: string): boolean {
  const pair = scaled(value, divisor)
  return pair !== undefined && pair[1] !== 0n && pair[0] % pair[1] === 0n
}

/** Both numbers multiplied by a power of ten that makes them integers. */
function scaled(a: string, b: string): [bigint, bigint] | undefined {
  const [digitsA, exponentA = 0n] = canonicalDecimal(a, EXPONENT_DIGITS_MAX)?.split('e').map(BigInt) ?? []
  const [digitsB, exponentB = 0n] = canonicalDecimal(b, EXPONENT_DIGITS_MAX)?.split('e').map(BigInt) ?? []
  if (digitsA === undefined || digitsB === undefined) return undefined
  const shift = exponentA - exponentB
  return shift < 0n ? [digitsA, digitsB * 10n ** -shift] : [digitsA * 10n ** shift, digitsB]
}
