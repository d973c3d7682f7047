/** Reading over HTTP (long polls, the `next` position and server-sent events) while the topic and the cluster change. */
import { describe, expect, it } from 'vitest'
import { SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { Events, getPage, postJson, receive, untilParked, valuesOf } from './support.ts'
import { NEVER } from '../../support/timeouts.ts'

function onePerPartition(count: number, label: string): { partition: number; value: string }[] {
  return Array.from({ length: count }, (_, partition) => ({ partition, value: `${label}${partition}` }))
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('a long poll, a stream and a waiting worker get a record that is written while they wait', async () => {
    const cluster = await deploy()
    await cluster.createTopic('orders', { partitions: 4 })
    const events = await Events.open(cluster, '/topics/orders/records')
    const page = getPage(cluster, '/topics/orders/records?wait=299.9995s')
    const jobs = receive(cluster, 'orders', { wait: NEVER })
    await untilParked(cluster, 'orders', 3, 3)
    await cluster.tm.producer().send('orders', { partition: 3, value: 'late' })
    expect(valuesOf((await page).body.records)).toEqual(['late'])
    expect(valuesOf((await jobs).body.jobs)).toEqual(['late'])
    await events.until(['late'])
    expect(await getPage(cluster, '/topics/orders/records?from=latest&wait=150ms')).toMatchObject({ status: 200, body: { records: [] } })
  })

  it('readers of a whole topic read new partitions from their first record; readers of named partitions do not', async () => {
    const cluster = await deploy()
    await cluster.createTopic('orders', { partitions: 2 })
    const path = '/topics/orders/records'
    const [whole, named] = [(await getPage(cluster, path)).body.next, (await getPage(cluster, `${path}?partition=0,1`)).body.next]
    const [open, openNamed] = [await Events.open(cluster, path), await Events.open(cluster, `${path}?partition=1`)]
    await expect.poll(() => open.lastId).toMatch(/^0:0,1:0@/)
    const waiting = getPage(cluster, `${path}?wait=${NEVER}`)
    const worker = receive(cluster, 'orders', { wait: NEVER })
    await untilParked(cluster, 'orders', 3)

    await cluster.admin.admin.growTopic('orders', 4)
    await cluster.untilInSync()
    await cluster.tm.producer({}).send('orders', { partition: 3, value: 'first' })
    expect(valuesOf((await waiting).body.records)).toEqual(['first'])
    expect(valuesOf((await worker).body.jobs)).toEqual(['first'])
    await postJson(cluster, path, { records: onePerPartition(4, 'p') })
    const all = ['first', 'p0', 'p1', 'p2', 'p3']
    await open.until(all)
    await (await Events.open(cluster, path, { 'last-event-id': '0:0,1:0' })).until(all)
    await (await Events.open(cluster, `${path}?partition=all&from=0:0,1:0`)).until(all)
    const read: string[] = []
    for (let next = whole; read.length < all.length;) {
      const { body } = await getPage(cluster, next)
      read.push(...valuesOf(body.records))
      next = body.next
    }
    expect(read.sort()).toEqual(all)

    await openNamed.until(['p1'])
    expect((await getPage(cluster, named)).body.next).toMatch(/from=0:\d,1:\d@/)
    expect((await getPage(cluster, `${path}?from=1:0`)).body).toMatchObject({
      records: [{ value: 'p1' }],
      next: expect.stringContaining(`${path}?partition=1&from=1:1@`),
    })
    const saved = whole.split('from=')[1]
    expect(valuesOf((await getPage(cluster, `${path}?from=${saved}`)).body.records).sort()).toEqual(all)
    expect(valuesOf((await getPage(cluster, `${path}?partition=1,2&from=${saved}`)).body.records).sort()).toEqual(['p1', 'p2'])

    await cluster.admin.admin.deleteTopic('orders')
    await cluster.createTopic('orders', { partitions: 2 })
    expect(await getPage(cluster, whole)).toMatchObject({ status: 404, body: { message: expect.stringContaining('created again') } })
  })

  it('a reader gets an error when its unread records are removed, its topic is deleted, or the topic has too many partitions for a cursor', async () => {
    const cluster = await deploy()
    const { admin } = cluster.admin
    for (const topic of ['trimmed', 'deleted', 'wide']) await cluster.createTopic(topic)
    const { next } = (await getPage(cluster, '/topics/trimmed/records')).body
    await postJson(cluster, '/topics/trimmed/records', { records: [{ value: 'a' }, { value: 'b' }] })
    await admin.deleteRecords('trimmed', 0, 1n)
    expect(await getPage(cluster, next)).toMatchObject({ status: 400, body: { code: 'OFFSET_OUT_OF_RANGE' } })

    const streams = [
      await Events.open(cluster, '/topics/trimmed/records', { 'last-event-id': '0:0' }),
      await Events.open(cluster, '/topics/deleted/records'),
      await Events.open(cluster, '/topics/wide/records'),
    ]
    await admin.deleteTopic('deleted')
    await admin.growTopic('wide', 101)
    await Promise.all(streams.map(({ ended }) => ended))
    expect(streams.map(({ errors }) => errors)).toMatchObject([
      [{ code: 'OFFSET_OUT_OF_RANGE' }],
      [{ code: 'UNKNOWN_TOPIC' }],
      [{ code: 'INVALID_REQUEST', message: expect.stringContaining('the maximum is 100') }],
    ])
  })

  it('a stream is never refused with a non-retriable status while its node restarts, and resumes without a gap', async () => {
    const cluster = await deploy({ failover: true })
    await cluster.createTopic('orders', { partitions: 20 })
    const before = await Events.open(cluster, '/topics/orders/records')
    await cluster.tm.producer().send('orders', { partition: 7, value: 'before' })
    await before.until(['before'])

    const statuses = new Set<number>()
    const restart = cluster.entry.stop().then(() => cluster.start(cluster.entry))
    const state = { isOver: false }
    void restart.finally(() => Object.assign(state, { isOver: true }))
    while (!state.isOver) {
      const attempt = await Events.open(cluster, '/topics/orders/records', { 'last-event-id': before.lastId }).catch(() => undefined)
      if (attempt !== undefined) statuses.add(attempt.status)
      await attempt?.close()
    }
    await Promise.all([restart, before.ended])
    expect([...statuses].filter((status) => status !== 200)).toEqual([])
    expect(before.errors).toEqual([])

    await cluster.tm.producer().send('orders', { partition: 7, value: 'after' })
    await (await Events.open(cluster, '/topics/orders/records', { 'last-event-id': before.lastId })).until(['after'])
    expect((await Events.open(cluster, '/topics/missing/records')).status).toBe(404)
  })
})

it('a worker that waits on local and remote partitions gets a job from any of them, even after a forwarded long poll has ended', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  await cluster.admin.admin.createTopic('jobs', { partitions: 3 })
  const { partitions } = await cluster.admin.admin.describeTopic('jobs')
  const partition = partitions.findIndex(({ leader }) => leader !== cluster.entry.nodeId)
  const waiting = receive(cluster, 'jobs', { wait: NEVER })
  // The delay is longer than one long poll from the entry node to the leader, so the entry node has to poll again.
  await cluster.tm.producer().send('jobs', { partition, value: 'job', delay: '3s' })
  expect((await waiting).body.jobs).toMatchObject([{ value: 'job', attempt: 1 }])
})
