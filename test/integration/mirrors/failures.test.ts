/** Mirrors across failovers, restores and compaction, and with a source whose history changes. */
import { describe, expect, it } from 'vitest'
import type { OpenSource } from '../../../broker/mirrors/source.ts'
import { kafkaSource } from '../../../broker/transport/kafka/source/kafka-source.ts'
import { Bucket, contentOf, earliestOf, produce, untilArchived } from '../archive/archive-support.ts'
import { OPEN_NODE, SECURED_CLUSTER, shareCluster } from '../topologies.ts'
import { RawProducer } from '../transactions/kafka-support.ts'
import { blockedBy, mirrorPair, openAsKafka24, withSource } from './support.ts'

it('continues an open transaction across failovers of both clusters', async () => {
  const [source, target] = await Promise.all([OPEN_NODE.deploy(), SECURED_CLUSTER.deploy({ failover: true })])
  const { name, mirrors, create, write, untilCopied, untilPartition } = await mirrorPair(source, target, 'orders')
  const producer = await RawProducer.start(source, name)
  await producer.write(name, 'open')
  await create()
  await untilPartition({ endOffset: 1n })
  // This read also gives the client the addresses of the other nodes.
  expect(await contentOf(target.tm, name)).toEqual([])
  await (await target.leaderOf(name)).stop()
  await source.restart()
  await write('plain')
  await untilPartition({ endOffset: 2n })
  // When a later transaction has been aborted as hanging, the first one would have been aborted too.
  const other = await mirrorPair(source, target, 'hanging')
  await producer.write(other.name, 'open')
  await other.create()
  await other.untilPartition({ endOffset: 1n })
  await mirrors.promote(other.name, { force: true })
  await expect.poll(() => target.tm.admin.offsets(other.name)).toMatchObject([{ highWatermark: 2n }])
  await producer.end('commit')
  await expect.poll(() => contentOf(source.tm, name)).toHaveLength(2)
  await untilCopied()
  expect(await mirrors.verify(name)).toMatchObject({ differences: [] })
})

it('a restored mirror continues at the same offsets, and its producers do not deduplicate local ones', async () => {
  const options = new Bucket().options()
  const [source, lost] = await Promise.all([OPEN_NODE.deploy(), OPEN_NODE.deploy(options)])
  const { name, create, write, untilCopied } = await mirrorPair(source, lost, 'orders')
  await write('a')
  await create()
  await untilCopied()
  await untilArchived(lost)
  await lost.close()
  await write('b')
  const { tm, entry } = await OPEN_NODE.deploy(options)
  await tm.admin.archive.restoreCluster()
  expect(await tm.admin.mirrors.describe(name)).toMatchObject({ state: 'paused' })
  await tm.admin.mirrors.resume(name)
  await expect.poll(() => contentOf(tm, name)).toEqual(await contentOf(source.tm, name))

  // The first producer of a new cluster has the same id and sequence number as the one that wrote `a`.
  const fresh = await OPEN_NODE.deploy()
  await fresh.tm.admin.mirrors.create(name, { from: entry.address })
  await expect.poll(() => contentOf(fresh.tm, name)).toHaveLength(2)
  await fresh.tm.admin.mirrors.promote(name, { force: true })
  await fresh.restart()
  expect(await fresh.tm.producer().send(name, { value: 'c' })).toMatchObject({ offset: 2n })
})

it("checks the source's leader epoch after a local restart", async () => {
  // The source reports that its earlier epochs have no records, as after an unclean election.
  const open: OpenSource = async (options) => {
    const real = kafkaSource(options)
    const connect = real.connect.bind(real)
    real.connect = async (id) => Object.assign(await connect(id), { epochEnds: async () => [{ offset: 0, error: undefined }] })
    return real
  }
  const [source, target] = await Promise.all([OPEN_NODE.deploy(), OPEN_NODE.deploy(withSource(open))])
  const { create, write, untilCopied, untilPartition } = await mirrorPair(source, target, 'orders')
  await write('a')
  await create()
  await untilCopied()
  await target.restart(() => source.restart())
  await untilPartition(blockedBy('lost offsets 0 to 0'))
})

