import { beforeAll, describe, expect, it, vi } from 'vitest'
import { RouteAdmin } from '../../../client/admin/route-admin.ts'
import { ScheduleAdmin } from '../../../client/admin/schedule-admin.ts'
import { PushAdmin } from '../../../client/admin/webhook-admin.ts'
import { type Configuration, json, topic } from '../../../client/index.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { everyKind, failureOf, problemsOf, secretOf, SETTINGS, URL } from './support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: SETTINGS })
    return () => cluster.close()
  })

  it('diff changes nothing, apply creates every kind, and equivalent values are no change', async () => {
    const { admin } = cluster.tm
    const all = everyKind('a')
    const before = await admin.export()
    const { changes } = await admin.diff(all)
    expect(changes.map(({ kind }) => kind).join()).toBe('topic,topic,topic,quota,webhook,route,schedule,acl,acl')
    expect(await admin.export()).toEqual(before)
    expect(await admin.apply(all)).toEqual(changes.map((change) => ({ ...change, status: 'applied' })))
    expect(await admin.apply(all)).toEqual([])
    expect(JSON.stringify([changes, await admin.export()])).not.toMatch(/hunter2|whsec_/)
    const equivalent: Configuration = {
      topics: {
        'a-in': { 'retention.ms': 604_800_000, partitioner: 'murmur2' },
        'a-out': { configs: { 'cleanup.policy': 'delete, compact' } },
      },
      acls: [{ user: 'User:a', operation: 'read', topic: 'a*', host: '*', denied: false }],
      quotas: [{ user: 'a', produce: 1_048_576, consume: null }],
      schedules: { a: { cron: '0  3 29 2 *', to: 'a-in', value: '{"of":"sales"}' } },
      webhooks: { 'a-hook': { topic: 'a-quiet', url: URL, timeout: 15_000, attempts: null, paused: false } },
      routes: { 'a-route': { from: 'a-in', to: 'a-out', filter: ['key=b', 'key=a'] } },
    }
    expect((await admin.diff(equivalent)).changes).toEqual([])
  })

  it('a webhook, route or schedule with `paused: true` is paused from its creation on', async () => {
    const { admin } = cluster.tm
    using _lostRoutePause = vi.spyOn(RouteAdmin.prototype, 'pause').mockResolvedValue()
    using _lostSchedulePause = vi.spyOn(ScheduleAdmin.prototype, 'pause').mockResolvedValue()
    using _lostWebhookPause = vi.spyOn(PushAdmin.prototype, 'pause').mockResolvedValue()
    await admin.apply({
      topics: { 'held-in': {}, 'held-out': {} },
      webhooks: { 'held-hook': { topic: 'held-in', url: URL, paused: true } },
      routes: { 'held-route': { from: 'held-in', to: 'held-out', paused: true } },
      schedules: { 'held-run': { cron: '* * * * *', to: 'held-in', value: 'run', paused: true } },
    })
    expect(await admin.schedules.list()).toContainEqual(expect.objectContaining({ name: 'held-run', paused: true }))
    expect([await admin.push.describe('held-hook'), await admin.routes.describe('held-route')]).toMatchObject([
      { paused: true },
      { state: 'paused' },
    ])
  })

  it('updates in place, keeps what is omitted, resets with null, and warns about lost records and moved keys', async () => {
    const { admin } = cluster.tm
    await admin.apply(everyKind('b'))
    await admin.schedules.runNow('b')
    await admin.schedules.pause('b')
    const update: Configuration = {
      topics: { 'b-in': { partitions: 3, retention: '1d' }, 'b-out': { 'cleanup.policy': null } },
      quotas: [{ user: 'b', consume: '2MiB' }],
      schedules: { b: { cron: '0 4 29 2 *', to: 'b-in', value: 'new' } },
      webhooks: { 'b-hook': { topic: 'b-quiet', url: `${URL}2`, secret: secretOf(2), headers: { 'x-new': 'v' }, paused: true } },
      routes: { 'b-route': { from: 'b-in', to: 'b-out', filter: null, paused: true } },
    }
    const warnings = (await admin.apply(update)).flatMap((change) => change.warnings).join('\n')
    expect(warnings).toMatch(/can delete records older than 1d\nmaps keys to other partitions.*\nrotates the signing secret/)
    expect(await admin.apply(update)).toEqual([])
    expect((await admin.describeTopic('b-out')).configs).not.toHaveProperty(['cleanup.policy'])
    expect(await admin.quotas.list()).toContainEqual({ user: 'b', produceBytes: 2 ** 20, consumeBytes: 2 ** 21 })
    const kept = { zone: 'Europe/Berlin', rawKey: Buffer.from('k'), paused: true, last: expect.any(Number) }
    expect((await admin.schedules.list()).find(({ name }) => name === 'b')).toMatchObject({
      ...kept,
      cron: '0 4 29 2 *',
      raw: Buffer.from('new'),
    })
    expect(await admin.push.describe('b-hook')).toMatchObject({ url: `${URL}2`, headers: ['authorization', 'x-new'], paused: true })
    expect(await admin.routes.describe('b-route')).toMatchObject({ filter: [], state: 'paused' })
    const headers = { Authorization: 'other', 'x-new': null }
    await admin.apply({ webhooks: { 'b-hook': { topic: 'b-quiet', url: URL, headers } } })
    expect((await admin.push.describe('b-hook')).headers).toEqual(['Authorization'])
    const rotated = await admin.diff({ webhooks: { 'b-hook': { topic: 'b-quiet', url: URL, headers: { Authorization: 'third' } } } })
    expect(rotated.changes[0]?.fields).toEqual([{ field: 'headers.Authorization', to: '(hidden)' }])
  })

  it('changes nothing if confirm returns false, and applies the plan if it returns true', async () => {
    const { admin } = cluster.tm
    const wanted: Configuration = { topics: ['confirmed'] }
    for (const confirm of [() => false, async () => false])
      await expect(admin.apply(wanted, { confirm })).rejects.toMatchObject({ code: 'CANCELLED', outcome: 'failed' })
    expect(await admin.apply(wanted, { confirm: () => true })).toMatchObject([{ name: 'confirmed', status: 'applied' }])
  })

  it('refuses ACLs and quotas that would not match as they seem to, before any change', async () => {
    const { admin } = cluster.tm
    const deny = { user: '*', operation: 'read', topic: 'secret', denied: true } as const
    const refusals: [Configuration, string][] = [
      [{ quotas: [{ user: 'User:bob', produce: '1MiB' }] }, 'starts with User:'],
      [{ quotas: [{ user: 'team-*', produce: '1MiB/s' }] }, 'prefix'],
      [{ acls: [{ ...deny, user: 'team-*' }] }, 'prefix'],
      [{ acls: [deny, { ...deny, host: 'localhost' }] }, 'must be an IP address'],
    ]
    for (const [configuration, problem] of refusals)
      await expect(admin.apply({ topics: ['unapplied'], ...configuration })).rejects.toThrow(problem)
    expect((await admin.listTopics()).map(({ name }) => name)).not.toContain('unapplied')
    const { changes } = await admin.diff({ quotas: [{ clientId: 'team-*', produce: '1MiB' }], acls: [{ ...deny, host: '10.0.0.0/8' }] })
    expect(changes.map(({ warnings }) => warnings.join())).toEqual([expect.stringContaining('not a wildcard'), ''])
  })

  it('an updated schedule runs at its new time, with its new record', async () => {
    const timed = (cron: string, value: string): Configuration => ({
      topics: ['retimed'],
      schedules: { retimed: { cron, to: 'retimed', value } },
    })
    await cluster.tm.admin.apply(timed('0 0 29 2 *', 'old'))
    await cluster.tm.admin.apply(timed('* * * * * *', 'new'))
    for await (const { value } of cluster.tm.consumer('retimed', { start: 'earliest' })) {
      expect(String(value)).toBe('new')
      break
    }
    await cluster.tm.admin.schedules.delete('retimed')
  })

  it('reports all problems and impossible changes together, and changes nothing', async () => {
    const { admin } = cluster.tm
    await admin.apply(everyKind('c'))
    const before = await admin.export()
    const problems = await problemsOf(
      admin.apply({
        topics: { 'c-valid': {}, 'c-in': { partitions: 1, replicas: 5, partitioner: 'murmur3' }, 'c-wide': { replicas: 9 } },
        schedules: {
          c1: { cron: '61 * * * *', to: 'c-valid', value: '' },
          c2: { cron: '@daily', zone: 'Mars/Base', to: 'c-valid', value: '', partition: 9 },
          c3: { cron: '0 0 30 2 *', to: 'c-out', value: '' },
        },
        webhooks: {
          'c-hook': { topic: 'c-in', url: URL },
          'c-private': { topic: 'c-vaild', url: 'http://127.0.0.2:1/' },
        },
        routes: { 'c-route': { from: 'c-valid', to: 'c-out' }, 'c-back': { from: 'c-out', to: 'c-in' } },
      }),
    )
    expect(problems.sort()).toEqual(
      [
        /^routes.c-back.to: .*loop/,
        /^routes.c-route.from: .*cannot be changed/,
        /^schedules.c1.cron: invalid cron/,
        /^schedules.c2.partition: /,
        /^schedules.c2.zone: unknown time zone/,
        /^schedules.c3.cron: .*no future run/,
        /^schedules.c3.key: .*compacted/,
        /^topics.c-in.partitioner: .*cannot be changed/,
        /^topics.c-in.partitions: .*can only grow/,
        /^topics.c-in.replicas: .*reassign/,
        /^topics.c-wide.replicas: 9 replicas need/,
        /^webhooks.c-hook.topic: .*cannot be changed/,
        /^webhooks.c-private.topic: .*did you mean c-valid/,
        /^webhooks.c-private.url: .*push.allow/,
      ].map((pattern) => expect.stringMatching(pattern)),
    )
    const moved = { webhooks: { 'c-hook': { topic: 'c-quiet', url: 'http://127.0.0.1:2/' } } }
    expect(await problemsOf(admin.apply(moved))).toEqual([expect.stringContaining('discards the headers authorization')])
    expect(await admin.export()).toEqual(before)
  })

  it('accepts typed topics, and encodes a schedule with their codecs', async () => {
    const { admin } = cluster.tm
    const Typed = topic('typed', { key: 'string', value: json() })
    await admin.apply({
      topics: [Typed, { ...topic('typed-2'), partitions: 2 }],
      schedules: { typed: { cron: '@yearly', to: Typed, value: 'x' } },
    })
    expect((await admin.describeTopic('typed-2')).partitions).toHaveLength(2)
    expect((await admin.schedules.list()).find(({ name }) => name === 'typed')?.raw?.toString()).toBe('"x"')
  })

  it('two concurrent runs of one configuration both succeed', async () => {
    const all = everyKind('d')
    const race = async (configuration: Configuration): Promise<void> => {
      const planned = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
      const runs = planned.map(async ({ resolve }) => {
        const confirm = async (): Promise<void> => {
          resolve()
          await Promise.all(planned.map(({ promise }) => promise))
        }
        await (await cluster.connect()).admin.apply(configuration, { confirm })
      })
      await Promise.all(runs)
      expect((await cluster.tm.admin.diff(configuration)).changes).toEqual([])
    }
    await race(all)
    await race({ topics: { 'd-in': { partitions: 4, retention: '9d' } } })
  })

  it('fails if a concurrent request creates the topic with other settings, and finishes in the next run', async () => {
    const { admin } = cluster.tm
    const wanted = { topics: { raced: { partitions: 2 } }, quotas: [{ user: 'raced', produce: 1000 }] }
    const { changes } = await failureOf(
      admin.apply(wanted, {
        confirm: async () => {
          await admin.createTopic('raced', { partitions: 1 })
        },
      }),
    )
    expect(changes.map(({ status }) => status)).toEqual(['failed', 'skipped'])
    expect(await admin.apply(wanted)).toHaveLength(2)
  })

  if (!isSecured) return

  const DEPLOYER = [
    { operation: 'all', topic: '*' },
    { operation: 'all', group: '*' },
    { operation: 'all', cluster: true },
  ] as const
  const adminOf = async (...user: Parameters<Deployment['createUser']>) =>
    (await cluster.connect({ auth: { token: (await cluster.createUser(...user)).token } })).admin

  it('a principal that may only describe can diff, but its apply is refused before any change', async () => {
    const admin = await adminOf('viewer', [
      { operation: 'describe', topic: '*' },
      { operation: 'create', topic: 'e-1' },
      { operation: 'describe', cluster: true },
    ])
    const wanted = { topics: { 'e-1': {}, 'e-2': {} } }
    expect(await admin.diff(wanted)).toMatchObject({ changes: { length: 2 }, unauthorized: [{ path: ['topics', 'e-2'] }] })
    expect(await problemsOf(admin.apply(wanted))).toEqual([expect.stringContaining('may not create topic "e-2"')])
    const withAcl = { topics: ['e-1'], acls: [{ user: 'e', operation: 'read', topic: 'e-1' }] } as const
    expect(await problemsOf(admin.apply(withAcl))).toEqual([expect.stringMatching(/^acls: .*may not alter the cluster/)])
    expect((await admin.diff(wanted)).changes).toHaveLength(2)
  })

  it('reports what was done when a permission is revoked halfway, and finishes after it is granted again', async () => {
    const admin = await adminOf('revoked', DEPLOYER)
    const { rules } = cluster.admin.admin
    const rule = { user: 'revoked', operation: 'all', group: '*' } as const
    const confirm = async (): Promise<void> => {
      await rules.remove([rule])
      await cluster.untilInSync()
    }
    const { code, changes } = await failureOf(admin.apply(everyKind('f'), { confirm }))
    expect(code).toBe('GROUP_AUTHORIZATION_FAILED')
    expect(changes.map(({ status }) => status).join()).toBe('applied,applied,applied,applied,failed,skipped,skipped,skipped,skipped')
    await rules.add([rule])
    await cluster.untilInSync()
    expect(await admin.apply(everyKind('f'))).toHaveLength(5)
  })

  it('makes all changes even if they deny the caller everything, with more ACLs than one request takes', async () => {
    const admin = await adminOf('leaving', DEPLOYER)
    const others = Array.from({ length: 900 }, (_, at) => ({ user: `u${at}`, operation: 'read', topic: 'g-in' }) as const)
    const wanted = { ...everyKind('g'), acls: [...DEPLOYER.map((rule) => ({ ...rule, user: 'leaving', denied: true })), ...others] }
    await admin.apply(wanted)
    expect((await cluster.tm.admin.diff(wanted)).changes).toEqual([])
  })

  it('does not let a principal redirect a schedule of a topic that it may not write', async () => {
    await cluster.tm.admin.apply({ topics: ['h-1', 'h-2'], schedules: { h: { cron: '@yearly', to: 'h-1', value: '' } } })
    const admin = await adminOf('redirecting', [
      { operation: 'read', topic: 'h-1' },
      { operation: 'write', topic: 'h-2' },
    ])
    const { code } = await failureOf(admin.apply({ schedules: { h: { cron: '@yearly', to: 'h-2', value: '' } } }))
    expect(code).toBe('TOPIC_AUTHORIZATION_FAILED')
  })

  it.for([
    ['a denied topic', { operation: 'describe', topic: 'i-*', denied: true }, /any topics/],
    ['a denied group', { operation: 'all', group: 'i-hook', denied: true }, /any webhooks/],
    ['a hidden record', { operation: 'read', topic: 'i-in', denied: true }, /schedule i/],
    ['hidden settings', { operation: 'describe-configs', topic: 'i-in', denied: true }, /topic i-in/],
    ['hidden quotas', { operation: 'describe-configs', cluster: true, denied: true }, /all quotas/],
  ] as const)('export does not silently omit %s', async ([name, denial, omission]) => {
    await cluster.tm.admin.apply(everyKind('i'))
    const admin = await adminOf(name.replaceAll(' ', '-'), [...DEPLOYER, denial])
    await expect(admin.export()).rejects.toThrow(omission)
    expect((await admin.export({ partial: true })).omitted).toContainEqual(expect.stringMatching(omission))
  })
})

it('apply and export survive the loss of the controller, which also leads schedules', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true, settings: SETTINGS })
  const { admin } = cluster.tm
  const names = Array.from({ length: 12 }, (_, at) => `s${at}`)
  const schedules = Object.fromEntries(names.map((name) => [name, { cron: '@yearly', to: 'timed', value: name }]))
  await admin.apply({ topics: ['timed'], schedules })
  const { controllerId } = await admin.describeCluster()
  const wanted = {
    ...everyKind('j'),
    schedules: Object.fromEntries(names.map((name) => [name, { cron: '@yearly', to: 'timed', value: 'new' }])),
  }
  let stopped: Promise<void> | undefined
  const confirm = (): void => {
    stopped = cluster.nodes.find(({ nodeId }) => nodeId === controllerId)?.discard()
  }
  await admin.apply(wanted, { confirm })
  await stopped
  expect(Object.keys((await admin.export()).configuration.schedules ?? {})).toHaveLength(names.length)
  expect((await admin.diff(wanted)).changes).toEqual([])
})
