/** Copy routines shared by the snappy and LZ4 decompressors: literals and back-references. */

/** Copies up to this length use a byte loop, which is faster than calling `set` or `copyWithin`. */
const LOOP_BYTES = 32

/** Copies `length` bytes of `input` from `from` to `at`. The caller has checked both ranges. */
export function literalCopy(output: Uint8Array, at: number, input: Uint8Array, from: number, length: number): void {
  if (length > LOOP_BYTES) output.set(input.subarray(from, from + length), at)
  else for (let index = 0; index < length; index++) output[at + index] = input[from + index] as number
}

/**
 * Copies a back-reference: writes `length` bytes at `at`, taken from `distance` bytes earlier in `output`. If the ranges overlap, the
 * pattern repeats. The caller has checked that `1 ≤ distance ≤ at` and that `output` has room.
 */
export function repeatCopy(output: Uint8Array, at: number, distance: number, length: number): void {
  const from = at - distance
  if (length <= LOOP_BYTES) {
    for (let index = 0; index < length; index++) output[at + index] = output[from + index] as number
    return
  }
  // Each iteration copies everything written so far. That is a multiple of `distance`, so the pattern stays aligned.
  for (let done = 0; done < length;) {
    const count = Math.min(distance + done, length - done)
    output.copyWithin(at + done, from, from + count)
    done += count
  }
}
