/** A schedule writes with its owner's permissions, and reveals nothing about a topic to a user without permissions on it. */
import { describe, expect, it } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import type { Log } from '../../../runtime/runtime.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { arrivals } from './schedule-support.ts'

const EVERY_SECOND = { cron: '* * * * * *', to: 'payouts' }
const WRITE = { operation: 'write', topic: 'payouts' } as const

function watch({ admin }: Deployment, name: string) {
  const current = async () => {
    const schedule = (await admin.admin.schedules.list()).find((one) => one.name === name)
    if (schedule === undefined) throw new Error(`no schedule ${name}`)
    return schedule
  }
  const poll = <Value>(read: () => Promise<Value>) => expect.poll(read, { interval: 50 })
  return {
    current,
    async runs(): Promise<void> {
      const { last = 0 } = await current()
      await poll(async () => (await current()).last).toBeGreaterThan(last)
    },
    /** Waits until the schedule is blocked for `reason` and has missed two runs. Resolves with the time of the first. */
    async waits(reason: string): Promise<number> {
      await poll(async () => (await current()).blocked).toContain(reason)
      await poll(async () => Date.now() - ((await current()).next ?? Number.NaN)).toBeGreaterThan(1200)
      const { last = 0, next = 0 } = await current()
      expect(last).toBeLessThan(next)
      return next
    },
  }
}

/** The scheduled times of the records that a schedule has written. */
async function runTimes(tm: Tidemark, name: string, untilMs: number): Promise<number[]> {
  const times: number[] = []
  for await (const { headers } of tm.consumer('payouts', { start: 'earliest' })) {
    if (String(headers.get('tidemark-schedule')) === name) times.push(Number(headers.get('tidemark-delayed-timestamp')))
    if ((times.at(-1) ?? 0) > untilMs) break
  }
  return times
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  it('the creator owns a schedule until it is adopted', async () => {
    const cluster = await deploy()
    await cluster.createTopic('payouts', { partitions: 1 })
    const [creator, adopter] = isSecured ? ['User:app', 'User:admin'] : ['User:ANONYMOUS', 'User:ANONYMOUS']
    const options = { cron: '@yearly', to: 'payouts', value: 'pay' }
    expect(await cluster.tm.admin.schedules.create('s', options)).toMatchObject({ owner: creator, blocked: undefined, recordHidden: false })
    expect(await cluster.admin.admin.schedules.create('s', options)).toMatchObject({ owner: creator })
    await cluster.admin.admin.schedules.pause('s')
    await cluster.admin.admin.schedules.resume('s')
    expect(await cluster.tm.admin.schedules.list()).toMatchObject([{ owner: creator }])
    await cluster.admin.admin.schedules.adopt('s')
    expect(await cluster.tm.admin.schedules.list()).toMatchObject([{ owner: adopter, raw: Buffer.from('pay') }])
  })

  it('a schedule catches up once its topic exists again, unless it was paused', async () => {
    const cluster = await deploy()
    const { schedules } = cluster.tm.admin
    await cluster.createTopic('payouts', { partitions: 1 })
    for (const name of ['paused', 'tick']) await schedules.create(name, { ...EVERY_SECOND, value: name })
    await cluster.admin.admin.deleteTopic('payouts')
    const missedMs = await watch(cluster, 'tick').waits('topic payouts does not exist')
    await schedules.pause('paused')
    await schedules.resume('paused')
    await cluster.createTopic('payouts', { partitions: 1 })
    expect(await runTimes(cluster.admin, 'tick', missedMs)).toEqual([missedMs, expect.toSatisfy((ms) => ms > missedMs + 1000)])
    expect((await runTimes(cluster.admin, 'paused', 0))[0]).toBeGreaterThan(missedMs + 1000)
  })
})

it('a schedule waits while its owner lacks the permission, and until it is adopted once the owner is deleted', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  const { admin } = cluster.admin
  await cluster.createTopic('payouts', { partitions: 1 })
  await cluster.createTopic('later', { partitions: 1 })
  const { token } = await cluster.createUser('ann', [WRITE, { operation: 'write', topic: 'later' }])
  const ann = await cluster.connect({ auth: { token } })
  await ann.admin.schedules.create('tick', { ...EVERY_SECOND, value: 'pay' })
  const tick = watch(cluster, 'tick')
  await tick.runs()

  await admin.rules.remove([{ user: 'ann', resource: { topic: 'payouts' } }])
  const missedMs = await tick.waits('its owner User:ann may not write to topic payouts')
  await admin.rules.add([{ ...WRITE, user: 'ann' }])
  await tick.runs()
  const times = await runTimes(cluster.admin, 'tick', missedMs)
  expect(times.filter((ms) => ms >= missedMs && ms <= missedMs + 1000)).toEqual([missedMs])

  await admin.rules.add([{ ...WRITE, user: '*' }])
  await ann.producer().send('later', { value: 'accepted', delay: '1s' })
  await admin.users.delete('ann')
  await tick.waits('its owner User:ann was deleted')
  expect((await arrivals(cluster.admin, 'later', 1)).map(({ value }) => String(value))).toEqual(['accepted'])
  const { last = 0 } = await tick.current()
  await admin.schedules.runNow('tick')
  expect((await tick.current()).last).toBeGreaterThan(last)

  await cluster.tm.admin.schedules.adopt('tick')
  await tick.runs()
  expect(await tick.current()).toMatchObject({ owner: 'User:app', blocked: undefined })
})

