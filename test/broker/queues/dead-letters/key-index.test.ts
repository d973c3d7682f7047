/** The key index of a compacted partition, on a real log. */
import { expect, it, vi } from 'vitest'
import { KeyIndexes } from '../../../../broker/queues/dead-letters/key-index.ts'
import type { Partition } from '../../../../broker/partitions/partition.ts'
import { ReadMemory } from '../../../../broker/limits/read-memory.ts'
import { BatchBuilder } from '../../../../protocol/records/batch-builder.ts'
import { createWorld, NOW, openDir, openOrders } from '../../../log/support.ts'

const FOREVER = Number.POSITIVE_INFINITY
const keyOf = (at: number): Buffer => Buffer.from(`k${at}`)

/** A partition whose record at offset `n` has the key `kn`. */
async function partitionWith(count: number, windowKeys: number) {
  const world = createWorld()
  const log = await openOrders(await openDir(world))
  const partition = { log, records: log, leaderEpoch: 0, highWatermark: 0 }
  const write = async (keys: readonly number[]): Promise<void> => {
    const builder = new BatchBuilder()
    for (const key of keys) builder.append(keyOf(key), null, NOW)
    log.append(builder.buildSync(), { leaderEpoch: 0 })
    await log.flush()
    partition.highWatermark = log.logEndOffset
  }
  await write([...Array(count).keys()])
  const indexes = new KeyIndexes({ ...world.runtime, readMemory: new ReadMemory(1024 * 1024, world.runtime) }, windowKeys)
  const covering = (offset: number) => indexes.covering(partition as unknown as Partition, offset)
  return { partition, write, covering }
}

it('reads the log once, and afterwards only new records', async () => {
  const { partition, write, covering } = await partitionWith(100, 1000)
  const reads = vi.spyOn(partition.log, 'read')
  for (let offset = 99; offset >= 0; offset--) {
    await covering(offset)?.catchUp(FOREVER)
    expect(covering(offset)?.newestOf(keyOf(offset))).toBe(offset)
  }
  await write([5])
  await covering(5)?.catchUp(FOREVER)
  expect(covering(5)?.newestOf(keyOf(5))).toBe(100)
  expect(reads.mock.calls.map(([offset]) => offset)).toEqual([0, 100])
})

it('covers a window when the keys do not fit, and still sees later records of the keys in it', async () => {
  const { write, covering } = await partitionWith(100, 20)
  await write([3, 55])
  const first = covering(3)
  await first?.catchUp(FOREVER)
  expect([first?.newestOf(keyOf(3)), first?.covers(19), first?.covers(20)]).toEqual([100, true, false])
  const second = covering(55)
  await second?.catchUp(FOREVER)
  expect([second?.newestOf(keyOf(55)), second?.newestOf(keyOf(50)), second?.covers(3)]).toEqual([101, 50, false])
})

it('stops at the deadline, and is not replaced before it is built', async () => {
  const { covering } = await partitionWith(100, 20)
  const index = covering(90)
  expect(await index?.catchUp(0)).toBe(false)
  expect(covering(3)).toBeUndefined()
  expect(await index?.catchUp(FOREVER)).toBe(true)
  expect(covering(3)?.covers(3)).toBe(true)
})

it('is discarded after a leader change', async () => {
  const { partition, covering } = await partitionWith(10, 20)
  const index = covering(3)
  await index?.catchUp(FOREVER)
  partition.leaderEpoch++
  expect(covering(3)).not.toBe(index)
})
