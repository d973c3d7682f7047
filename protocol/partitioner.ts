/**
 * Maps keys to partitions. The hash function is a topic setting, so that all clients agree. The mapping must not change between versions;
 * golden tests verify this.
 *
 * - `murmur3`: MurmurHash3 x86 32 with seed 0, over the key bytes.
 * - `murmur2`: MurmurHash2 with Kafka's seed, as in Kafka's Java client.
 *
 * The partition is the hash without its sign bit, modulo the partition count.
 */
import { invariant } from '../runtime/invariant.ts'
import type { PartitionerName } from './topic-config.ts'

const MURMUR2_SEED = 0x9747b28c
const MURMUR2_FACTOR = 0x5bd1e995

export function partitionForKey(partitioner: PartitionerName, key: Buffer, partitionCount: number): number {
  invariant(partitionCount > 0, 'a topic has at least one partition')
  const hash = partitioner === 'murmur3' ? murmur3(key) : murmur2(key)
  return (hash & 0x7fffffff) % partitionCount
}

/**
 * The unsigned MurmurHash3 of a key. The tests compare it with the `murmurhash3js` package, which only accepts strings and is several times
 * slower.
 */
export function murmur3(key: Buffer): number {
  const { length } = key
  const wordsEnd = length & ~3
  let hash = 0
  for (let at = 0; at < wordsEnd; at += 4) {
    const word = (key[at] as number) | ((key[at + 1] as number) << 8) | ((key[at + 2] as number) << 16) | ((key[at + 3] as number) << 24)
    hash = (Math.imul(rotateLeft(hash ^ scramble(word), 13), 5) + 0xe6546b64) | 0
  }
  let tail = 0
  for (let at = length - 1; at >= wordsEnd; at--) tail = (tail << 8) | (key[at] as number)
  hash ^= scramble(tail) ^ length
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
  return (hash ^ (hash >>> 16)) >>> 0
}

function scramble(word: number): number {
  return Math.imul(rotateLeft(Math.imul(word, 0xcc9e2d51), 15), 0x1b873593)
}

function rotateLeft(word: number, bits: number): number {
  return (word << bits) | (word >>> (32 - bits))
}

export function murmur2(key: Buffer): number {
  const { length } = key
  let hash = MURMUR2_SEED ^ length
  const wordsEnd = length & ~3
  for (let at = 0; at < wordsEnd; at += 4) {
    let word = Math.imul(key.readInt32LE(at), MURMUR2_FACTOR)
    word = Math.imul(word ^ (word >>> 24), MURMUR2_FACTOR)
    hash = Math.imul(hash, MURMUR2_FACTOR) ^ word
  }
  const tail = length & 3
  if (tail > 2) hash ^= (key[wordsEnd + 2] as number) << 16
  if (tail > 1) hash ^= (key[wordsEnd + 1] as number) << 8
  if (tail > 0) hash = Math.imul(hash ^ (key[wordsEnd] as number), MURMUR2_FACTOR)
  hash = Math.imul(hash ^ (hash >>> 13), MURMUR2_FACTOR)
  return (hash ^ (hash >>> 15)) >>> 0
}
