import { expect, it, vi } from 'vitest'
import { ReadMemory } from '../../../broker/limits/read-memory.ts'
import { DueCache } from '../../../broker/schedules/due-cache.ts'
import type { DueRecord, MoverHost } from '../../../broker/schedules/partition-mover.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'

it('partitions that start to deliver during a pass over the log share the next pass', async () => {
  const time = new VirtualTime()
  const [started, finish] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const reads: (readonly number[])[] = []
  const readFirst = async (offsets: readonly number[]) => {
    reads.push(offsets)
    started.resolve()
    await finish.promise
    const records = offsets.map((offset) => ({ offset, key: null, value: null, headers: [] }) as unknown as DueRecord)
    return { records, count: records.length }
  }
  const upcoming = [0]
  const memory = new ReadMemory(1 << 28, { clock: time, timers: time })
  const cache = new DueCache({ log: { readFirst, pause: async () => {} }, memory, upcoming: () => upcoming })
  const first = cache.readFirst([0])
  await started.promise
  upcoming.push(1, 2, 3)
  const later = [1, 2, 3].map((offset) => cache.readFirst([offset]))
  finish.resolve()
  expect((await Promise.all([first, ...later])).map(({ records }) => records[0]?.offset)).toEqual(upcoming)
  expect(reads).toEqual([[0], [1, 2, 3]])
})

it('does not read the log after its coordinator has moved', async () => {
  const time = new VirtualTime()
  const readFirst = vi.fn<MoverHost['readFirst']>(async () => ({ records: [], count: 1 }))
  const memory = new ReadMemory(1 << 28, { clock: time, timers: time })
  const cache = new DueCache({ log: { readFirst, pause: async () => {} }, memory, upcoming: () => [0] })
  const reading = cache.readFirst([0])
  cache.close()
  await expect(reading).rejects.toMatchObject({ code: 'NOT_LEADER' })
  expect(readFirst).not.toHaveBeenCalled()
})
