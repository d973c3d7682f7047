import { expect, it } from 'vitest'
import { allocateMessage, Loan, neverReuse, releaseMessage } from '../../protocol/bytes/message-pool.ts'

const MIB = 1024 * 1024

it('reuses the memory of a released message, whose views become empty', () => {
  const message = allocateMessage(100_000).fill('first')
  const slice = message.subarray(10, 20)
  releaseMessage(slice)
  const next = allocateMessage(100_100)
  expect(next).toHaveLength(100_100)
  expect(next.toString('latin1', 0, 10)).toBe('firstfirst')
  expect([message.length, slice.length]).toEqual([0, 0])
  expect(() => slice.readInt32BE()).toThrow(RangeError)
})

it('keeps a message until every holder has released it, however often the others do', () => {
  const message = allocateMessage(MIB)
  const [first, second] = [new Loan(), new Loan()]
  for (const loan of [first, first, second]) loan.add(message.buffer)
  for (let count = 0; count < 3; count++) {
    releaseMessage(message)
    first.end()
  }
  expect(message).toHaveLength(MIB)
  second.end()
  expect(message).toHaveLength(0)
})

it('does not let a stale holder release the next message in the same memory', () => {
  const stale = allocateMessage(MIB)
  releaseMessage(stale)
  const next = allocateMessage(MIB)
  releaseMessage(stale)
  expect(next).toHaveLength(MIB)
})

it('leaves small messages, other buffers and excluded messages intact', () => {
  const buffers = [allocateMessage(100), Buffer.alloc(MIB), allocateMessage(MIB)]
  neverReuse((buffers[2] as Buffer).buffer)
  for (const buffer of buffers) releaseMessage(buffer)
  expect(buffers.map(({ length }) => length)).toEqual([100, MIB, MIB])
})

it('does not spend a large allocation on a small message', () => {
  releaseMessage(allocateMessage(4 * MIB))
  expect(allocateMessage(3 * MIB).buffer.byteLength).toBe(3 * MIB)
})
