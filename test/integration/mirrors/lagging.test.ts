/** Copies that the source's compaction or retention overtakes. */
import { describe, expect, it } from 'vitest'
import { contentOf, padded, produce } from '../archive/archive-support.ts'
import { OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { RawProducer } from '../transactions/kafka-support.ts'
import { blockedBy, mirrorPair } from './support.ts'

const COMPACTED = { 'cleanup.policy': 'compact', 'max.compaction.lag.ms': '100' }

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const settings = { compactionCheckMs: 50, retentionCheckMs: 50 }
  const [from, to] = [shareCluster(OPEN_NODE.deploy, { settings }), shareCluster(deploy, { settings })]

  it.each([
    ['commit', 'abort'],
    ['abort', 'commit'],
  ] as const)('copies the %s of a transaction that the source has already compacted', async (outcome, next) => {
    const { name, source, mirrors, create, untilCopied, untilPartition } = await mirrorPair(from(), to(), outcome)
    const producer = await RawProducer.start(source, name)
    await producer.write(name, 'first')
    await create()
    await untilPartition({ endOffset: 1n })
    await mirrors.pause(name)
    await producer.end(outcome)
    await producer.write(name, 'second')
    await producer.end(next)
    await expect.poll(() => source.tm.admin.offsets(name)).toMatchObject([{ highWatermark: 4n }])
    for (const value of ['old', 'new']) await produce(source.tm, name, [{ key: 'k', value }])
    await source.tm.admin.alterConfigs(name, { set: COMPACTED })
    await expect.poll(() => contentOf(source.tm, name)).toMatchObject([{}, { value: 'new' }])
    await mirrors.resume(name)
    await untilCopied()
    // The copy's own compaction has passed the markers when it has removed `new`.
    await produce(source.tm, name, [{ key: 'k', value: 'last' }])
    await expect.poll(() => contentOf(to().tm, name)).toMatchObject([{}, { value: 'last' }])
    expect(await mirrors.verify(name)).toMatchObject({ differences: [] })
  })

  /** The throttle stops the first copy inside a transaction, or after a plain record. The source then deletes the next offset. */
  async function overtake(name: string, retention: string | number, isTransactional: boolean) {
    const pair = await mirrorPair(from(), to(), name)
    const [producer, [large = '']] = [await RawProducer.start(from(), name), padded(1, 10_000)]
    if (isTransactional) await producer.write(name, large).then(() => producer.end('commit'))
    else for (const value of [large, 'deleted']) await pair.write(value)
    await expect.poll(() => from().tm.admin.offsets(name)).toMatchObject([{ highWatermark: 2n }])
    await pair.write('kept')
    await pair.create({ throttle: 1, retention })
    await pair.untilPartition({ endOffset: 1n })
    await from().tm.admin.deleteRecords(name, 0, 2)
    await pair.mirrors.update(name, { throttle: 'off' })
    return pair
  }

  it.each([false, true])("a first copy starts again at the source's log start offset (in a transaction: %s)", async (isTransactional) => {
    await (await overtake(`first-${isTransactional}`, 0, isTransactional)).untilCopied()
  })

  it('blocks a first copy that must keep the records before the gap', async () => {
    const { name, target, untilPartition } = await overtake('history', '30d', false)
    await untilPartition({ ...blockedBy('deleted offsets 1 to 1'), isSkippable: true })
    expect(await contentOf(target.tm, name)).toMatchObject([{ offset: 0 }])
  })
})
