/** Batches that a copy cannot store as they are: those of a source that was a copy itself or was restored, and invalid timestamps. */
import { describe, expect, it } from 'vitest'
import type { OpenSource, SourceBroker } from '../../../broker/mirrors/source.ts'
import { replaceProducerId } from '../../../broker/mirrors/producer-id.ts'
import { kafkaSource } from '../../../broker/transport/kafka/source/kafka-source.ts'
import { AT, MIRRORED_PRODUCER_ID_MIN, readBaseOffset, readProducerId, updateChecksum } from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { markerIfEmpty } from '../../../broker/partitions/gap-batches.ts'
import { withoutRecords } from '../../../protocol/records/batch-rewrite.ts'
import { contentOf } from '../archive/archive-support.ts'
import { type Deployment, OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { RawProducer } from '../transactions/kafka-support.ts'
import { mirrorPair, pagesOf, sourceOf, withSource } from './support.ts'

/** How the fetched batches of each topic are changed. */
const rewrites = new Map<string, (batch: Buffer) => Buffer[]>()

function withRewrites<Broker extends Pick<SourceBroker, 'fetch'>>(broker: Broker): Broker {
  const fetch: SourceBroker['fetch'] = async (positions, limits) => {
    // One batch at a time, so that each open transaction needs its own fetch.
    const partitions = (await broker.fetch(positions, limits)).partitions.map((one, at) => {
      const batches = splitBatches(one.records).slice(0, 1)
      return { ...one, records: Buffer.concat(batches.flatMap(rewrites.get(positions[at]?.topic ?? '') ?? ((batch) => batch))) }
    })
    return { partitions, throttleMs: 0 }
  }
  return new Proxy(broker, { get: (_, key) => (key === 'fetch' ? fetch : (Reflect.get(broker, key) as () => unknown)?.bind(broker)) })
}

const openRewriting: OpenSource = async (options) => {
  const source = kafkaSource(options)
  const [connect, broker] = [source.connect.bind(source), source.broker.bind(source)]
  source.connect = (id) => connect(id).then(withRewrites)
  source.broker = (id) => broker(id).then(withRewrites)
  return source
}

async function changeLeader(cluster: Deployment, topic: string): Promise<void> {
  if (cluster.nodes.length === 1) return cluster.restart()
  const { admin } = cluster.admin
  const { leader, replicas = [] } = (await admin.describeTopic(topic)).partitions[0] ?? {}
  await admin.cluster.reassign(
    topic,
    0,
    replicas.toSorted((a, b) => Number(a === leader) - Number(b === leader)),
  )
  await expect.poll(() => admin.cluster.electLeaders([{ topic }]).then(async () => (await cluster.leaderOf(topic)).nodeId)).not.toBe(leader)
}

function withIds(ids: ReadonlyMap<number, number>): (batch: Buffer) => Buffer[] {
  return (batch) => {
    replaceProducerId(batch, ids.get(readProducerId(batch)) ?? readProducerId(batch))
    return [batch]
  }
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const [from, to] = [shareCluster(OPEN_NODE.deploy), shareCluster(deploy, withSource(openRewriting))]

  it('keeps overlapping transactions of producers with the same number apart, across leaders and in a copy of the copy', async () => {
    const { name, source, target, create, untilPartition } = await mirrorPair(from(), to(), 'ledger')
    const [earlier, later] = [await RawProducer.start(source, 'earlier'), await RawProducer.start(source, 'later')]
    rewrites.set(name, withIds(new Map([[earlier.producerId, MIRRORED_PRODUCER_ID_MIN + later.producerId]])))
    await earlier.write(name, 'aborted 1')
    await create()
    await untilPartition({ endOffset: 1n })
    // The log does not show whose transaction is open. It is the same as one that version 0.4.0 has begun.
    await changeLeader(target, name)
    await later.write(name, 'committed 1')
    await later.end('commit')
    await later.write(name, 'committed 2')
    await earlier.write(name, 'aborted 2')
    await later.write(name, 'committed 3')
    await untilPartition({ endOffset: 6n })
    await changeLeader(target, name)
    await earlier.end('abort')
    await later.write(name, 'committed 4')
    await later.end('commit')
    const committed = [1, 2, 3, 4].map((number) => ({ value: `committed ${number}` }))
    await expect.poll(() => contentOf(target.tm, name)).toMatchObject(committed)

    const third = await OPEN_NODE.deploy()
    await third.tm.admin.mirrors.create(name, { from: sourceOf(target), topics: name })
    await expect.poll(() => contentOf(third.tm, name)).toMatchObject(committed)
  })

  it('does not take the placeholder of an empty read for the commit of producer 0', async () => {
    const { name, source, target, create, write, untilPartition } = await mirrorPair(from(), to(), 'placeholder')
    const producer = await RawProducer.start(source, name)
    const asZero = withIds(new Map([[producer.producerId, 0]]))
    rewrites.set(name, (batch) => (readBaseOffset(batch) === 1 ? markerIfEmpty([withoutRecords(batch)]) : asZero(batch)))
    await producer.write(name, 'aborted')
    for (const value of ['emptied', 'plain']) await write(value)
    await producer.end('abort')
    await create()
    await untilPartition({ endOffset: 4n })
    expect(await contentOf(target.tm, name)).toMatchObject([{ value: 'plain' }])
  })

  it('reports a transaction that the source has ended without a marker, and refuses a planned promotion', async () => {
    const { name, source, target, mirrors, create, write, untilPartition } = await mirrorPair(from(), to(), 'unmarked')
    const producer = await RawProducer.start(source, name)
    rewrites.set(name, (batch) => [readBaseOffset(batch) === 1 ? withoutRecords(batch) : batch])
    await producer.write(name, 'committed')
    await producer.end('commit')
    await create()
    await untilPartition({ endOffset: 2n, error: expect.stringContaining('offset 0, whose transaction has no marker') })
    expect(await pagesOf(target, '/healthz')).toContain('MIRROR_FAILING')
    await expect(mirrors.promote(name)).rejects.toThrow('no marker')
    await write('later')
    await untilPartition({ endOffset: 3n })
  })

  it('copies a record with a timestamp in nanoseconds without it, so that lookups by time skip it', async () => {
    const { name, source, target, mirrors, create } = await mirrorPair(from(), to(), 'nanoseconds')
    const nowMs = Date.now()
    rewrites.set(name, (batch) => {
      if (readBaseOffset(batch) === 1)
        for (const at of [AT.baseTimestamp, AT.maxTimestamp]) batch.writeBigInt64BE(BigInt(nowMs) * 1_000_000n, at)
      updateChecksum(batch, 0)
      return [batch]
    })
    for (const timestamp of [nowMs - 2, nowMs - 1, nowMs]) await source.tm.producer().send(name, { value: '', timestamp })
    await create()
    await expect.poll(() => contentOf(target.tm, name)).toMatchObject([{ offset: 0 }, { offset: 1 }, { offset: 2 }])
    expect(await mirrors.verify(name)).toMatchObject({ differences: [] })
    const reset = await target.tm.admin.groups.resetOffsets(name, { at: new Date(nowMs - 1) }, { topics: [{ topic: name }] })
    expect(reset).toMatchObject([{ offset: 2n }])
  })
})
