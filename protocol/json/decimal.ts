/**
 * Exact comparison of JSON numbers, without converting them to doubles or expanding their exponents.
 *
 * Libraries such as `big.js` are unsuitable: `big.js` stores the exponent as a double, so it finds `1e9007199254740993` equal to
 * `1e9007199254740992`. Filters need only equality and order, not arithmetic.
 */

const JSON_NUMBER = /^(-?)(0|[1-9]\d*)(?:\.(\d+))?(?:[eE]([+-]?)(\d+))?$/

/**
 * Returns a string that is the same for two JSON numbers if and only if their values are equal: `1.50`, `15e-1` and `0.15E1` all give
 * `15e-1`. Undefined if the text is not a JSON number, or if a nonzero number has an exponent of more than `exponentDigitsMax` digits,
 * which would be expensive to compute with.
 */
export function canonicalDecimal(text: string, exponentDigitsMax: number): string | undefined {
  const parts = JSON_NUMBER.exec(text)
  if (parts === null) return undefined
  const [, sign = '', integer = '', fraction = '', exponentSign = '', paddedExponent = '0'] = parts
  const digits = (integer + fraction).replace(/^0+/, '')
  if (digits === '') return '0'
  const exponent = paddedExponent.replace(/^0+(?=\d)/, '')
  if (exponent.length > exponentDigitsMax) return undefined
  // Strip trailing zeros with a loop, because the regular expression /0+$/ takes quadratic time.
  let end = digits.length
  while (digits[end - 1] === '0') end--
  return `${sign}${digits.slice(0, end)}e${BigInt(exponentSign + exponent) + BigInt(digits.length - end - fraction.length)}`
}

/** Negative if `a` is less than `b`, zero if they are equal, and otherwise positive. Both are results of `canonicalDecimal`. */
export function compareDecimals(a: string, b: string): number {
  const [left, right] = [partsOf(a), partsOf(b)]
  if (a === b || left.sign !== right.sign) return left.sign - right.sign
  const isSmaller = left.magnitude === right.magnitude ? left.digits < right.digits : left.magnitude < right.magnitude
  return isSmaller ? -left.sign : left.sign
}

/** `magnitude` is the position of the first digit relative to the decimal point. */
function partsOf(canonical: string): { readonly sign: number; readonly digits: string; readonly magnitude: bigint } {
  const [significand = '', exponent = '0'] = canonical.split('e')
  const digits = significand.replace('-', '')
  return { sign: Math.sign(Number(significand.slice(0, 2))), digits, magnitude: BigInt(exponent) + BigInt(digits.length) }
}
