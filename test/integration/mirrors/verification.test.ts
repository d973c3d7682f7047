/** What `verify` finds. The name of a topic selects how the source's responses are changed. */
import { describe, expect, it } from 'vitest'
import type { OpenSource, SourceBroker } from '../../../broker/mirrors/source.ts'
import { kafkaSource } from '../../../broker/transport/kafka/source/kafka-source.ts'
import { patchBatch, readBaseOffset } from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { withoutRecords } from '../../../protocol/records/batch-rewrite.ts'
import { buildMarker, readMarker } from '../../../protocol/records/control-batch.ts'
import { OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { RawProducer } from '../transactions/kafka-support.ts'
import { mirrorPair, withSource } from './support.ts'

let emptyFetches = 0

/** Makes the copy wrong by inverting or removing a marker. */
function miscopy(topic: string, batch: Buffer): Buffer {
  const marker = readMarker(batch)
  if (marker === undefined || !topic.startsWith('wrong')) return batch
  if (topic === 'wrong-open') return withoutRecords(batch)
  const inverted = buildMarker({ ...marker, committed: !marker.committed }, 1)
  patchBatch(inverted, 0, readBaseOffset(batch), 0)
  return inverted
}

/** Copying uses the connections of `connect`, and a verification those of `broker`. */
const openEdited: OpenSource = async (options) => {
  const source = kafkaSource(options)
  const [connect, shared] = [source.connect.bind(source), source.broker.bind(source)]
  const edit = <Broker extends Pick<SourceBroker, 'fetch'>>(broker: Broker, change: (topic: string, records: Buffer) => Buffer): Broker => {
    const fetch: SourceBroker['fetch'] = Object.getPrototypeOf(broker).fetch.bind(broker)
    broker.fetch = async (positions, limits) => {
      const { partitions } = await fetch(positions, limits)
      const changed = partitions.map((one, at) => ({ ...one, records: change(positions[at]?.topic ?? '', one.records) }))
      return { partitions: changed, throttleMs: 0 }
    }
    return broker
  }
  source.connect = async (id) =>
    edit(await connect(id), (topic, records) => Buffer.concat(splitBatches(records).map((batch) => miscopy(topic, batch))))
  source.broker = async (id) =>
    edit(await shared(id), (topic, records) => (topic === 'slow' && emptyFetches-- > 0 ? Buffer.alloc(0) : records))
  return source
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const [from, to] = [shareCluster(OPEN_NODE.deploy), shareCluster(deploy, withSource(openEdited))]

  /** A plain record, and the first record of a transaction at offset 1. */
  async function withTransaction(name: string) {
    const pair = await mirrorPair(from(), to(), name)
    const producer = await RawProducer.start(from(), name)
    await pair.write('plain')
    await producer.write(name, 'first')
    return { ...pair, producer, differences: async () => (await pair.mirrors.verify(name)).differences }
  }

  it('finds no difference in committed, aborted and open transactions, or in a copy that lags', async () => {
    const { name, producer, create, write, mirrors, untilPartition, differences } = await withTransaction('equal')
    await producer.end('abort')
    await producer.write(name, 'committed')
    await producer.end('commit')
    await producer.write(name, 'open')
    await write('behind')
    await create()
    await untilPartition({ endOffset: 7n })
    expect(await differences()).toEqual([])
    await mirrors.pause(name)
    await producer.end('abort')
    await producer.write(name, 'uncopied')
    expect(await differences()).toEqual([])
  })

  it.each([
    ['wrong-abort', 'commit', 'committed at the source, but aborted'],
    ['wrong-commit', 'abort', 'aborted at the source, but committed'],
    ['wrong-open', 'commit', 'committed at the source, but open'],
  ] as const)('finds the outcome that differs in %s', async (name, outcome, text) => {
    const { producer, create, untilPartition, differences } = await withTransaction(name)
    await producer.end(outcome)
    await create()
    await untilPartition({ endOffset: 3n })
    expect(await differences()).toEqual([`${name}-0: the transaction at offset 1 is ${text} in the copy`])
  })

  it('finds a transaction that a forced promotion has aborted, unless the source aborts it too', async () => {
    const { name, producer, create, mirrors, untilPartition, differences } = await withTransaction('forced')
    await create()
    await untilPartition({ endOffset: 2n })
    await mirrors.promote(name, { force: true })
    await expect.poll(differences).toEqual([expect.stringContaining('is open at the source, but aborted in the copy')])
    await producer.end('abort')
    await expect.poll(differences).toEqual([])
  })

  it('fetches again while the source returns no records', async () => {
    const { producer, create, untilPartition, differences } = await withTransaction('slow')
    await producer.end('commit')
    await create()
    await untilPartition({ endOffset: 3n })
    emptyFetches = 5
    expect(await differences()).toEqual([])
    expect(emptyFetches).toBeLessThan(0)
  })
})
