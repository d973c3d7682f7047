/** More active logs than the open file limit. Each log eventually gets a file, whether the others are busy or idle. */
import { describe, expect, it } from 'vitest'
import type { PartitionLog } from '../../log/partition-log.ts'
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import { MemoryFiles } from '../../testing/memory-files.ts'
import { batchOf, coin, configOf, contentOf, createWorld, openDir, put, TOPIC_ID } from './support.ts'

const DURABILITIES = ['fsync', 'replicated', 'none'] as const

async function crowd(count: number, openFilesMax: number, config: (partition: number) => Partial<TopicConfig>) {
  const world = createWorld(new MemoryFiles({ pause: () => new Promise((resolve) => setImmediate(resolve)) }))
  const dir = await openDir(world, { openFilesMax })
  const open = (partition: number): Promise<PartitionLog> =>
    dir.openLog({ topic: 'orders', topicId: TOPIC_ID, partition, config: configOf(config(partition)) })
  return { world, dir, logs: await Promise.all(Array.from({ length: count }, (_, partition) => open(partition))) }
}

/** Runs event loop turns until every log is done. The limit is far above what is needed, so a log that is not done by then is stuck. */
async function untilStill(logs: readonly PartitionLog[], isDone: (log: PartitionLog) => boolean): Promise<void> {
  for (let turn = 0; turn < 20_000 && !logs.every(isDone); turn++) await new Promise((resolve) => setImmediate(resolve))
}

describe('more logs than open files', () => {
  it.each(DURABILITIES)('are all written once the load stops, without relying on timers (%s)', async (durability) => {
    const { logs } = await crowd(20, 4, () => ({ durability }))
    for (let round = 0; round < 20; round++) {
      for (const log of logs) log.append(batchOf(['x']), { leaderEpoch: 0 })
      await new Promise((resolve) => setImmediate(resolve))
    }
    const isWritten = (log: PartitionLog) => log.writtenOffset === log.logEndOffset
    await untilStill(logs, isWritten)
    expect(logs.filter((log) => !isWritten(log))).toEqual([])
  })

  it.each(Array.from({ length: 30 }, (_, at) => at + 1))('are all durable in the end, under random operations (%d)', async (seed) => {
    const toss = coin(seed * 7919)
    const upTo = (count: number): number => {
      let value = 0
      for (let bit = 0; bit < 10; bit++) value = value * 2 + Number(toss())
      return value % count
    }
    const openFilesMax = 1 + upTo(5)
    const { world, dir, logs } = await crowd(openFilesMax + 1 + upTo(25), openFilesMax, () => ({
      durability: DURABILITIES[upTo(3)] as TopicConfig['durability'],
      segmentBytes: toss() ? 1000 : 1e8,
    }))
    const work: Promise<unknown>[] = []
    for (let step = 0; step < 300; step++) {
      const log = logs[upTo(logs.length)] as PartitionLog
      const action = upTo(40)
      if (action < 30) log.append(batchOf(['x'.repeat(upTo(400))]), { leaderEpoch: 0 })
      else if (action === 30) work.push(log.flush())
      else if (action === 31) work.push(log.checkpoint())
      else if (action === 32) work.push(log.read(0, 1000, log.writtenOffset))
      else if (action === 33) log.configure({ ...log.config, durability: DURABILITIES[upTo(3)] as TopicConfig['durability'] })
      else if (action === 34) world.time.advance(upTo(1000))
      else await new Promise((resolve) => setImmediate(resolve))
    }
    const isWritten = (log: PartitionLog) => log.writtenOffset === log.logEndOffset
    await untilStill(logs, isWritten)
    expect(logs.filter((log) => !isWritten(log))).toEqual([])
    world.time.advance(1000)
    const isFlushed = (log: PartitionLog) => log.flushedOffset === log.logEndOffset
    await untilStill(logs, isFlushed)
    expect(logs.filter((log) => !isFlushed(log))).toEqual([])
    await Promise.all(work)
    expect(dir.openFileCount).toBeLessThanOrEqual(openFilesMax)
    await dir.close()
    expect(world.files.openHandleCount).toBe(0)
  })

  it('can all be closed, even with pending writes', async () => {
    const { dir, logs } = await crowd(80, 4, () => ({ durability: 'none' }))
    for (let round = 0; round < 3; round++) {
      for (const log of logs) log.append(batchOf(['x']), { leaderEpoch: 0 })
      await new Promise((resolve) => setImmediate(resolve))
    }
    await dir.close()
    expect(logs.map((log) => log.flushedOffset)).toEqual(logs.map(() => 3))
  })

  it('can be read after a disk failure, although some logs held a file with lost writes', async () => {
    const { world, dir, logs } = await crowd(3, 2, () => ({ durability: 'replicated' }))
    const [first, second, third] = logs as [PartitionLog, PartitionLog, PartitionLog]
    for (const value of ['a', 'b']) await put(third, value)
    for (const log of [first, second]) log.append(batchOf(['lost']), { leaderEpoch: 0 })
    await untilStill(logs, (log) => log.writtenOffset === 1)
    world.files.inject({ operation: 'syncDirectory', code: 'EIO' })
    await expect(third.checkpoint()).rejects.toMatchObject({ code: 'STORAGE_FAILED' })
    expect(dir.failure).toBeDefined()
    expect(await contentOf(third)).toEqual([
      [0, 'a'],
      [1, 'b'],
    ])
  })
})
