/** The memory budget for decoded records: when a reader gets memory, when it waits, and when its memory is reclaimed. */
import { expect, it, vi } from 'vitest'
import { ReadLease, ReadMemory } from '../../../broker/limits/read-memory.ts'
import { RecordMerge } from '../../../broker/records/record-merge.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { scanBatch } from '../../../protocol/records/record-scanner.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'

const MIB = 1024 * 1024

function budgetOf(maxBytes: number) {
  const time = new VirtualTime()
  const memory = new ReadMemory(maxBytes, { clock: time, timers: time })
  const holding = (bytes: number): ReadLease => {
    const lease = new ReadLease(memory)
    lease.resize(bytes)
    return lease
  }
  /** Creates a reader whose request for `bytes` of memory was refused, and which now waits for memory to become free. */
  const waiting = (bytes: number, signal?: AbortSignal) => {
    const lease = holding(0)
    expect(lease.tryGrow(bytes, true)).toBe(false)
    const reader = { lease, result: undefined as unknown }
    const finish = (result: unknown): void => void (reader.result = result)
    lease.waitForRoom(signal).then(finish, finish)
    return reader
  }
  return { time, memory, holding, waiting }
}

it('admits a small read when the budget is exhausted', () => {
  const { holding } = budgetOf(MIB)
  holding(10 * MIB)
  expect([holding(0).tryGrow(200_000, false), holding(0).tryGrow(300_000, true)]).toEqual([true, false])
})

it('keeps half of the budget for records that a reader needs', () => {
  const { holding } = budgetOf(8 * MIB)
  holding(4 * MIB)
  expect([holding(0).tryGrow(MIB, false), holding(0).tryGrow(4 * MIB, true)]).toEqual([false, true])
})

it('admits records larger than the budget one at a time, in order', async () => {
  const { time, memory, holding, waiting } = budgetOf(MIB)
  const first = holding(0)
  expect(first.tryGrow(5 * MIB, true)).toBe(true)
  const [second, third] = [waiting(5 * MIB), waiting(5 * MIB)]
  first.resize(0)
  await time.advance(1)
  expect([second.result, third.result, second.lease.tryGrow(5 * MIB, true)]).toEqual([true, undefined, true])
  second.lease.resize(0)
  await time.advance(1)
  third.lease.resize(0)
  expect([third.result, memory.budget.usedBytes]).toEqual([true, 0])
})

it('ends a wait with BUSY after two seconds, or when it is aborted', async () => {
  const { time, memory, holding, waiting } = budgetOf(MIB)
  const holder = holding(2 * MIB)
  const abort = new AbortController()
  const [refused, aborted] = [waiting(MIB), waiting(MIB, abort.signal)]
  abort.abort()
  await time.advance(2001)
  expect(refused.result).toMatchObject({ code: 'BUSY', retriable: true, message: expect.stringContaining('limits.read_memory') })
  holder.resize(0)
  await time.advance(1)
  expect([aborted.result, memory.budget.usedBytes]).toEqual([false, 0])
})

it('charges caches in full, and drops the oldest to make room', () => {
  const { memory, holding } = budgetOf(MIB)
  const dropped: number[] = []
  for (let number = 0; number < 12; number++) holding(100_000).cache(() => dropped.push(number))
  expect([dropped, memory.budget.usedBytes]).toEqual([[0, 1], 1_000_000])
  expect([holding(0).tryGrow(5 * MIB, true), dropped.length]).toEqual([true, 12])
})

it('disconnects a stalled client only when another reader needs its memory', async () => {
  const { time, holding, waiting } = budgetOf(4 * MIB)
  const [oldest, other] = [vi.fn<() => void>(), vi.fn<() => void>()]
  holding(2 * MIB).awaitClient(oldest)
  holding(2 * MIB).awaitClient(other)
  await time.advance(4000)
  const reader = waiting(2 * MIB)
  await time.advance(900)
  expect(oldest).not.toHaveBeenCalled()
  await time.advance(60_000)
  expect([reader.result, oldest.mock.calls.length, other.mock.calls.length]).toEqual([true, 1, 0])
})

it.each([64 * 1024, 128 * MIB])('merges partitions by time within a budget of %i bytes', async (maxBytes) => {
  const { memory, holding } = budgetOf(maxBytes)
  const fetched = [0, 1, 2].map((partition) => {
    const builder = new BatchBuilder()
    for (let at = 0; at < 15; at++) builder.append(null, Buffer.alloc(at % 4 === 0 ? 900_000 : 10), at * 3 + partition)
    return { partition, from: 0, batches: [builder.buildSync()] }
  })
  const lease = holding(0)
  const merge = new RecordMerge(lease, true, () => {})
  const times: number[] = []
  await merge.load(fetched, 7)
  for (; !merge.isEmpty; merge.trim()) {
    times.push(...(await merge.take(7, new AbortController().signal)).map(({ timestampMs }) => timestampMs))
    expect(lease.bytes).toBeLessThan(Math.min(maxBytes + 2 * MIB, 8 * MIB))
  }
  expect([times, memory.budget.usedBytes]).toEqual([[...Array(45).keys()], 0])
})

it('decompresses only a few MiB per turn when many readers start at once', async () => {
  const { memory, time } = budgetOf(MIB)
  const builder = new BatchBuilder()
  builder.append(null, Buffer.alloc(MIB), 0)
  const batch = builder.buildSync('zstd')
  const scans = Array.from({ length: 20 }, () => scanBatch(batch, { select: () => 'skip' }, memory.scannerOptions))
  let count = 0
  for (const scan of scans) void scan.then(() => count++)
  await Promise.all(scans.slice(0, 8))
  await new Promise(setImmediate)
  expect(count).toBe(8)
  await time.advance(10)
  expect(count).toBe(20)
})
