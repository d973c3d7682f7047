/** A copy of a partition in which a restore has skipped offsets. The source's offsets from `GAP_AT` on are moved up by `GAP`. */
import { describe, expect, it } from 'vitest'
import type { OpenSource, SourceBroker } from '../../../broker/mirrors/source.ts'
import { kafkaSource } from '../../../broker/transport/kafka/source/kafka-source.ts'
import { patchBatch, readBaseOffset } from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { Bucket, untilTiered } from '../archive/archive-support.ts'
import { OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { RawProducer } from '../transactions/kafka-support.ts'
import { mirrorPair, withSource } from './support.ts'

const [GAP_AT, GAP] = [2, 3e13]

const moved = (endOffset: number): number => (endOffset > GAP_AT ? endOffset + GAP : endOffset)

const openWithGap: OpenSource = async (options) => {
  const source = kafkaSource(options)
  const connect = source.connect.bind(source)
  source.connect = async (id): Promise<SourceBroker> => {
    const broker = await connect(id)
    const [fetch, offsets] = [broker.fetch.bind(broker), broker.offsets.bind(broker)]
    broker.offsets = async (...args) => (await offsets(...args)).map((one) => ({ ...one, offset: moved(one.offset) }))
    broker.fetch = async (positions, limits) => {
      const original = positions.map((one) => ({ ...one, offset: one.offset > GAP ? one.offset - GAP : one.offset }))
      const { partitions } = await fetch(original, limits)
      for (const batch of partitions.flatMap(({ records }) => splitBatches(records)))
        patchBatch(batch, 0, moved(readBaseOffset(batch) + 1) - 1, 0)
      return { partitions: partitions.map((one) => ({ ...one, endOffset: moved(one.endOffset) })), throttleMs: 0 }
    }
    return broker
  }
  return source
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('omits the gap from the last records, the lag and a purge, also after a restart', async () => {
    const [source, target] = await Promise.all([OPEN_NODE.deploy(), deploy(withSource(openWithGap))])
    const pairs = [await mirrorPair(source, target, 'plain'), await mirrorPair(source, target, 'transactional')] as const
    for (const { write } of pairs) await write('first', 'old')
    await pairs[0].write('new')
    const producer = await RawProducer.start(source, 'writer')
    await producer.write('transactional', 'new')
    await producer.end('commit')
    for (const { create } of pairs) await create()
    await pairs[0].untilPartition({ endOffset: BigInt(GAP + 3) })
    await pairs[1].untilPartition({ endOffset: BigInt(GAP + 4) })
    const { tm } = target
    const check = async (): Promise<void> => {
      for (const { name: topic } of pairs) {
        const last = await Array.fromAsync(tm.consumer(topic, { start: { last: 2 }, end: 'now' }))
        expect(last.map(({ value }) => String(value))).toEqual(['old', 'new'])
        expect(await tm.admin.offsets(topic)).toMatchObject([{ gaps: [{ startOffset: 2n, endOffset: BigInt(GAP + 2) }] }])
        await tm.admin.groups.resetOffsets(topic, { offsets: [{ topic, partition: 0, offset: 1 }] })
        expect((await tm.admin.groups.describe(topic)).partitions.map(({ lag }) => Number(lag))).toEqual([2])
      }
    }
    await check()
    // Recovery is the same on every node.
    if (!target.isSecured) await target.restart().then(check)
    const queue = { topic: 'plain', group: 'workers' }
    await tm.admin.queues.reset(queue, 'earliest')
    expect(await tm.admin.queues.purge(queue)).toBe(3)
  })
})

it('remembers the gap after its segments have moved to the archive', async () => {
  const archived = new Bucket().options()
  const options = { ...archived, start: { ...archived.start, ...withSource(openWithGap).start } }
  const [source, target] = await Promise.all([OPEN_NODE.deploy(), OPEN_NODE.deploy(options)])
  const { name, write, create, untilPartition } = await mirrorPair(source, target, 'tiered', { 'file.delete.delay.ms': '0' })
  await write('first', 'old')
  await write('new')
  await create()
  await untilPartition({ endOffset: BigInt(GAP + 3) })
  await target.tm.admin.alterConfigs(name, { set: { 'local.retention.ms': '0' } })
  await untilTiered(target, name)
  await target.restart()
  expect(await target.tm.admin.offsets(name)).toMatchObject([{ earliest: 0n, gaps: [{ startOffset: 2n, endOffset: BigInt(GAP + 2) }] }])
})