it('a schedule depends on the credential it was last created with, also after a failover and a restart', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  const { users } = cluster.admin.admin
  await cluster.createTopic('payouts', { partitions: 1 })
  await users.setPassword('ann', 'the first password')
  const expiring = await users.createToken('ann', 'expiring', { expires: Date.now() + 600_000 })
  const { token } = await cluster.createUser('ann', [WRITE])
  const create = async (name: string, auth: { token: string } | { user: string; password: string }) =>
    (await cluster.connect({ auth })).admin.schedules.create(name, { ...EVERY_SECOND, value: name })
  await create('by-token', { token })
  await create('by-password', { user: 'ann', password: 'the first password' })
  await create('rotated', { token })
  await create('rotated', { token: expiring })

  const events: string[] = []
  const record: Log['warn'] = (event, fields) => void events.push(`${event} ${JSON.stringify(fields)}`)
  for (const node of cluster.nodes) {
    await node.stop()
    node.log = { debug: () => {}, info: record, warn: record, error: record }
    await cluster.start(node)
    await watch(cluster, 'by-token').runs()
  }

  await users.deleteToken('ann', 'test')
  await watch(cluster, 'by-token').waits('the password or token it was set up with was revoked')
  await watch(cluster, 'by-password').runs()
  await users.setPassword('ann', 'the second password')
  await watch(cluster, 'by-password').waits('was revoked')
  expect(events).toContainEqual(expect.stringMatching(/^schedule\.blocked .*"by-token".*"User:ann"/))

  for (const node of cluster.nodes) node.aheadMs = 700_000
  await expect.poll(async () => (await watch(cluster, 'rotated').current()).last).toBeGreaterThan(Date.now() + 600_000)
  await watch(cluster, 'rotated').runs()
})

it('listings, responses and errors reveal the record only with `read`, and the topic only with `describe`', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  await cluster.createTopic('payroll', { partitions: 1 })
  const record = { key: 'k-salary', value: 'v-salary', headers: { 'h-salary': 'salary' } }
  await cluster.tm.admin.schedules.create('monthly', { cron: '@yearly', to: 'payroll', ...record })
  const [reader, writer, outsider, nobody] = await Promise.all([
    cluster.createUser('reader', [{ operation: 'read', topic: 'payroll' }]),
    cluster.createUser('writer', [{ operation: 'write', topic: 'payroll' }]),
    cluster.createUser('outsider', [{ operation: 'all', topic: 'other' }]),
    cluster.createUser('nobody'),
  ])
  const call = async ({ headers }: typeof reader, method: string, request: object): Promise<Record<string, unknown>> => {
    const init = { method: 'POST', headers: { ...headers, 'content-type': 'application/json' }, body: JSON.stringify(request) }
    const { details: _, ...body } = (await (await cluster.fetch(`/tidemark.v1.Schedules/${method}`, init)).json()) as Record<
      string,
      unknown
    >
    return body
  }
  const change = (user: typeof reader, action: string, name = 'monthly') =>
    call(user, 'ChangeSchedule', { name, action: `SCHEDULE_ACTION_${action}`, changeId: 1 })
  const actions = ['PAUSE', 'RESUME', 'RUN_NOW', 'ADOPT']

  expect(await call(reader, 'ListSchedules', {})).toMatchObject({ schedules: [{ record: { value: btoa('v-salary') } }] })
  const responses = [await call(writer, 'ListSchedules', {})]
  for (const action of actions) responses.push(await change(writer, action))
  for (const response of responses) {
    expect(JSON.stringify(response)).toContain('"recordHidden":true')
    expect(JSON.stringify(response)).not.toContain('"record":{')
  }
  const { admin } = await cluster.connect({ auth: { token: writer.token } })
  expect(await admin.schedules.list()).toMatchObject([{ topic: 'payroll', recordHidden: true, raw: null, rawKey: null }])

  expect(await change(reader, 'DELETE')).toMatchObject({ message: expect.stringContaining('may not write topic "payroll"') })
  for (const user of [outsider, nobody]) {
    expect(await call(user, 'ListSchedules', {})).toEqual({ schedules: [] })
    for (const action of [...actions, 'DELETE'])
      expect(await change(user, action)).toEqual({
        code: 'permission_denied',
        message: `TOPIC_AUTHORIZATION_FAILED: User:${user.name} may not write the topic of schedule "monthly"`,
      })
    const answers = (topic: string) =>
      Promise.all([
        call(user, 'PreviewSchedule', { topic, cron: '@daily' }),
        call(user, 'CreateSchedule', { schedule: { name: 'monthly', topic, cron: '@daily' } }),
      ]).then((both) => JSON.stringify(both).replaceAll(topic, 'T'))
    expect(await answers('payroll')).toBe(await answers('missing'))
  }
  expect(await change(nobody, 'PAUSE', 'missing')).toMatchObject({
    message: expect.stringContaining('may not write the topic of schedule'),
  })
  expect(await change(outsider, 'PAUSE', 'missing')).toMatchObject({ message: expect.stringContaining('UNKNOWN_SCHEDULE') })
})
