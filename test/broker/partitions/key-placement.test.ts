/** When the evidence of mixed partitioners expires. `test/integration/tables/partitioners.test.ts` covers the detection. */
import { expect, it } from 'vitest'
import { KeyPlacement, MISPLACED_MEMORY_MS, SCAN_PERIOD_MS } from '../../../broker/partitions/key-placement.ts'
import type { Partition } from '../../../broker/partitions/partition.ts'
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { partitionForKey } from '../../../protocol/records/partitioner.ts'
import { compact, compactedConfig, keyedBatch, type KeyedRecord, putKeyed, roll } from '../../log/compaction-support.ts'
import { createWorld, openDir } from '../../log/support.ts'

const KEYS = Array.from({ length: 100 }, (_, n) => `k${n}`)

/** Records whose keys belong to this partition of two. */
function recordsOf(partition: number, value: string | null): KeyedRecord[] {
  return KEYS.filter((key) => partitionForKey('murmur2', Buffer.from(key), 2) === partition).map((key) => [key, value])
}

/** Partition 1 of a topic with two. */
async function start() {
  const world = createWorld()
  const config = compactedConfig({ partitioner: 'murmur2', segmentBytes: 1 << 20 })
  const log = await (await openDir(world)).openLog({ topic: 'flags', topicId: 'AAAAAAAAAAAAAAAAAAAAAA', partition: 1, config })
  const partition = {
    partition: 1,
    log,
    isLeader: true,
    isWatermarkKnown: true,
    get stableOffset() {
      return log.flushedOffset
    },
  } as Partition
  const topic = { config, internal: false, partitions: { length: 2 } } as TopicMetadata
  const placement = new KeyPlacement(world.runtime.clock)
  return { world, log, partition, topic, placement, isMixed: () => placement.isMixed(topic, [partition]) }
}

it('forgets a misplaced write after an hour', async () => {
  const { world, partition, topic, placement, isMixed } = await start()
  placement.sample(topic, partition, await keyedBatch(recordsOf(1, 'v')), false)
  placement.sample(topic, partition, await keyedBatch(recordsOf(0, null)), true)
  await expect.poll(isMixed).toBe(true)
  world.time.advance(MISPLACED_MEMORY_MS)
  expect(isMixed()).toBe(false)
})

it('forgets misplaced records once compaction has removed them and their tombstones', async () => {
  const { world, log, isMixed } = await start()
  for (const records of [recordsOf(1, 'v'), recordsOf(0, 'v'), recordsOf(0, null)]) await putKeyed(log, records)
  await expect.poll(isMixed).toBe(true)
  await roll(log, world)
  for (let pass = 0; pass < 2; pass++) {
    await compact(log, world)
    world.time.advance(SCAN_PERIOD_MS)
  }
  await expect.poll(isMixed).toBe(false)
})

it('finds a key in two partitions of a small table, although another node leads one of them', async () => {
  const { log, partition, topic, placement } = await start()
  const followed = await (await openDir(createWorld())).openLog({
    topic: 'flags',
    topicId: 'AAAAAAAAAAAAAAAAAAAAAA',
    partition: 0,
    config: topic.config,
  })
  const [record] = recordsOf(0, 'v') as [KeyedRecord]
  await putKeyed(followed, [record])
  await putKeyed(log, [record])
  const follower = {
    partition: 0,
    log: followed,
    isLeader: false,
    isWatermarkKnown: true,
    stableOffset: followed.flushedOffset,
  } as Partition
  placement.sample(topic, partition, await keyedBatch([record]), true)
  await expect.poll(() => placement.isMixed(topic, [partition, follower])).toBe(true)
  expect(placement.isMixed({ ...topic, hasGrown: true }, [partition, follower])).toBe(false)
})

it('finds a split key without samples if its misplaced record is in partition 0', async () => {
  const { log, partition, topic, placement } = await start()
  const first = await (await openDir(createWorld())).openLog({ topic: 'flags', topicId: log.topicId, partition: 0, config: topic.config })
  const [record] = recordsOf(1, 'v') as [KeyedRecord]
  for (const target of [first, log]) await putKeyed(target, [record])
  const both = [{ partition: 0, log: first, isLeader: true, isWatermarkKnown: true, stableOffset: 1 } as Partition, partition]
  await expect.poll(() => placement.isMixed(topic, both)).toBe(true)
  expect(placement.isMixed({ ...topic, hasGrown: true }, both)).toBe(false)
})
