/** Source logs that tidemark itself does not write. The name of a topic selects how its fetched batches are changed. */
import { inspect } from 'node:util'
import { describe, expect, it } from 'vitest'
import type { OpenSource } from '../../../broker/mirrors/source.ts'
import { kafkaSource } from '../../../broker/transport/kafka/source/kafka-source.ts'
import { AT, BATCH_HEADER_BYTES, readBaseOffset, updateChecksum } from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { contentOf, produce } from '../archive/archive-support.ts'
import { OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { RawProducer } from '../transactions/kafka-support.ts'
import { blockedBy, mirrorPair, withSource } from './support.ts'

const setTimestamps = (value: bigint) => (batch: Buffer) =>
  [AT.baseTimestamp, AT.maxTimestamp].map((at) => batch.writeBigInt64BE(value, at))

const DAMAGE: Readonly<Record<string, (batch: Buffer) => unknown>> = {
  'odd-records': (batch) => batch.fill(0xff, BATCH_HEADER_BYTES),
  'odd-gzip': (batch) => batch.writeInt16BE(1, AT.attributes),
  'odd-future': setTimestamps(2n ** 53n - 1n),
  'odd-past': setTimestamps(1n - 2n ** 53n),
}

/** Removes or damages the batch at offset 1. Its checksum stays valid. */
function rewrite(topic: string, batch: Buffer): Buffer[] {
  if (readBaseOffset(batch) !== 1) return [batch]
  DAMAGE[topic]?.(batch)
  updateChecksum(batch, 0)
  return topic.startsWith('gap') ? [] : [batch]
}

const openIrregular: OpenSource = async (options) => {
  const source = kafkaSource(options)
  const [connect, settings] = [source.connect.bind(source), source.settings.bind(source)]
  // Only tidemark has the setting `partitioner`, and before feature level 8 it lacks `schema.required`.
  source.settings = async (topics) =>
    (await settings(topics))
      .set('gap-kafka', { values: {}, error: undefined })
      .set('gap-level-7', { values: { partitioner: 'murmur3' }, error: undefined })
  source.connect = async (id) => {
    const broker = await connect(id)
    const fetch = broker.fetch.bind(broker)
    broker.fetch = async (positions, limits) => {
      const partitions = (await fetch(positions, limits)).partitions.map((one, at) => ({
        ...one,
        records: Buffer.concat(splitBatches(one.records).flatMap((batch) => rewrite(positions[at]?.topic ?? '', batch))),
      }))
      return { partitions, throttleMs: 0 }
    }
    return broker
  }
  return source
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const options = { ...withSource(openIrregular), settings: { compactionCheckMs: 50, retentionCheckMs: 50 } }
  const [from, to] = [shareCluster(OPEN_NODE.deploy), shareCluster(deploy, options)]

  async function mirrorWithGap(name: string) {
    const pair = await mirrorPair(from(), to(), name)
    const producer = await RawProducer.start(from(), name)
    await producer.write(name, 'open')
    for (const value of ['compacted', 'plain']) await pair.write(value)
    await pair.create()
    return { ...pair, producer }
  }

  it.each(['kafka', 'tidemark'])('replicates a gap inside an open transaction of %s', async (kind) => {
    const { name, target, producer, untilPartition } = await mirrorWithGap(`gap-${kind}`)
    await untilPartition({ endOffset: 3n })
    expect(await contentOf(target.tm, name)).toEqual([])
    await producer.end('commit')
    await expect.poll(() => contentOf(target.tm, name)).toMatchObject([{ offset: 0 }, { offset: 2 }])
  })

  it('blocks at a gap inside an open transaction of an older tidemark, which can hide its marker', async () => {
    const { name, mirrors, untilPartition } = await mirrorWithGap('gap-level-7')
    await untilPartition({ ...blockedBy('outcome of a transaction'), endOffset: 1n })
    await mirrors.resume(name, { skipMissing: true })
    expect(await mirrors.describe(name)).toMatchObject({ state: 'blocked' })
  })

  it('stores, compacts and reads batches with undecodable records or extreme timestamps without an internal error', async () => {
    const { source, target, mirrors, create } = await mirrorPair(from(), to(), 'odd')
    const [{ tm }, topics] = [target, Object.keys(DAMAGE)]
    for (const topic of topics) {
      await source.createTopic(topic, { partitions: 1 })
      for (const key of ['a', 'b', 'a']) await produce(source.tm, topic, [{ key, value: '{"n":1}' }])
    }
    await create()
    await expect.poll(async () => (await mirrors.describe('odd')).partitions.filter(({ lag }) => lag !== 0)).toEqual([])
    await mirrors.promote('odd', { force: true })
    const readByHttp = async (topic: string) => (await target.fetch(`/topics/${topic}/records?from=earliest`)).text()
    const post = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"group":"g","max":3}' }
    for (const topic of topics) {
      const reads = await Promise.allSettled([
        Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now', filter: 'key=b' })),
        tm.admin.groups.resetOffsets('by-time', { at: new Date() }, { topics: [{ topic }] }),
        readByHttp(topic),
        target.fetch(`/queues/${topic}/receive`, post).then((response) => response.text()),
      ])
      const results = reads.map((read) => (read.status === 'fulfilled' ? inspect(read.value) : String(read.reason.code ?? 'INTERNAL')))
      expect.soft(results.join('\n'), topic).not.toMatch(/INTERNAL|INVALID/)
      await tm.admin.alterConfigs(topic, { set: { 'cleanup.policy': 'compact', 'max.compaction.lag.ms': '50' } })
    }
    // The undecodable batch is the first one once compaction has run.
    for (const topic of ['odd-records', 'odd-gzip']) await expect.poll(() => readByHttp(topic)).toContain('CORRUPT_BATCH')
    await target.restart()
    for (const topic of topics) expect(await tm.producer().send(topic, { key: 'c', value: 'local' })).toMatchObject({ offset: 3n })
  })
})
