/** A dead letter, result or redriven record that its topic refuses neither blocks nor duplicates the others. */
import { randomBytes } from 'node:crypto'
import { describe, expect, it } from 'vitest'
import { Reject } from '../../../client/index.ts'
import { captureWarnings } from '../../support/warnings.ts'
import { newQueue, shareCluster } from '../tasks/support.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { rejectAll, valuesOf } from './support.ts'

const LARGE = randomBytes(6000).toString('base64')

const CAUSES = [
  { setting: 'max.message.bytes', strict: '2KiB', relaxed: '1MiB', record: { key: 'b', value: LARGE }, cause: 'max.message.bytes' },
  { setting: 'cleanup.policy', strict: 'compact', relaxed: 'delete', record: { value: 'without a key' }, cause: 'key' },
]

describe.each(TOPOLOGIES)('$name', (topology) => {
  const cluster = shareCluster(topology)
  const warningsOf = async (topic: string) => (await cluster().tm.admin.queues.describe({ topic })).flatMap(({ warnings }) => warnings)
  const sortedValues = async (topic: string) => (await valuesOf(cluster().tm, topic)).sort()

  describe.each(CAUSES)('a dead letter that $setting forbids', ({ setting, strict, relaxed, record, cause }) => {
    async function prepare() {
      const queue = await newQueue(cluster())
      const dead = `${queue.topic}.g.dead`
      await cluster().createTopic(dead, { partitions: 1, configs: { [setting]: strict } })
      await cluster()
        .tm.producer()
        .send(queue.topic, [{ key: 'a', value: 'a' }, record, { key: 'c', value: 'c' }])
      return { ...queue, dead, relax: () => cluster().admin.admin.alterConfigs(dead, { set: { [setting]: relaxed } }) }
    }

    it('stays in its queue with a warning until the topic accepts it', async () => {
      const { topic, dead, work, send, relax } = await prepare()
      const { queues } = cluster().tm.admin
      const stop = work(() => Promise.reject(new Reject('unreadable')), { concurrency: 3, onError: () => {} })
      await expect.poll(() => warningsOf(topic)).toMatchObject([{ code: 'QUEUE_DEAD_LETTERS_BLOCKED' }])
      expect((await warningsOf(topic))[0]?.message).toMatch(new RegExp(`offset 1: .*${cause}.*tidemark topic alter`))
      await send('d', 'd')
      await expect.poll(() => queues.describe({ topic })).toMatchObject([{ deadLettered: 3, dead: 1 }])
      await stop()
      await expect(queues.reset({ topic, group: 'g' }, 'latest')).rejects.toThrow('dead-letter topic')
      await relax()
      await expect.poll(() => queues.describe({ topic })).toMatchObject([{ deadLettered: 4, dead: 0, warnings: [] }])
      expect(await sortedValues(dead)).toEqual(['a', 'c', 'd', record.value].sort())
    })

    it('is retried by a consumer group, with a warning, until the topic accepts it', async () => {
      const warnings = captureWarnings()
      const { topic, dead, relax } = await prepare()
      const member = cluster().tm.consumer(topic, { group: 'g', start: 'earliest' })
      const running = member.run(() => Promise.reject(new Error('no')), { onFailure: 'dead-letter', ordering: 'key', concurrency: 3 })
      const warning = expect.stringMatching(new RegExp(`^TIDEMARK_RETRYING .*${topic}-0 at offset 1.*${cause}`))
      await expect.poll(() => warnings).toContainEqual(warning)
      await expect.poll(() => sortedValues(dead)).toEqual(['a', 'c'])
      await relax()
      await expect.poll(() => sortedValues(dead)).toEqual(['a', 'c', record.value].sort())
      await Promise.all([member.close(), running])
    })
  })

  it('a consumer group creates its dead-letter topic again after it was deleted', async () => {
    captureWarnings()
    const { topic, send } = await newQueue(cluster())
    const letters = () => sortedValues(`${topic}.g.dead`).catch(() => [])
    const member = cluster().tm.consumer(topic, { group: 'g', start: 'earliest' })
    const running = member.run(() => Promise.reject(new Error('no')), { onFailure: 'dead-letter' })
    await send('first')
    await expect.poll(letters).toEqual(['first'])
    await cluster().admin.admin.deleteTopic(`${topic}.g.dead`)
    await cluster().untilInSync()
    await send('second')
    await expect.poll(letters).toEqual(['second'])
    await Promise.all([member.close(), running])
  })

  it('a result that is too large stays readable, and the others are stored once', async () => {
    const { topic, queue, resultsTopic, send, work, archivedCount } = await newQueue(cluster())
    await cluster().createTopic(resultsTopic, { partitions: 1, configs: { 'max.message.bytes': '2KiB' } })
    const values = ['a', LARGE, 'c', 'd']
    const receipts = await Promise.all(values.slice(0, 3).map((value) => send(value)))
    work(({ value }) => String(value), { concurrency: 3 })
    await expect.poll(() => warningsOf(topic)).toMatchObject([{ code: 'QUEUE_RESULTS_BLOCKED' }])
    receipts.push(await send('d'))
    await expect.poll(archivedCount).toBe(3)
    expect(await Promise.all(receipts.map((receipt) => queue.result(receipt)))).toEqual(values)
    await cluster().admin.admin.alterConfigs(resultsTopic, { set: { 'max.message.bytes': '1MiB' } })
    await expect.poll(() => warningsOf(topic)).toEqual([])
    expect(await archivedCount()).toBe(4)
    expect(await Promise.all(receipts.map((receipt) => queue.result(receipt)))).toEqual(values)
  })

  it('a redrive skips a letter that exceeds the limit after decompression', async () => {
    const { topic, send } = await newQueue(cluster())
    const { tm, admin } = cluster()
    for (const value of ['a', 'x'.repeat(20_000), 'c']) await send(value)
    await rejectAll(tm, { topic, group: 'g' })
    await admin.admin.alterConfigs(topic, { set: { 'max.message.bytes': '2KiB', 'max.decompressed.message.bytes': '4KiB' } })
    await cluster().untilInSync()
    expect(await tm.admin.queues.deadLetters.redrive({ topic, group: 'g' })).toMatchObject({ count: 2, skipped: { 'too-large': 1 } })
  })
})