describe('with the protocol versions of Kafka 2.4', () => {
  const settings = { compactionCheckMs: 50, retentionCheckMs: 50 }
  const [from, to] = [shareCluster(OPEN_NODE.deploy, { settings }), shareCluster(OPEN_NODE.deploy, withSource(openAsKafka24))]

  it.each([
    ['lost', ['x']],
    ['replaced', ['x', 'y', 'z']],
  ])('blocks if the source has %s records within one leader epoch', async (name, values) => {
    const { source, target, mirrors, create, write, untilCopied, untilPartition } = await mirrorPair(from(), to(), name)
    for (const value of ['a', 'b']) await write(value)
    await create()
    await untilCopied()
    await mirrors.pause(name)
    await source.tm.admin.deleteTopic(name)
    await source.createTopic(name, { partitions: 1 })
    for (const value of values) await write(value)
    await mirrors.resume(name, { skipMissing: true })
    await untilPartition(blockedBy(`the source has ${name}`))
    expect((await mirrors.verify(name)).differences).toHaveLength(1)
    expect(await contentOf(target.tm, name)).toMatchObject([{ value: 'a' }, { value: 'b' }])
  })

  it.each([
    ['same', { state: 'copying', endOffset: 42n }],
    ['other', blockedBy('the source has replaced')],
  ])('compares an earlier batch if the source has compacted the last copied one: %s', async (name, expected) => {
    const { source, mirrors, create, untilCopied, untilPartition } = await mirrorPair(from(), to(), name)
    const fill = async (value: string): Promise<void> => {
      await produce(source.tm, name, [{ key: 'a', value }])
      await produce(
        source.tm,
        name,
        Array.from({ length: 40 }, () => ({ key: 'b', value })),
      )
    }
    await fill('copied')
    await create()
    await untilCopied()
    await mirrors.pause(name)
    if (name === 'other') {
      await source.tm.admin.deleteTopic(name)
      await source.createTopic(name, { partitions: 1 })
      await fill('replaced')
    }
    await source.tm.admin.alterConfigs(name, { set: { 'cleanup.policy': 'compact', 'max.compaction.lag.ms': '100' } })
    await produce(source.tm, name, [{ key: 'b', value: 'newest' }])
    await expect.poll(() => contentOf(source.tm, name)).toHaveLength(2)
    await mirrors.resume(name)
    await untilPartition(expected)
  })

  it('blocks if it may have missed a tombstone, and copies the compacted topic again', async () => {
    const configs = { 'cleanup.policy': 'compact', 'delete.retention.ms': '0', 'max.compaction.lag.ms': '100' }
    const { name, source, target, mirrors, create, untilCopied, untilPartition, restart } = await mirrorPair(from(), to(), 'table', configs)
    await produce(source.tm, name, [{ key: 'a', value: '1' }])
    await create()
    await untilCopied()
    await mirrors.pause(name)
    for (const record of [
      { key: 'a', value: null },
      { key: 'a', value: '2' },
    ])
      await produce(source.tm, name, [record])
    await expect.poll(() => contentOf(source.tm, name)).toMatchObject([{ value: '2' }])
    await mirrors.resume(name)
    await untilPartition(blockedBy('tombstones'))
    await untilPartition(blockedBy('raise delete.retention.ms at the source'))
    await source.tm.admin.alterConfigs(name, { set: { 'delete.retention.ms': '1d' } })
    await target.tm.admin.deleteTopic(name)
    await restart()
    await untilPartition({ endOffset: 3n })
    await untilCopied()
  })

  it('keeps deleted records for the longer local retention', async () => {
    const { name, source, target, create, untilCopied } = await mirrorPair(from(), to(), 'history')
    for (const days of [40, 20, 0]) await produce(source.tm, name, [{ value: 'x', timestamp: Date.now() - days * 86_400_000 }])
    await create({ retention: '30d' })
    await untilCopied()
    await source.tm.admin.deleteRecords(name, 0, 3)
    await expect.poll(() => earliestOf(target.tm, name)).toBe(1)
  })
})
