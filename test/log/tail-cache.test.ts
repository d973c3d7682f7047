import { expect, it } from 'vitest'
import { TailCache } from '../../log/tail-cache.ts'
import { allocateMessage, Loan, releaseMessage } from '../../protocol/bytes/message-pool.ts'
import { batchOf } from './support.ts'

const MIB = 1024 * 1024

it.each([
  [16 * MIB, 4096],
  [128 * MIB, 8192],
])('a cache of %i bytes keeps the newest %i small batches, and all unwritten ones', (maxBytes, keptCount) => {
  const tail = new TailCache(maxBytes).createTail()
  const batch = batchOf(['x'])
  for (let offset = 0; offset < 30_000; offset++) tail.add(batch, offset)
  tail.setWritten(20_000)
  const oldest = 20_000 - keptCount
  expect(tail.read(oldest - 1, MIB, 30_000)).toBeUndefined()
  expect(tail.read(oldest, 16 * MIB, 30_000)).toHaveLength(30_000 - oldest)
})

const BATCH = batchOf(['x'.repeat(100_000)])

/** A message with `count` batches in its own allocation. */
function messageOf(count: number): Buffer {
  return Buffer.alloc(count * BATCH.length, BATCH)
}

it('caches slices without copying, until they retain half of its size in other bytes', () => {
  const tail = new TailCache(4 * MIB).createTail()
  const isShared = (offset: number): boolean => {
    const message = messageOf(12)
    const { buffer } = tail.add(message.subarray(0, BATCH.length), offset)
    expect(buffer.equals(BATCH)).toBe(true)
    return buffer.buffer === message.buffer
  }
  expect([0, 1, 2, 3].map(isShared)).toEqual([true, true, false, false])
  tail.clear()
  expect(isShared(0)).toBe(true)
})

it.each([
  ['reuses', 'unread'],
  ['reuses', 'read with a loan that has ended'],
  ['keeps', 'read with a loan that continues'],
  ['keeps', 'read without a loan'],
  ['keeps', 'rolled back before it is written'],
  ['keeps', 'still in use by its receiver'],
])('%s a message after its last batch is evicted, if it is %s', (outcome, state) => {
  const cache = new TailCache(1024)
  const [first, second] = [cache.createTail(), cache.createTail()]
  const message = allocateMessage(2 * BATCH.length).fill(BATCH)
  const loan = new Loan()
  first.add(message.subarray(0, BATCH.length), 0)
  second.add(message.subarray(BATCH.length), 0)
  if (state !== 'still in use by its receiver') releaseMessage(message)
  if (state.startsWith('read')) first.read(0, MIB, 1, state === 'read without a loan' ? undefined : loan)
  if (state !== 'read with a loan that continues') loan.end()
  if (state.startsWith('rolled back')) first.truncate(0)
  first.setWritten(1)
  expect(message.length).toBe(2 * BATCH.length)
  second.setWritten(1)
  expect(cache.usedBytes).toBe(0)
  expect(message.length).toBe(outcome === 'reuses' ? 0 : 2 * BATCH.length)
})

it('counts the other bytes that its slices retain toward its size', () => {
  const tail = new TailCache(MIB).createTail()
  for (let offset = 0; offset < 10; offset++) tail.add(messageOf(3).subarray(0, BATCH.length), offset)
  tail.setWritten(10)
  expect(tail.read(1, MIB, 10)).toBeUndefined()
  expect(tail.read(2, MIB, 10)).toHaveLength(8)
})
