/** Helpers for targets whose input is a record of an internal topic. */
import { isDeepStrictEqual } from 'node:util'

/** Splits an input in two. Its first two bytes are the length of the first part. */
export function halves(input: Buffer): [Buffer, Buffer] {
  const length = input.length < 2 ? 0 : input.readUInt16BE(0)
  return [input.subarray(2, 2 + length), input.subarray(2 + length)]
}

export function joined(a: Buffer, b: Buffer): Buffer {
  const length = Buffer.alloc(2)
  length.writeUInt16BE(a.length)
  return Buffer.concat([length, a, b])
}

/** Compares decoded records deeply, but treats -0 as 0. */
export function isSameRecord(a: unknown, b: unknown): boolean {
  return isDeepStrictEqual(a, b) || isDeepStrictEqual(withoutNegativeZero(a), withoutNegativeZero(b))
}

/** The generated encoders omit a `double` of -0 as a default value, so it is decoded again as 0. */
function withoutNegativeZero(value: unknown): unknown {
  if (value === 0) return 0
  if (Array.isArray(value)) return value.map(withoutNegativeZero)
  if (typeof value !== 'object' || value === null || Object.getPrototypeOf(value) !== Object.prototype) return value
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, withoutNegativeZero(field)]))
}
