/** Converts offsets to the `bigint` of the public API, which happens once per record. */

const converted = new BigInt64Array(1)
const words = new Int32Array(converted.buffer)
const LOW_WORD = new Uint8Array(Uint16Array.of(1).buffer)[0] === 1 ? 0 : 1

/** The same as `BigInt(offset)` for a safe integer. V8 inlines the read of a typed array, whereas `BigInt` calls into its runtime. */
export function offsetAsBigInt(offset: number): bigint {
  words[LOW_WORD] = offset
  words[1 - LOW_WORD] = Math.floor(offset / 2 ** 32)
  return converted[0] as bigint
}
