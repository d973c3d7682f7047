/** Copying and promotion, with another tidemark cluster as the source. */
import { describe, expect, it } from 'vitest'
import { contentOf, earliestOf, padded, produce } from '../archive/archive-support.ts'
import { OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { allowTransactions, RawProducer } from '../transactions/kafka-support.ts'
import { blockedBy, commitAt, mirrorPair, offsetOf, pagesOf } from './support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const [from, to] = [shareCluster(OPEN_NODE.deploy), shareCluster(deploy)]
  const pair = (name: string, configs?: Record<string, string>) => mirrorPair(from(), to(), name, configs)

  it('copies records, transactions, settings and groups, and a planned promotion continues at the next offset', async () => {
    const { name, source, target, mirrors, create, write, untilCopied } = await pair('orders', { 'retention.ms': '3d', durability: 'none' })
    await source.tm.admin.alterClusterConfigs({ set: { 'max.message.bytes': '2MiB' } })
    await write('deleted')
    await source.tm.producer({ compression: 'gzip' }).send(
      name,
      ['deleted', 'kept'].map((value) => ({ value, headers: { a: 'b' } })),
    )
    await source.tm.admin.deleteRecords(name, 0, 2)
    const producer = await RawProducer.start(source, name)
    await producer.write(name, 'aborted')
    await producer.end('abort')
    await producer.write(name, 'committed')
    await commitAt(source, 'billing', name, 3)
    const warnings = [expect.stringContaining('the source has durability=none. The target')]
    expect(await create({ dryRun: true })).toMatchObject({ topics: [{ name, records: 4 }], groups: ['billing'], problems: [], warnings })
    expect(await mirrors.list()).not.toContainEqual(expect.objectContaining({ name }))
    expect([(await create()).created, (await create()).created]).toEqual([true, false])
    await expect(mirrors.promote(name)).rejects.toThrow('open transaction')
    await expect(mirrors.delete(name)).rejects.toMatchObject({ code: 'MIRROR_NOT_READY' })
    await producer.end('commit')
    await expect.poll(() => contentOf(source.tm, name)).toHaveLength(2)
    await untilCopied()
    await commitAt(source, 'billing', name, 6)

    expect(await mirrors.promote(name)).toMatchObject([{ topic: name, endOffset: 7n, abortedTransactions: [] }])
    expect(await offsetOf(target, 'billing')).toBe(6)
    expect(await target.tm.producer().send(name, { value: 'local' })).toMatchObject({ offset: 7n })
    expect(await mirrors.verify(name)).toMatchObject({ differences: [], groupDifferences: [] })
    const settings = Object.fromEntries((await target.tm.admin.describeConfigs(name)).map(({ key, value }) => [key, value]))
    expect(settings).toMatchObject({ 'retention.ms': '3d', 'max.message.bytes': '2MiB', durability: 'fsync', partitioner: 'murmur2' })
    await write('forgotten')
    await mirrors.update(name, { throttle: '1GiB' })
    await expect.poll(() => pagesOf(target, '/healthz')).toMatch(/MIRROR_SOURCE_WRITTEN.*1 record in topic orders/s)
    await mirrors.delete(name)
    expect(await contentOf(target.tm, name)).toHaveLength(3)
  })

  it('refuses every other writer, and follows new topics, partitions and an empty log', async () => {
    const { name, source, target, mirrors, create, write, untilCopied, restart } = await pair('locked')
    await write('a', 'b')
    await source.tm.admin.deleteRecords(name, 0, 2)
    await create()
    const { tm } = target
    for (const change of [
      () => tm.producer().send(name, { value: 'x' }),
      () => tm.producer().send(name, { value: 'x', delay: '1h' }),
      () => tm.transaction((tx) => tx.send(name, { value: 'x' })),
      () => tm.admin.schedules.create(name, { cron: '@yearly', to: name, value: 'x' }),
      () => tm.admin.growTopic(name, 5),
      () => tm.admin.deleteRecords(name, 0, 0),
      () => tm.admin.alterConfigs(name, { set: { 'cleanup.policy': 'compact' } }),
    ])
      await expect(change(), String(change)).rejects.toThrow('read-only mirror')
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"value":"x"}' }
    expect(await (await target.fetch(`/topics/${name}/records`, request)).text()).toContain('TOPIC_MIRRORED')
    await allowTransactions(target)
    const producer = await RawProducer.start(target, name)
    await producer.addPartition(name)
    expect(await producer.produce(name, 'x')).toBe(44)
    await producer.end('abort')
    await producer.init()
    await expect.poll(() => earliestOf(tm, name)).toBe(2)
    await expect(mirrors.create('second', { from: source.entry.address, topics: name })).rejects.toThrow('belongs to mirror locked')

    await source.tm.admin.growTopic(name, 2)
    await source.createTopic(`${name}-new`, { partitions: 1, configs: { 'message.timestamp.type': 'append' } })
    await produce(source.tm, `${name}-new`, ['c'])
    await produce(
      await source.connect(),
      name,
      [0, 1].map((partition) => ({ partition, value: 'd' })),
    )
    await restart()
    await expect
      .poll(() => mirrors.describe(name))
      .toMatchObject({ lag: 0, remainingMs: 0, partitions: [3n, 1n, 1n].map((endOffset) => ({ endOffset })) })
    await untilCopied(`${name}-new`)
    await mirrors.promote(name, { topics: [`${name}-new`], force: true })
    await produce(tm, `${name}-new`, ['e'])
    await expect(produce(tm, name, ['x'])).rejects.toMatchObject({ code: 'TOPIC_MIRRORED' })
  })

  it('a forced promotion aborts open transactions, and lowers offsets that are beyond the end', async () => {
    const { name, source, target, mirrors, create, write, untilPartition } = await pair('forced')
    await write('a')
    const producer = await RawProducer.start(source, name)
    await producer.write(name, 'open')
    await create()
    await untilPartition({ endOffset: 2n })
    await allowTransactions(target)
    const local = await RawProducer.start(target, name)
    await local.stage('ahead', name, 100)
    await local.end('commit')
    await expect.poll(() => offsetOf(target, 'ahead')).toBe(100)
    const ends = await mirrors.promote(name, { force: true })
    const abortedTransactions = [{ producerId: producer.producerId, firstOffset: 1n }]
    expect(ends).toEqual([{ topic: name, partition: 0, endOffset: 2n, lastTimestampMs: expect.any(Number), abortedTransactions }])
    expect(await mirrors.promote(name, { force: true })).toEqual(ends)
    expect(await offsetOf(target, 'ahead')).toBe(2)
    await produce(target.tm, name, ['b'])
    await expect.poll(() => contentOf(target.tm, name)).toMatchObject([{ value: 'a' }, { value: 'b' }])
  })

  it('never copies a group offset beyond the end of a throttled copy, and leaves locally used groups alone', async () => {
    const { name, source, target, mirrors, create, write, untilPartition, restart } = await pair('slow')
    for (const value of padded(3, 10_000)) await write(value)
    const groups = ['a-joined', 'b-committed', 'c-copied']
    for (const group of groups) await commitAt(source, group, name, 3)
    await create({ throttle: 1 })
    await untilPartition({ endOffset: 1n, lag: 2 })
    await expect(mirrors.promote(name)).rejects.toThrow('ends at offset 1 here, and at 3')
    await expect.poll(() => Promise.all(groups.map((group) => offsetOf(target, group)))).toEqual([1, 1, 1])
    expect(await pagesOf(target, '/metrics')).toContain('tidemark_mirror_lag_records{mirror="slow",topic="slow"} 2')
    const member = target.tm.consumer(name, { group: 'a-joined', start: 'earliest' })
    const reading = Array.fromAsync(member)
    await new Promise((resolve) => member.on('assigned', resolve))
    await Promise.all([member.close(), reading])
    await commitAt(target, 'b-committed', name, 0)
    await mirrors.update(name, { throttle: 'off' })
    await untilPartition({ endOffset: 3n })
    await restart()
    const moved = ['a-joined', 'b-committed'].map((group) => expect.stringContaining(`${group} is ahead at the source`))
    await expect.poll(async () => (await mirrors.verify(name)).groupDifferences.toSorted()).toEqual(moved)
    expect(await Promise.all(groups.map((group) => offsetOf(target, group)))).toEqual([1, 0, 3])
  })

  it('blocks when the source deletes uncopied records or recreates the topic, and recovers on request', async () => {
    const { name, source, target, mirrors, create, write, untilCopied, untilPartition, restart } = await pair('lossy')
    await write('a')
    await create()
    await untilCopied()
    await mirrors.pause(name)
    for (const value of ['b', 'c']) await write(value)
    await source.tm.admin.deleteRecords(name, 0, 2)
    await mirrors.resume(name)
    await untilPartition({ ...blockedBy('deleted offsets 1 to 1'), endOffset: 1n })
    expect(await pagesOf(target, '/healthz')).toContain('MIRROR_BLOCKED')
    await mirrors.resume(name, { skipMissing: true })
    await untilCopied()

    await source.tm.admin.deleteTopic(name)
    await source.createTopic(name, { partitions: 1 })
    await write('1', '2', '3', '4')
    await untilPartition(blockedBy('created again'))
    expect(await contentOf(target.tm, name)).toMatchObject([{ value: 'c' }])
    await target.tm.admin.deleteTopic(name)
    await restart()
    await untilPartition({ endOffset: 4n })
    await untilCopied()
  })

  it('runs no finished job again after a planned promotion', async () => {
    const { name, source, target, mirrors, create, write, untilCopied } = await pair('emails')
    await write('sent', 'sent', 'waiting')
    let left = 2
    for await (const job of source.tm.queue(name, { group: 'mailers' }).receive({ max: 1 })) {
      await job.ack()
      if (--left === 0) break
    }
    await create()
    await untilCopied()
    await mirrors.promote(name)
    for await (const job of target.tm.queue(name, { group: 'mailers' }).receive({ max: 1 })) {
      expect(String(job.value)).toBe('waiting')
      await job.ack()
      break
    }
  })
})
