/**
 * SipHash-2-4 with 128-bit output, which compaction uses to identify keys.
 *
 * A hash collision would lose a record. The 128-bit output makes an accidental collision negligible, and a random 16-byte secret per use
 * prevents deliberate ones. To keep the state in registers, 64-bit words are stored as two 32-bit halves and finalization shares the main
 * loop. Hashing a short key takes about 0.3 microseconds. Node's built-in hashes take 1.4 to 2.3, because each call allocates an object.
 */

/** Compression rounds per message word, and finalization rounds. */
const ROUNDS = 2
const FINAL_ROUNDS = 4

export const HASH_WORDS = 4
export const SECRET_BYTES = 16

/**
 * Writes the hash of `bytes[start, end)` to `out[at, at + 4)`. `secret` holds 16 bytes as four little-endian words. One round is:
 *
 * ```
 * v0 += v1, v1 = (v1 <<< 13) ^ v0, v0 <<<= 32      v2 += v3, v3 = (v3 <<< 16) ^ v2
 * v0 += v3, v3 = (v3 <<< 21) ^ v0                  v2 += v1, v1 = (v1 <<< 17) ^ v2, v2 <<<= 32
 * ```
 */
export function hashKey(bytes: Uint8Array, start: number, end: number, secret: Int32Array, out: Int32Array, at: number): void {
  const [k0l = 0, k0h = 0, k1l = 0, k1h = 0] = secret
  let [v0l, v0h, v1l, v1h] = [k0l ^ 0x70736575, k0h ^ 0x736f6d65, k1l ^ 0x6e646f6d ^ 0xee, k1h ^ 0x646f7261]
  let [v2l, v2h, v3l, v3h] = [k0l ^ 0x6e657261, k0h ^ 0x6c796765, k1l ^ 0x79746573, k1h ^ 0x74656462]
  const wordCount = (end - start) >>> 3
  for (let step = 0; step <= wordCount + 2; step++) {
    const low = step <= wordCount ? halfWord(bytes, start + step * 8, end) : 0
    let high = step <= wordCount ? halfWord(bytes, start + step * 8 + 4, end) : 0
    // The last word holds the remaining bytes and the length.
    if (step === wordCount) high |= (end - start) << 24
    if (step === wordCount + 1) v2l ^= 0xee
    if (step === wordCount + 2) {
      out[at] = v0l ^ v1l ^ v2l ^ v3l
      out[at + 1] = v0h ^ v1h ^ v2h ^ v3h
      v1l ^= 0xdd
    }
    v3l ^= low
    v3h ^= high
    for (let left = step <= wordCount ? ROUNDS : FINAL_ROUNDS; left > 0; left--) {
      let sum = (v0l + v1l) | 0
      v0h = (v0h + v1h + (sum >>> 0 < v0l >>> 0 ? 1 : 0)) | 0
      v0l = sum
      let rotated = (v1l << 13) | (v1h >>> 19)
      v1h = ((v1h << 13) | (v1l >>> 19)) ^ v0h
      v1l = rotated ^ v0l
      rotated = v0l
      v0l = v0h
      v0h = rotated
      sum = (v2l + v3l) | 0
      v2h = (v2h + v3h + (sum >>> 0 < v2l >>> 0 ? 1 : 0)) | 0
      v2l = sum
      rotated = (v3l << 16) | (v3h >>> 16)
      v3h = ((v3h << 16) | (v3l >>> 16)) ^ v2h
      v3l = rotated ^ v2l
      sum = (v0l + v3l) | 0
      v0h = (v0h + v3h + (sum >>> 0 < v0l >>> 0 ? 1 : 0)) | 0
      v0l = sum
      rotated = (v3l << 21) | (v3h >>> 11)
      v3h = ((v3h << 21) | (v3l >>> 11)) ^ v0h
      v3l = rotated ^ v0l
      sum = (v2l + v1l) | 0
      v2h = (v2h + v1h + (sum >>> 0 < v2l >>> 0 ? 1 : 0)) | 0
      v2l = sum
      rotated = (v1l << 17) | (v1h >>> 15)
      v1h = ((v1h << 17) | (v1l >>> 15)) ^ v2h
      v1l = rotated ^ v2l
      rotated = v2l
      v2l = v2h
      v2h = rotated
    }
    v0l ^= low
    v0h ^= high
  }
  out[at + 2] = v0l ^ v1l ^ v2l ^ v3l
  out[at + 3] = v0h ^ v1h ^ v2h ^ v3h
}

/** Reads four little-endian bytes, treating bytes at or beyond `end` as zero. */
function halfWord(bytes: Uint8Array, at: number, end: number): number {
  if (at + 4 <= end)
    return (bytes[at] as number) | ((bytes[at + 1] as number) << 8) | ((bytes[at + 2] as number) << 16) | ((bytes[at + 3] as number) << 24)
  let word = 0
  for (let index = at; index < end; index++) word |= (bytes[index] as number) << ((index - at) * 8)
  return word
}
