/** Late settlement, plain expiry, the complete purge and job retention, with workers that use HTTP. */
import { beforeAll, describe, expect, it } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { UNLIMITED_ATTEMPTS } from '../../../broker/queues/state/attempts.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

const SETTINGS = { retentionCheckMs: 100, queues: { ...defaultNodeConfig().queues, statePartitions: 2 } }
const POLL = { interval: 20, timeout: 30_000 }
const RULES = { 'jobs.late.settlement': 'true', 'jobs.lease.expiry': 'count' }
const HOUR_MS = 3_600_000

type Job = { readonly receipt: string; readonly offset: number; readonly attempt: number }

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: SETTINGS })
    return () => cluster.close()
  })

  async function create(topic: string, count: number, configs: Record<string, string> = RULES) {
    const name = { topic, group: 'g' }
    await cluster.createTopic(topic, { partitions: 1, configs })
    await cluster.untilInSync()
    const producer = cluster.tm.producer()
    for (let sent = 0; sent < count; sent++) await producer.send(topic, { value: 'x' })
    const post = (action: string, body: object): Promise<Response> =>
      cluster.fetch(`/queues/${topic}/${action}`, {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify(body),
      })
    const stats = async () => (await cluster.tm.admin.queues.describe(name))[0]
    return {
      name,
      producer,
      stats,
      until: (expected: object) => expect.poll(stats, POLL).toMatchObject(expected),
      receive: async (body: object = {}) =>
        ((await (await post('receive', { group: 'g', lease: '12h', ...body })).json()) as { jobs: Job[] }).jobs,
      settles: async (action: string, job: Job | undefined, body: object = {}) =>
        (await post(action, { receipt: job?.receipt, ...body })).ok,
    }
  }

  it('accepts the newest receipt after its lease has ended, and wakes long polls', async () => {
    const { receive, settles, until } = await create('late', 1)
    const [first] = await receive({ lease: '1ms' })
    await until({ ready: 1 })
    expect(await settles('extend', first, { lease: '12h' })).toBe(true)
    expect(await receive()).toEqual([])
    const [[second]] = await Promise.all([receive({ wait: '30s' }), settles('extend', first, { lease: '100ms' })])
    const [[third]] = await Promise.all([receive({ wait: '30s' }), settles('retry', second, { after: 0 })])
    expect(await settles('retry', third, { after: 0 })).toBe(true)
    expect([await settles('ack', second), await settles('ack', third)]).toEqual([false, true])
    await until({ ready: 0, completed: 1 })
  })

  it('keeps delivering whole batches with unlimited attempts', async () => {
    const { receive } = await create('plain', 3, { 'jobs.lease.expiry': 'count' })
    for (let attempt = 1; attempt < 8; attempt++)
      expect(await receive({ max: 3, lease: '1ms', wait: '30s', attempts: UNLIMITED_ATTEMPTS })).toMatchObject(Array(3).fill({ attempt }))
  })

  it('dead-letters a job without attempts at the next receive, which gets the following job', async () => {
    const { receive, settles, until } = await create('once', 3)
    const [first] = await receive({ max: 2, lease: '1ms', attempts: 1 })
    await until({ ready: 3 })
    expect(await settles('ack', first)).toBe(true)
    expect(await receive({ attempts: 1 })).toMatchObject([{ offset: 2 }])
    await until({ completed: 1, deadLettered: 1 })
  })

  it('purges leased jobs and delayed records, but keeps those of a topic with another queue', async () => {
    const { name, producer, receive, settles, stats } = await create('purged', 2)
    const { queues } = cluster.tm.admin
    expect(await queues.purgeCompletely(name)).toEqual({ purged: 2, delayedCancelled: 0, delayedKept: 0 })
    await producer.send('purged', [{ value: 'a' }, { value: 'b' }, { value: 'c' }])
    await producer.send('purged', { value: 'later', delay: '1h' })
    const [job] = await receive()
    if (isSecured) {
      const { token } = await cluster.createUser('purger', [
        { operation: 'delete', group: 'g' },
        { operation: 'read', topic: 'purged' },
      ])
      const { admin } = await cluster.connect({ auth: { token } })
      await expect(admin.queues.purgeCompletely(name)).rejects.toThrow(/delete/)
    }
    expect(await queues.purgeCompletely(name)).toEqual({ purged: 3, delayedCancelled: 1, delayedKept: 0 })
    expect(await settles('ack', job)).toBe(false)
    expect(await stats()).toMatchObject({ ready: 0, leased: 0, purged: 5 })
    await producer.send('purged', { value: 'd' })
    expect(await receive()).toMatchObject([{ offset: 5 }])
    await queues.reset({ ...name, group: 'other' }, 'latest')
    await producer.send('purged', { value: 'later', delay: '1h' })
    expect(await queues.purgeCompletely(name)).toEqual({ purged: 1, delayedCancelled: 0, delayedKept: 1 })
  })

  it('keeps delayed records while the topic has a consumer group, even one that the caller cannot see', async () => {
    const { name, producer } = await create('shared', 1)
    await producer.send('shared', { value: 'later', delay: '1h' })
    const acls = [
      { operation: 'delete', group: 'g' },
      { operation: 'read', topic: 'shared' },
      { operation: 'delete', topic: 'shared' },
    ] as const
    const { admin } = isSecured
      ? await cluster.connect({ auth: { token: (await cluster.createUser('owner', [...acls])).token } })
      : cluster.tm
    const kept = { delayedCancelled: 0, delayedKept: 1 }
    // The groups have different coordinators, and one has the name of the queue.
    for (const group of ['g', 'h', 'i']) {
      const member = cluster.tm.consumer('shared', { group, start: 'earliest' })
      const received = Promise.withResolvers<void>()
      const running = member.run(() => received.resolve())
      await received.promise
      expect(await admin.queues.purgeCompletely(name)).toMatchObject(kept)
      await Promise.all([member.close(), running])
      expect(await admin.queues.purgeCompletely(name)).toMatchObject(kept)
      await cluster.tm.admin.groups.delete(group)
    }
    expect(await admin.queues.purgeCompletely(name)).toMatchObject({ delayedCancelled: 1, delayedKept: 0 })
  })

  it("does not let a redriven dead letter supersede a newer job with ordering: 'latest'", async () => {
    const { name, producer, receive, settles, until } = await create('redriven', 0)
    await producer.send('redriven', [
      { key: 'a', value: 'old' },
      { key: 'b', value: 'only' },
    ])
    const latest = { ordering: 'latest', max: 10 }
    // The groups have different coordinators, and only `g` redrives.
    const groups = ['g', 'h', 'i', 'j']
    for (const job of await receive(latest)) await settles('reject', job)
    await until({ deadLettered: 2 })
    await producer.send('redriven', { key: 'a', value: 'new' })
    expect(await cluster.tm.admin.queues.deadLetters.redrive(name, { allGroups: true })).toMatchObject({ count: 2 })
    for (const group of groups) expect(await receive({ ...latest, group })).toMatchObject([{ offset: 2 }, { offset: 4 }])
    await until({ superseded: 1, ready: 0 })
  })

  it('drops existing jobs that exceed a new jobs.retention.ms, but no younger job', async () => {
    const { name, producer, receive, settles, until } = await create('aged', 0, {})
    await producer.send(
      'aged',
      [5, 5, 5, 2, 5, 0].map((hours) => ({ value: 'x', timestamp: Date.now() - hours * HOUR_MS })),
    )
    const [running, failed] = await receive({ max: 2 })
    await settles('retry', failed, { after: '1h' })
    await cluster.tm.admin.alterConfigs(name.topic, { set: { 'jobs.retention.ms': '3h' } })
    await until({
      expired: 2,
      leased: 1,
      ready: 3,
      warnings: [{ code: 'QUEUE_JOBS_EXPIRED', message: expect.stringContaining('jobs.retention.ms') }],
    })
    expect(await settles('ack', running)).toBe(true)
    await cluster.tm.admin.alterConfigs(name.topic, { set: { 'jobs.retention.ms': '1h' } })
    await until({ expired: 4, ready: 1 })
    expect(await receive({ wait: '30s' })).toMatchObject([{ offset: 5 }])
  })
})
