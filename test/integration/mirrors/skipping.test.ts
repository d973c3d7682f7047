/** A skip accepts only the gaps that the operator has seen. */
import { describe, expect, it } from 'vitest'
import { produce } from '../archive/archive-support.ts'
import { OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { blockedBy, mirrorPair } from './support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const [from, to] = [shareCluster(OPEN_NODE.deploy), shareCluster(deploy)]

  /** Each topic has copied offset 0, and has missed offset 1. */
  async function blocked(name: string, ...others: string[]) {
    const pair = await mirrorPair(from(), to(), name)
    const { source, mirrors } = pair
    const topics = [name, ...others]
    const partitions = async () => (await mirrors.describe(name)).partitions
    for (const topic of others) await source.createTopic(topic, { partitions: 1 })
    for (const topic of topics) await produce(source.tm, topic, ['copied'])
    // Without a retention, a first copy would start again instead of being blocked.
    await pair.create({ retention: '30d' })
    await expect.poll(partitions).toMatchObject(topics.map(() => ({ endOffset: 1n })))
    await mirrors.pause(name)
    for (const topic of topics) {
      await produce(source.tm, topic, ['lost', 'later', 'kept'])
      await source.tm.admin.deleteRecords(topic, 0, 2)
    }
    await mirrors.resume(name)
    await expect.poll(partitions).toMatchObject(topics.map(() => blockedBy('deleted offsets 1 to 1')))
    return { ...pair, partitions }
  }

  it('keeps a partition blocked that is not listed', async () => {
    const { name, mirrors, partitions } = await blocked('shop', 'shop-payments')
    await mirrors.resume(name, { skipMissing: (await partitions()).slice(0, 1) })
    await expect.poll(partitions).toMatchObject([{ state: 'copying', endOffset: 4n }, blockedBy('deleted offsets 1 to 1')])
  })

  it('blocks again if the gap has grown, and ignores the earlier confirmation', async () => {
    const { name, source, mirrors, partitions, untilPartition } = await blocked('grown')
    const seen = await partitions()
    await source.tm.admin.deleteRecords(name, 0, 3)
    await mirrors.resume(name, { skipMissing: seen })
    await untilPartition(blockedBy('deleted offsets 1 to 2'))
    await mirrors.resume(name, { skipMissing: seen })
    expect(await partitions()).toMatchObject([blockedBy('deleted offsets 1 to 2')])
    await mirrors.resume(name, { skipMissing: await partitions() })
    await untilPartition({ state: 'copying', endOffset: 4n })
  })

  it('accepts a gap that has grown if all gaps are skipped', async () => {
    const { name, source, mirrors, untilPartition } = await blocked('all')
    await source.tm.admin.deleteRecords(name, 0, 3)
    await expect(mirrors.resume(name, { skipMissing: [name] as never })).rejects.toMatchObject({ code: 'USAGE' })
    await mirrors.resume(name, { skipMissing: true })
    await untilPartition({ state: 'copying', endOffset: 4n })
  })
})
