/** What a route copies, its administration, and how it reacts to changes of its topics and of its owner's permissions. */
import { randomBytes } from 'node:crypto'
import { beforeAll, describe, expect, it } from 'vitest'
import type { CreateTopicOptions, Tidemark } from '../../../client/index.ts'
import type { TestNode } from '../cluster-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { ORIGIN, recordsOf, send, untilRoute, valuesOf } from './route-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let tm: Tidemark
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    tm = cluster.tm
    return () => cluster.close()
  })

  /** Creates the topics `<name>-in` and `<name>-out`. */
  async function topicsOf(name: string, source: CreateTopicOptions = {}, target: CreateTopicOptions = {}) {
    const [from, to] = [`${name}-in`, `${name}-out`]
    await Promise.all([cluster.createTopic(from, { partitions: 1, ...source }), cluster.createTopic(to, { partitions: 1, ...target })])
    return { from, to }
  }

  it('copies the matching records that are produced after its creation, in order per key', async () => {
    const { from, to } = await topicsOf('alerts', { partitions: 3 }, { partitions: 2 })
    await send(tm, from, '{"level":"error","n":-1}')
    expect(await tm.admin.routes.create('alerts', { from, to, filter: 'value.level=error' })).toEqual({ created: true })
    await using producer = tm.producer()
    const logs = Array.from({ length: 600 }, (_, n) => ({
      key: `k${n % 7}`,
      value: JSON.stringify({ level: n % 3 ? 'info' : 'error', n }),
    }))
    await Promise.all(logs.map((log) => producer.send(from, log)))
    await untilRoute(tm, 'alerts', { state: 'running', lag: 0, copied: 200, filtered: 400, lost: 0, error: undefined })
    const copies = (await recordsOf(tm, to)).map(({ key, value }) => ({ key: String(key), value: String(value) }))
    const byKey = (records: typeof logs) => Object.groupBy(records, ({ key }) => key)
    expect(byKey(copies)).toEqual(byKey(logs.filter((_, n) => n % 3 === 0)))
  })

  it('keeps keys, values, headers, timestamps and tombstones, and replaces a forged origin', async () => {
    const { from, to } = await topicsOf('bytes')
    const binary = Buffer.from([0, 255, 128, 10])
    await using producer = tm.producer({ compression: 'gzip' })
    const headers = { trace: binary, absent: null, 'Tidemark-Route-Origin': 'payments/0/7' }
    await producer.send(from, { key: binary, value: binary, headers, timestamp: 1_600_000_000_123 })
    await producer.send(from, { key: 'deleted', value: null })
    await producer.send(from, { key: Buffer.alloc(0), value: Buffer.alloc(0) })
    await tm.admin.routes.create('bytes', { from, to, start: 'earliest' })
    await untilRoute(tm, 'bytes', { copied: 3 })
    const [originals, copies] = await Promise.all([recordsOf(tm, from), recordsOf(tm, to)])
    const content = (records: typeof copies) => records.map(({ key, value, timestamp }) => ({ key, value, timestamp }))
    expect(content(copies)).toEqual(content(originals))
    expect([...(copies[0]?.headers ?? [])]).toEqual([
      ['trace', binary],
      ['absent', null],
      [ORIGIN, Buffer.from('bytes-in/0/0')],
    ])
  })

  const health = async (): Promise<string> => (await Promise.all(cluster.nodes.map((node) => get('/healthz', node)))).join()
  const metrics = async (): Promise<string> => (await Promise.all(cluster.nodes.map((node) => get('/metrics', node)))).join()
  const get = async (path: string, node: TestNode) =>
    (await fetch(cluster.url(path, node), { headers: { ...cluster.user?.headers } })).text()

  it('compresses the copies of compressed records, and a record that would not fit otherwise', async () => {
    const { from, to } = await topicsOf('compressed')
    await tm.admin.routes.create('compressed', { from, to })
    const values = Array.from({ length: 2000 }, (_, n) => JSON.stringify({ level: 'info', path: `/api/orders/${n}`, message: 'done' }))
    await using producer = tm.producer({ compression: 'zstd' })
    await producer.send(
      from,
      values.map((value) => ({ value })),
    )
    await untilRoute(tm, 'compressed', { copied: values.length })
    expect((await tm.admin.offsets(to))[0]?.sizeBytes).toBeLessThan(values.join('').length / 3)
    const large = values.join('').repeat(20)
    await producer.send(from, { value: large })
    await untilRoute(tm, 'compressed', { state: 'running', copied: values.length + 1 })
    expect(await valuesOf(tm, to)).toEqual([...values, large])
  })

  it('copies only committed records, and its lag returns to 0 when nothing matches', async () => {
    const { from, to } = await topicsOf('committed', { partitions: 2 })
    await tm.admin.routes.create('committed', { from, to, filter: 'value=copy*' })
    const both = (value: string) => [0, 1].map((partition) => ({ partition, value }))
    const aborted = tm.transaction(
      async (tx) => {
        await tx.send(from, both('copy aborted'))
        await tx.send(from, both('copy aborted'))
        throw new Error('abort')
      },
      { bufferBytes: 1 },
    )
    await expect(aborted).rejects.toThrow('abort')
    await tm.transaction((tx) => tx.send(from, both('copy committed')))
    await untilRoute(tm, 'committed', { copied: 2 })
    await send(tm, from, 'other')
    await untilRoute(tm, 'committed', { lag: 0, copied: 2, filtered: 1 })
    expect(await valuesOf(tm, to)).toEqual(['copy committed', 'copy committed'])
  })

  it('copies a backlog of one key that is larger than a round in a few transactions', async () => {
    const { from, to } = await topicsOf('hot')
    const values = Array.from({ length: 5000 }, (_, n) => String(n).padEnd(1000))
    await send(tm, from, ...values)
    await tm.admin.routes.create('hot', { from, to, start: 'earliest' })
    await untilRoute(tm, 'hot', { lag: 0, copied: values.length })
    const copies = await recordsOf(tm, to)
    expect(copies.map(({ value }) => String(value))).toEqual(values)
    // Each transaction but the last has a marker among the copies.
    const markerCount = Number(copies.at(-1)?.offset) + 1 - values.length
    expect(markerCount).toBeGreaterThan(0)
    expect(markerCount).toBeLessThan(30)
  })

  it('follows the growth of both topics, and keeps records without a key in the order of their source partition', async () => {
    const { from, to } = await topicsOf('growth')
    await tm.admin.routes.create('growth', { from, to })
    await tm.admin.growTopic(to, 2)
    await cluster.untilInSync()
    await tm.admin.growTopic(from, 4)
    await using producer = tm.producer()
    await producer.send(
      from,
      ['3a', '2a', '3b', '2b'].map((value) => ({ partition: Number(value[0]), value })),
    )
    await untilRoute(tm, 'growth', { lag: 0, copied: 4 })
    const placed = (await recordsOf(tm, to))
      .toSorted((a, b) => a.partition - b.partition)
      .map(({ partition, value }) => `${partition} ${String(value)}`)
    expect(placed).toEqual(['0 2a', '0 2b', '1 3a', '1 3b'])
  })

  it.each([
    ['size', { 'max.message.bytes': '1024' }, { key: 'k', value: randomBytes(2000).toString('base64') }, 'exceeds max.message.bytes'],
    ['key', { 'cleanup.policy': 'compact' }, { value: 'x' }, 'every record needs a key'],
    ['age', { 'message.timestamp.before.max.ms': '1h' }, { key: 'k', value: 'x', timestamp: 1e12 }, 'accepts at most 1h'],
  ])('blocks one partition at a record whose %s the target refuses, until the target accepts it', async (name, configs, record, reason) => {
    const { from, to } = await topicsOf(name, { partitions: 2 }, { configs })
    await tm.admin.routes.create(name, { from, to })
    await using producer = tm.producer()
    await producer.send(
      from,
      [{ key: 'a', value: 'before' }, record, { key: 'b', value: 'after' }].map((one) => ({ ...one, partition: 0 })),
    )
    const error = expect.stringMatching(new RegExp(`offset 1 of ${from}-0: .*${reason}`))
    await untilRoute(tm, name, { state: 'blocked', error, lag: 2 })
    await producer.send(from, { key: 'c', value: 'other', partition: 1 })
    await untilRoute(tm, name, { state: 'blocked', copied: 2, partitions: [{ error }, { error: undefined }] })
    if (name === 'key') {
      expect(await health()).toContain('ROUTE_BLOCKED')
      expect(await metrics()).toContain('tidemark_route_blocked{route="key",source="key-in",target="key-out"} 1')
      await expect(tm.admin.groups.resetOffsets(name, 'latest')).rejects.toThrow('pause it')
      await tm.admin.routes.pause(name)
      await tm.admin.groups.resetOffsets(name, { shift: 1 }, { topics: [{ topic: from, partitions: [0] }] })
      await tm.admin.routes.resume(name)
    } else await tm.admin.alterConfigs(to, { reset: Object.keys(configs) })
    const expected = ['before', 'other', ...(name === 'key' ? [] : [record.value]), 'after']
    await untilRoute(tm, name, { state: 'running', lag: 0, copied: expected.length })
    expect(await valuesOf(tm, to)).toEqual(expected)
  })

  it('waits for a deleted topic, and reads a recreated source from its start', async () => {
    const { from, to } = await topicsOf('recreated')
    await send(tm, from, 'before the route')
    await tm.admin.routes.create('recreated', { from, to })
    await tm.admin.deleteTopic(to)
    await send(tm, from, 'without a target')
    await untilRoute(tm, 'recreated', { state: 'blocked', error: `the target topic ${to} does not exist`, lag: 1 })
    await cluster.createTopic(to, { partitions: 1 })
    await untilRoute(tm, 'recreated', { state: 'running', lag: 0 })
    await tm.admin.deleteTopic(from)
    await untilRoute(tm, 'recreated', { state: 'blocked', error: `the source topic ${from} does not exist`, lag: undefined })
    await cluster.createTopic(from, { partitions: 1 })
    await send(await cluster.connect(), from, 'in the new source')
    await untilRoute(tm, 'recreated', { state: 'running', lag: 0, copied: 1 })
    expect(await valuesOf(await cluster.connect(), to)).toEqual(['without a target', 'in the new source'])
  })

  it('copies nothing while paused, counts the records that were deleted meanwhile, and applies a new filter', async () => {
    const { from, to } = await topicsOf('paused')
    await tm.admin.routes.create('paused', { from, to })
    await tm.admin.routes.pause('paused')
    await send(tm, from, 'lost', 'lost', 'kept', 'unwanted')
    await tm.admin.deleteRecords(from, 0, 2n)
    expect(await tm.admin.routes.describe('paused')).toMatchObject({ state: 'paused', lag: 2, copied: 0, lost: 2 })
    await tm.admin.routes.update('paused', { filter: 'value=kept' })
    await tm.admin.routes.resume('paused')
    await untilRoute(tm, 'paused', { state: 'running', lag: 0, copied: 1, filtered: 1, lost: 2 })
    expect(await valuesOf(tm, to)).toEqual(['kept'])
    await expect.poll(health).toContain('route paused has missed 2 offsets')
    expect(await metrics()).toContain('tidemark_route_lost_total{route="paused",source="paused-in",target="paused-out"} 2')
  })

  it('protects its group from consumers, and deletes it with the route', async () => {
    const { from, to } = await topicsOf('guarded')
    const { routes, groups } = tm.admin
    await send(tm, from, 'one')
    await routes.create('guarded', { from, to, start: 'earliest' })
    await untilRoute(tm, 'guarded', { copied: 1 })
    const refusal = 'stores the position of route guarded'
    await expect(Array.fromAsync(tm.consumer(from, { group: 'guarded', start: 'earliest' }))).rejects.toThrow(refusal)
    await expect(Array.fromAsync(tm.queue(from, { group: 'guarded' }).receive())).rejects.toThrow(refusal)
    await expect(groups.delete('guarded')).rejects.toThrow(refusal)
    await expect(groups.deleteOffsets('guarded', [{ topic: from }])).rejects.toThrow(refusal)
    const body = JSON.stringify({ group: 'guarded', partitions: [{ topic: from, offset: 9 }] })
    const commit = await cluster.fetch('/tidemark.v1.Groups/CommitOffsets', {
      method: 'POST',
      body,
      headers: { 'content-type': 'application/json' },
    })
    expect(await commit.text()).toContain(refusal)

    await routes.pause('guarded')
    await routes.delete('guarded')
    expect((await groups.list()).map(({ group }) => group)).not.toContain('guarded')
    await expect(routes.describe('guarded')).rejects.toMatchObject({ code: 'UNKNOWN_ROUTE' })
    await routes.create('guarded', { from, to, start: 'earliest' })
    await untilRoute(tm, 'guarded', { state: 'running', lag: 0, copied: 1 })
    expect(await valuesOf(tm, to)).toEqual(['one', 'one'])
  })

  it('refuses invalid routes, names that are in use, and one of two concurrent routes that form a loop', async () => {
    const { from, to } = await topicsOf('refused')
    const { routes, groups, queues } = tm.admin
    await groups.resetOffsets('readers', 'earliest', { topics: [{ topic: from }] })
    await queues.purge({ topic: from, group: 'workers' })
    await expect(routes.create('readers', { from, to })).rejects.toThrow('a consumer group has this name')
    await expect(routes.create('workers', { from, to })).rejects.toThrow('a queue has this name')
    await expect(routes.create('', { from, to })).rejects.toMatchObject({ code: 'INVALID_GROUP_ID' })
    await expect(routes.create('r', { from, to, filter: 'level>3' })).rejects.toThrow('invalid filter condition')
    await expect(routes.create('r', { from: 'absent', to })).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' })
    for (const internal of [{ from: '__consumer_offsets' }, { to: '__audit' }])
      await expect(cluster.admin.admin.routes.create('r', { from, to, ...internal })).rejects.toThrow('internal topic')

    const results = await Promise.allSettled([routes.create('forth', { from, to }), routes.create('back', { from: to, to: from })])
    expect(results.filter(({ status }) => status === 'rejected')).toMatchObject([{ reason: { code: 'ROUTE_LOOP' } }])
    const [name, same] = results[0].status === 'fulfilled' ? ['forth', { from, to }] : ['back', { from: to, to: from }]
    expect(await routes.create(name, same)).toEqual({ created: false })
    await expect(routes.create(name, { ...same, filter: 'key=a' })).rejects.toMatchObject({ code: 'ROUTE_ALREADY_EXISTS' })
  })

  it.runIf(isSecured)('is blocked while its owner lacks a permission or is deleted, and then continues without loss', async () => {
    const { from, to } = await topicsOf('owned')
    const { rules, users } = cluster.admin.admin
    const grants = [
      { operation: 'read', topic: from },
      { operation: 'read', group: 'owned' },
      { operation: 'write', topic: to },
    ] as const
    const ann = await cluster.connect({ auth: { token: (await cluster.createUser('ann', grants)).token } })
    await ann.admin.routes.create('owned', { from, to })
    for (const [at, { operation, ...resource }] of grants.entries()) {
      await rules.remove([{ user: 'ann', resource }])
      await cluster.untilInSync()
      await send(tm, from, String(at))
      const error = expect.stringContaining(`User:ann lacks the permission ${operation}`)
      await untilRoute(tm, 'owned', { state: 'blocked', error, lag: 1 })
      await rules.add([{ user: 'ann', operation, ...resource }])
      await untilRoute(tm, 'owned', { state: 'running', lag: 0 })
    }
    await rules.add(grants.map((grant) => ({ ...grant, user: '*' })))
    await users.delete('ann')
    await cluster.untilInSync()
    await send(tm, from, '3')
    await untilRoute(tm, 'owned', { state: 'blocked', error: expect.stringContaining('User:ann was deleted'), lag: 1 })
    await tm.admin.routes.update('owned', { takeOwnership: true })
    await untilRoute(tm, 'owned', { state: 'running', owner: 'User:app', lag: 0 })
    expect(await valuesOf(tm, to)).toEqual(['0', '1', '2', '3'])
  })

  it.runIf(isSecured)('does not name the routes of a loop that the caller may not describe', async () => {
    const { from, to } = await topicsOf('secret')
    await tm.admin.routes.create('secret', { from, to })
    const { token } = await cluster.createUser('bob', [
      { operation: 'all', topic: 'secret-*' },
      { operation: 'read', group: 'mine' },
    ])
    const { routes } = (await cluster.connect({ auth: { token } })).admin
    await expect(routes.create('mine', { from: to, to: from })).rejects.toThrow(/secret-in\), a route that you may not describe/)
  })

  it("continues after a restart of the source's leader", async () => {
    const { from, to } = await topicsOf('restarted')
    await tm.admin.routes.create('restarted', { from, to })
    await send(tm, from, 'before')
    if (isSecured) {
      const leader = await cluster.leaderOf(from)
      await leader.stop()
      await cluster.start(leader)
    } else await cluster.restart()
    await send(tm, from, 'after')
    await untilRoute(tm, 'restarted', { state: 'running', lag: 0, copied: 2 })
    expect(await valuesOf(tm, to)).toEqual(['before', 'after'])
  })
})
