/** What a cluster has in addition to a configuration, and its removal. */
import { beforeAll, describe, expect, it } from 'vitest'
import type { Configuration, ConfigurationPlan } from '../../../client/index.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { problemsOf, SETTINGS, URL } from './support.ts'

const CONFIRMED = { prune: true, confirm: () => true }

function extrasOf({ extras }: ConfigurationPlan): string[] {
  return extras.map(({ kind, name, field, kept }) => [kind, name, field, kept && '(kept)'].filter(Boolean).join(' '))
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: SETTINGS })
    return () => cluster.close()
  })

  it('lists the extras of every kind, and prunes them without touching other resources', async () => {
    const { admin } = cluster.tm
    const [schedule, webhook, route] = [
      { cron: '0 3 29 2 *', to: 'a', value: 'v' },
      { topic: 'a', url: URL },
      { from: 'a', to: 'b' },
    ]
    const others = {
      topics: { other: { retention: '1d' } },
      acls: [{ user: 'other', operation: 'read', topic: 'a' }],
      quotas: [{ user: 'other', produce: 1000 }],
    } as const
    await admin.apply(others)
    await admin.apply({
      topics: { a: { retention: '1h', partitioner: 'murmur3' }, b: {} },
      acls: [{ user: 'u', operation: ['read', 'write'], topic: 'a' }],
      quotas: [
        { user: 'u', produce: 1000, consume: 1000 },
        { user: 'u', clientId: 'c', produce: 1000 },
      ],
      schedules: { s: { ...schedule, zone: 'Asia/Tokyo', key: 'k', partition: 0, headers: { old: 'hunter2', kept: '1' }, paused: true } },
      webhooks: { w: { ...webhook, filter: 'key=a', headers: { old: 'hunter2' }, attempts: 3, timeout: '1m', paused: true } },
      routes: { r: { ...route, filter: 'key=a', paused: true } },
    })
    const reduced: Configuration = {
      topics: ['a', 'b'],
      acls: [{ user: 'u', operation: 'read', topic: 'a' }],
      quotas: [{ user: 'u', produce: 1000 }],
      schedules: { s: { ...schedule, headers: { kept: '1' } } },
      webhooks: { w: webhook },
      routes: { r: route },
    }
    const plan = await admin.diff(reduced)
    const pauses = ['webhook w paused (kept)', 'route r paused (kept)', 'schedule s paused (kept)']
    expect(extrasOf(plan)).toEqual(
      expect.arrayContaining([
        ...pauses,
        'topic a retention.ms',
        'quota user u consume',
        expect.stringMatching(/^quota user u.* c produce$/),
        ...['headers.old', 'filter', 'attempts', 'timeout'].map((field) => `webhook w ${field}`),
        'route r filter',
        ...['zone', 'key', 'partition', 'headers.old'].map((field) => `schedule s ${field}`),
        expect.stringMatching(/^acl .*write/),
      ]),
    )
    expect(plan).toMatchObject({ changes: [], extras: { length: 16 } })
    expect(JSON.stringify(plan)).not.toContain('hunter2')
    expect(await admin.apply(reduced)).toEqual([])
    const applied = await admin.apply(reduced, CONFIRMED)
    expect(applied.filter(({ action }) => action !== 'update')).toMatchObject([{ action: 'delete', kind: 'acl', status: 'applied' }])
    const after = await admin.diff(reduced, { prune: true })
    expect([after.changes, extrasOf(after)]).toEqual([[], pauses])
    expect((await admin.diff(others)).changes).toEqual([])
  })

  it('requires a confirmation to delete records or widen access, but not to revoke a permission', async () => {
    const { admin } = cluster.tm
    const [allow, route, webhook] = [
      { user: 'v', operation: 'read', topic: 'c*' } as const,
      { from: 'c', to: 'd' },
      { topic: 'c', url: URL },
    ]
    await admin.apply({
      topics: { c: { retention: 'unlimited' }, d: { 'cleanup.policy': 'compact' } },
      acls: [allow, { ...allow, topic: 'c', denied: true }],
      routes: { cr: { ...route, filter: 'key=a' } },
      webhooks: { cw: { ...webhook, filter: 'key=a' } },
    })
    const reduced = { topics: ['c', 'd'], acls: [allow], routes: { cr: route }, webhooks: { cw: webhook } }
    const effects = [
      /can delete records older than 7d/,
      /can delete records older than 7d/,
      /every record/,
      /every new record/,
      /widen access/,
    ]
    const expected = effects.map((effect) => expect.stringMatching(effect))
    expect(await problemsOf(admin.apply(reduced, { prune: true }))).toEqual(expected)
    await expect(admin.apply(reduced, { prune: true, confirm: () => false })).rejects.toMatchObject({ code: 'CANCELLED' })
    expect((await admin.diff(reduced, { prune: true })).changes.map(({ warnings }) => warnings[0])).toEqual(expected)
    await admin.apply(reduced, CONFIRMED)
    const narrowed = await admin.apply({ acls: [{ ...allow, topic: 'c' }] }, { prune: true })
    expect(narrowed.map(({ action }) => action)).toEqual(['create', 'delete'])
    expect(await admin.rules.list({ user: 'v' })).toMatchObject([{ topic: 'c' }])
  })

  it('keeps the settings of dead-letter topics and reassignments, and the sections that the configuration does not have', async () => {
    const { admin } = cluster.tm
    const topics = { e: { 'leader.replication.throttled.replicas': '*' }, 'e.g.dead': { 'max.message.bytes': '64MiB' } }
    const [acls, quotas] = [[{ user: 'x', operation: 'read', topic: 'e' }] as const, [{ user: 'x', produce: 1000 }]]
    await admin.apply({ topics, acls, quotas })
    for (const configuration of [{ topics: Object.keys(topics) }, { acls }, { quotas }]) {
      const { changes, extras } = await admin.diff(configuration, { prune: true })
      expect([changes, new Set(extras.map(({ kept }) => typeof kept))]).toEqual([[], new Set(['string'])])
    }
    expect(await admin.apply({ acls, quotas: [] }, { prune: true })).toMatchObject([{ kind: 'quota', fields: [{ to: 'unlimited' }] }])
  })

  it('does not lock out the caller', async (context) => {
    if (!isSecured) context.skip('needs ACLs')
    const grants = [
      { operation: 'all', cluster: true },
      { operation: 'read', topic: 'f' },
    ] as const
    const { admin } = await cluster.connect({ auth: { token: (await cluster.createUser('ci', grants)).token } })
    const reduced = { acls: [{ user: 'ci', operation: 'describe', topic: 'f' }] } as const
    await admin.apply(reduced, CONFIRMED)
    expect((await admin.diff(reduced)).extras).toMatchObject([{ kept: expect.stringContaining('lock you out') }])
    await admin.apply({ acls: [{ user: 'ci', operation: 'alter', cluster: true }] }, CONFIRMED)
    expect(await admin.rules.list({ user: 'ci' })).toMatchObject([{ operation: 'alter', cluster: true }])
  })

  it('a caller that may not read the extras gets a warning, and cannot prune', async (context) => {
    if (!isSecured) context.skip('needs ACLs')
    await cluster.createTopic('g', { retention: '1d' })
    const grants = [
      { operation: 'describe', topic: 'g' },
      { operation: 'describe', cluster: true },
    ] as const
    const { admin } = await cluster.connect({ auth: { token: (await cluster.createUser('viewer', grants)).token } })
    const wanted = { topics: ['g'], acls: grants.map((grant) => ({ ...grant, user: 'viewer' })) }
    expect(await admin.diff(wanted)).toMatchObject({ changes: [], warnings: [{ path: ['topics', 0] }, { path: ['quotas'] }] })
    expect(await problemsOf(admin.diff(wanted, { prune: true }))).toEqual([expect.stringContaining('cannot compare the settings')])
  })

  it('warns about a retention that deletes everything or has no effect', async () => {
    const { admin } = cluster.tm
    await admin.apply({ topics: { existing: { retention: '30d' } } })
    const topics = {
      zero: { retention: '0ms' },
      bytes: { 'retention.bytes': 0 },
      compacted: { 'cleanup.policy': 'compact', retention: '30d' },
      local: { 'local.retention.ms': '1d' },
      held: { retention: '0ms', 'retention.hold.unfinished': true },
      usual: { 'cleanup.policy': 'compact', retention: 'unlimited' },
      existing: { 'cleanup.policy': '' },
    }
    expect((await admin.diff({ topics })).changes.map(({ warnings }) => warnings.join())).toEqual([
      expect.stringContaining('retention.ms=0ms lets every record be deleted at once'),
      expect.stringContaining('retention.bytes=0 lets every record be deleted at once'),
      expect.stringContaining('retention.ms=30d has no effect'),
      expect.stringContaining('the cluster has no archive'),
      '',
      '',
      expect.stringContaining('retention.ms=30d has no effect'),
    ])
  })
})
