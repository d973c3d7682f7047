/** A copy has the committed records of its source after a restore of either cluster. */
import { describe, expect, it } from 'vitest'
import { FETCH } from '../../../broker/transport/kafka/schemas/data.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { readMarker } from '../../../protocol/records/control-batch.ts'
import { Bucket, contentOf, produce, untilArchived } from '../archive/archive-support.ts'
import { type Deployment, OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { RawProducer } from '../transactions/kafka-support.ts'
import { mirrorPair, sourceOf } from './support.ts'

const ON_REQUEST = { everyMs: 3_600_000 }

async function valuesOf({ tm }: Deployment, topic: string): Promise<unknown[]> {
  return (await contentOf(tm, topic)).map(({ value }) => value)
}

async function untilSameEnd(source: Deployment, target: Deployment, topic: string): Promise<void> {
  const endOf = async ({ tm }: Deployment) => (await tm.admin.offsets(topic))[0]?.highWatermark
  await expect.poll(() => endOf(target)).toBe(await endOf(source))
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('a restored mirror leaves its open transactions to the source, or to a forced promotion', async () => {
    const bucket = new Bucket()
    const [source, lost] = await Promise.all([OPEN_NODE.deploy(), OPEN_NODE.deploy(bucket.options(ON_REQUEST))])
    const topics = ['committed', 'aborted', 'promoted', 'table']
    for (const topic of topics)
      await source.createTopic(topic, { partitions: 1, configs: topic === 'table' ? { 'cleanup.policy': 'compact' } : {} })
    await produce(source.tm, 'table', [{ key: 'a', value: 'before' }])
    const [committing, aborting, other] = [
      await RawProducer.start(source, 'committing'),
      await RawProducer.start(source, 'aborting'),
      await RawProducer.start(source, 'other'),
    ]
    // The transaction of `other` has records on both sides of the last stable offset.
    await other.write('promoted', 'debit')
    for (const topic of ['aborted', 'promoted']) await aborting.write(topic, 'open')
    await other.write('promoted', 'credit')
    await other.end('commit')
    await committing.write('committed', 'debit')
    await lost.tm.admin.mirrors.create('standby', { from: sourceOf(source) })
    await expect.poll(async () => (await source.tm.admin.offsets('promoted'))[0]?.highWatermark).toBe(4n)
    for (const topic of topics) await untilSameEnd(source, lost, topic)
    await lost.tm.admin.archive.createPoint()
    await lost.close()
    await committing.write('committed', 'credit')
    await committing.end('commit')
    await aborting.end('abort')
    for (const topic of ['aborted', 'table']) await produce(source.tm, topic, [{ key: 'b', value: 'after' }])

    const restored = await deploy(bucket.options({}, { failover: true }))
    const { archive, mirrors, cluster } = restored.admin.admin
    await archive.restoreCluster()
    await expect.poll(() => restored.tm.admin.offsets('committed')).toMatchObject([{ lastStableOffset: 0n, highWatermark: 1n }])
    // The next leader gets the open transaction by replication.
    const { nodeId } = await restored.leaderOf('committed')
    if (restored.nodes.length > 1)
      await cluster.reassign(
        'committed',
        0,
        [1, 2, 3].filter((id) => id !== nodeId),
      )
    await mirrors.promote('standby', { force: true, topics: ['promoted'] })
    await expect.poll(() => valuesOf(restored, 'promoted')).toEqual(['debit', 'credit'])
    await mirrors.update('standby', { from: sourceOf(source) })
    await mirrors.resume('standby')
    const expected = { committed: ['debit', 'credit'], aborted: ['after'], table: ['before', 'after'] }
    for (const [topic, values] of Object.entries(expected)) await expect.poll(() => valuesOf(restored, topic)).toEqual(values)

    // The archive gets the outcome as well.
    await untilArchived(restored, ['aborted'])
    await archive.restoreTopic('aborted', { as: 'archived' })
    expect(await valuesOf(restored, 'archived')).toEqual(['after'])
  })

  describe('a mirror of a restored source', () => {
    const to = shareCluster(deploy)

    it.each([false, true])('ends the transactions that were open at the restore point (reuseOffsets: %s)', async (reuseOffsets) => {
      const [options, topic] = [new Bucket().options(ON_REQUEST), `point-${reuseOffsets}`]
      const lost = await OPEN_NODE.deploy(options)
      await lost.createTopic(topic, { partitions: 1 })
      const producer = await RawProducer.start(lost, 'open')
      await producer.write(topic, 'open')
      await produce(lost.tm, topic, ['meanwhile'])
      await lost.tm.admin.archive.createPoint()
      await lost.close()
      const source = await OPEN_NODE.deploy(options)
      await source.tm.admin.archive.restoreCluster({ reuseOffsets })
      const { offset } = await source.tm.producer().send(topic, { value: 'after' })

      await to().tm.admin.mirrors.create(topic, { from: sourceOf(source) })
      await expect.poll(() => valuesOf(to(), topic)).toEqual(['meanwhile', 'after'])
      const partitions = [{ partition: 0, fetchOffset: Number(offset) - 1, partitionMaxBytes: 1 }]
      const request = { maxWaitMs: 0, minBytes: 0, maxBytes: 1, topics: [{ topic, partitions }] }
      const { responses } = await (await producer.connection(source.entry)).ask(FETCH, 11, request as never)
      const batches = splitBatches(Buffer.concat([responses[0]?.partitions[0]?.records ?? []].flat()))
      expect(batches.map((batch) => readMarker(batch))).toMatchObject([{ producerId: producer.producerId, committed: false }])
    })

    it('has the outcomes of transactions whose markers the restored topic lacks', async () => {
      const source = await OPEN_NODE.deploy(new Bucket().options())
      await source.createTopic('ledger', { partitions: 1 })
      const producers = []
      for (const name of ['committed', 'aborted', 'open']) {
        producers.push(await RawProducer.start(source, name))
        await producers.at(-1)?.write('ledger', name)
      }
      // The open transaction keeps both markers out of the archive.
      await producers[0]?.end('commit')
      await producers[1]?.end('abort')
      await expect.poll(() => source.tm.admin.offsets('ledger')).toMatchObject([{ lastStableOffset: 2n }])
      await untilArchived(source, ['ledger'])
      await source.tm.admin.archive.restoreTopic('ledger', { as: 'cut' })
      await produce(source.tm, 'cut', ['after'])
      await to().tm.admin.mirrors.create('cut', { from: sourceOf(source), topics: 'cut' })
      await expect.poll(() => valuesOf(to(), 'cut')).toEqual(['committed', 'after'])
    })
  })
})

it.each([false, true])('a restored mirror of a table continues after the source has compacted it (latest: %s)', async (latest) => {
  const options = new Bucket().options(ON_REQUEST)
  const [source, lost] = await Promise.all([
    OPEN_NODE.deploy({ settings: { compactionCheckMs: 50, retentionCheckMs: 50 } }),
    OPEN_NODE.deploy(options),
  ])
  const configs = { 'cleanup.policy': 'compact', 'max.compaction.lag.ms': '50' }
  const { name, create, untilCopied } = await mirrorPair(source, lost, 'table', configs)
  await produce(source.tm, name, [{ key: 'a', value: 'before' }])
  await create()
  await untilCopied()
  await lost.tm.admin.archive.createPoint()
  await lost.close()
  for (const value of ['replaced', 'after']) await produce(source.tm, name, [{ key: 'b', value }])
  await expect.poll(() => valuesOf(source, name)).toEqual(['before', 'after'])
  const restored = await OPEN_NODE.deploy(options)
  await restored.tm.admin.archive.restoreCluster({ latest })
  await restored.tm.admin.mirrors.resume(name)
  await expect.poll(() => valuesOf(restored, name)).toEqual(['before', 'after'])
})
