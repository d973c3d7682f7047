/** Sources that were copies themselves, and so have producers of several clusters with the same number. */
import { describe, expect, it } from 'vitest'
import type { OpenSource } from '../../../broker/mirrors/source.ts'
import { replaceProducerId } from '../../../broker/mirrors/producer-id.ts'
import { kafkaSource } from '../../../broker/transport/kafka/source/kafka-source.ts'
import { MIRRORED_PRODUCER_ID_MIN, readBaseOffset, readProducerId } from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { markerIfEmpty } from '../../../broker/partitions/gap-batches.ts'
import { withoutRecords } from '../../../protocol/records/batch-rewrite.ts'
import { contentOf } from '../archive/archive-support.ts'
import { OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { RawProducer } from '../transactions/kafka-support.ts'
import { mirrorPair, pagesOf, sourceOf, withSource } from './support.ts'

/** How the fetched batches of each topic are changed. */
const rewrites = new Map<string, (batch: Buffer) => Buffer[]>()

const openRewriting: OpenSource = async (options) => {
  const source = kafkaSource(options)
  const connect = source.connect.bind(source)
  source.connect = async (id) => {
    const broker = await connect(id)
    const fetch = broker.fetch.bind(broker)
    broker.fetch = async (positions, limits) => {
      // One batch at a time, so that each open transaction needs its own fetch.
      const partitions = (await fetch(positions, limits)).partitions.map((one, at) => {
        const batches = splitBatches(one.records).slice(0, 1)
        return { ...one, records: Buffer.concat(batches.flatMap(rewrites.get(positions[at]?.topic ?? '') ?? ((batch) => batch))) }
      })
      return { partitions, throttleMs: 0 }
    }
    return broker
  }
  return source
}

function withIds(ids: ReadonlyMap<number, number>): (batch: Buffer) => Buffer[] {
  return (batch) => {
    replaceProducerId(batch, ids.get(readProducerId(batch)) ?? readProducerId(batch))
    return [batch]
  }
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const [from, to] = [shareCluster(OPEN_NODE.deploy), shareCluster(deploy, withSource(openRewriting))]

  it('keeps overlapping transactions of producers with the same number apart, across restarts and in a copy of the copy', async () => {
    const { name, source, target, create, untilPartition } = await mirrorPair(from(), to(), 'ledger')
    const [earlier, later] = [await RawProducer.start(source, 'earlier'), await RawProducer.start(source, 'later')]
    rewrites.set(name, withIds(new Map([[earlier.producerId, MIRRORED_PRODUCER_ID_MIN + later.producerId]])))
    await earlier.write(name, 'aborted 1')
    await create()
    await untilPartition({ endOffset: 1n })
    // The log does not show whose transaction is open. It is the same as one that version 0.4.0 has begun.
    await target.restart()
    await later.write(name, 'committed 1')
    await later.end('commit')
    await later.write(name, 'committed 2')
    await earlier.write(name, 'aborted 2')
    await later.write(name, 'committed 3')
    await untilPartition({ endOffset: 6n })
    await target.restart()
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
})
