/** Which records count toward `backlog.max.records`, and how the backlog is reported. */
import { describe, expect, it } from 'vitest'
import { Bucket, untilArchived } from '../archive/archive-support.ts'
import { SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { Limited, numbers, records, useLimited } from './support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const limited = useLimited(deploy)

  it('counts all records, then the slowest queue, then only the listed groups', async () => {
    const topic = await limited('slowest', 5)
    expect(await (await topic.post()).text()).toContain('the topic has no queue')
    await topic.finish(4, 'fast')
    await topic.untilBacklog(1)
    await topic.finish(1, 'slow')
    await topic.untilBacklog(4)
    expect([(await topic.post()).status, (await topic.post()).status]).toEqual([200, 503])
    await topic.set({ 'backlog.groups': 'fast' })
    await topic.untilBacklog(2)
    await topic.set({ 'backlog.groups': 'fast, absent' })
    await topic.untilBacklog(6)
    await topic.set({ 'backlog.max.records': 'unlimited' })
    expect([(await topic.post()).status, await topic.backlog()]).toEqual([200, undefined])
  })

  it('counts an old failing job as one', async () => {
    const topic = await limited('failing', 3, 1)
    const { tm } = topic.cluster
    for await (const job of tm.queue(topic.name, { group: 'g', start: 'earliest' }).receive({ max: 1 })) {
      await job.retry({ after: '1h' })
      break
    }
    await Promise.all([tm.producer().send(topic.name, records(10)), topic.finish(10)])
    await topic.untilBacklog(1)
  })

  it('counts a consumer group from its committed offset, without markers and aborted records', async () => {
    const topic = await limited('consumed', 3, 0)
    const { tm } = topic.cluster
    await topic.set({ 'backlog.groups': 'readers' })
    await tm.transaction((tx) => tx.send(topic.name, records(2)))
    const aborted = tm.transaction(
      async (tx) => {
        await tx.send(topic.name, records(20))
        await topic.untilBacklog(22)
        throw new Error('undo')
      },
      { bufferBytes: 1 },
    )
    await expect(aborted).rejects.toThrow('undo')
    await topic.untilBacklog(2)
    await using consumer = tm.consumer(topic.name, { group: 'readers', start: 'earliest' })
    void consumer.run(() => {})
    await topic.untilBacklog(0)
  })

  it('has room after records are deleted, and after a purge', async () => {
    const topic = await limited('deleted', 6)
    const { admin } = topic.cluster.tm
    await topic.finish(1)
    await admin.deleteRecords(topic.name, 0, 4n)
    await topic.untilBacklog(2)
    await admin.queues.purge({ topic: topic.name, group: 'g' })
    await topic.untilBacklog(0)
  })

  it('limits added partitions, and forgets the progress in a deleted topic', async () => {
    const topic = await limited('grown', 2)
    const { tm } = topic.cluster
    await topic.finish(2)
    await tm.admin.growTopic(topic.name, 3)
    await tm.producer().send(topic.name, records(2, 2))
    await expect(tm.producer({ deliveryTimeout: '2s' }).send(topic.name, records(1, 2))).rejects.toThrow('backlog.max.records is 2')
    await tm.admin.deleteTopic(topic.name)
    expect((await (await limited('grown', 2)).post()).status).toBe(503)
  })

  it('has the same backlog after a restore', async () => {
    const options = new Bucket().options()
    const lost = await deploy(options)
    await (await Limited.create(lost, 'restored', 5)).finish(1)
    await untilArchived(lost)
    await lost.close()
    const topic = new Limited(await deploy(options), 'restored')
    await topic.cluster.tm.admin.archive.restoreCluster()
    await topic.untilBacklog(4)
    await topic.cluster.tm.producer().send(topic.name, records(1))
    await topic.untilBacklog(5)
  })

  it('rejects invalid settings', async () => {
    const topic = await limited('invalid', 1, 0)
    for (const text of ['0', '-2', '1.5', '10k', ''])
      await expect(topic.set({ 'backlog.max.records': text })).rejects.toThrow('backlog.max.records is')
    await expect(topic.set({ 'backlog.groups': 'a,,b' })).rejects.toThrow('a group id in backlog.groups is empty')
    await expect(topic.set({ 'backlog.groups': numbers(101).join() })).rejects.toThrow('at most 256')
    await expect(topic.cluster.tm.admin.alterClusterConfigs({ set: { 'backlog.max.records': '5' } })).rejects.toThrow(
      'no cluster-wide default',
    )
  })

  it('warns from 70%, and reports the expected wait to those who may describe the group', async () => {
    const topic = await Limited.create(await deploy(), 'watched', 10, 8)
    for (const left of [7, 6]) {
      await topic.finish(1)
      await topic.untilBacklog(left)
      expect((await topic.fromLeader('/healthz')).includes('BACKLOG_NEAR_LIMIT')).toBe(left === 7)
    }
    await topic.post()
    const metrics = await topic.fromLeader('/metrics')
    expect(metrics).toContain('tidemark_backlog_records{topic="watched",partition="0"} 7')
    expect(metrics).toContain('tidemark_backlog_max_records{topic="watched",partition="0"} 10')
    const { drainRate = 0, expectedWaitMs } = (await topic.backlog())?.groups[0] ?? {}
    expect(expectedWaitMs).toBe(Math.ceil(7000 / drainRate))
    if (!isSecured) return
    const { token, headers } = await topic.cluster.createUser('outsider', [
      { operation: 'describe', topic: 'watched' },
      { operation: 'describe', cluster: true },
    ])
    const { admin } = await topic.cluster.connect({ auth: { token } })
    expect((await admin.backlog('watched'))[0]).toMatchObject({ records: 7, groups: [] })
    expect(await topic.fromLeader('/healthz', headers)).toContain('backlog.max.records is 10"')
    expect(await topic.fromLeader('/healthz')).toContain('the slowest group is g')
  })
})

it('keeps the limit, and the order of waiting records, across a failover and a restart', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  const topic = await Limited.create(cluster, 'jobs', 3)
  const sent = cluster.tm.producer().send('jobs', records(4))
  await topic.untilRefused()
  await (await cluster.leaderOf('jobs')).stop()
  expect(await (await topic.post()).json()).toMatchObject({ code: 'BACKLOG_FULL' })
  await cluster.restart()
  await Promise.all([sent, topic.finish(4)])
  expect(await topic.values()).toEqual([...numbers(3), ...numbers(4)])
  expect((await topic.post()).status).toBe(503)
})
