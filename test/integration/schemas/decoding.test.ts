/** `decode=true`, and filters on the fields of framed values. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { loadNodeConfig } from '../../../broker/config/config.ts'
import { framePrefix } from '../../../schemas/framing.ts'
import { avroRecord, avroWrapper, TestRegistry } from '../../support/registry.ts'
import { eventsAt, pageAt, recordsPath } from '../filters/filter-support.ts'
import { call } from '../http/http-support.ts'
import { times } from '../jobs/job-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver } from '../webhooks/push-support.ts'

const orderSchema = (name: string) => avroRecord(name, { name: 'country', type: 'string' }, { name: 'id', type: 'long' })
const framed = (id: number, payload: string): Buffer => Buffer.concat([framePrefix(id), Buffer.from(payload, 'latin1')])

/** An Avro order whose id is the largest long. */
const order = (id: number, country: string): Buffer => framed(id, `\x04${country}\xfe${'\xff'.repeat(8)}\x01`)

const GERMAN = ['value.country=DE']
const decodedPath = (topic: string, others = {}): string => recordsPath(topic, [], { decode: 'true', from: 'earliest', ...others })
const eventually = (check: () => Promise<void> | void): Promise<void> => vi.waitFor(check, { interval: 100, timeout: 50_000 })

async function fill(cluster: Deployment, topic: string, values: readonly Buffer[], partitions = 1): Promise<void> {
  await cluster.createTopic(topic, { partitions })
  await using producer = cluster.tm.producer()
  await producer.send(
    topic,
    values.map((value, at) => ({ key: String(at), value, partition: 0 })),
  )
}

async function fromNodes(cluster: Deployment, path: string): Promise<string> {
  const read = async (url: string) => (await fetch(url, { headers: { ...cluster.user?.headers } })).text()
  return (await Promise.all(cluster.nodes.map((node) => read(cluster.url(path, node))))).join('\n')
}

/** Starts a route, a queue and a webhook for German orders. Returns a function that waits until each has delivered exactly these keys. */
async function startReaders(cluster: Deployment, topic: string): Promise<(...keys: string[]) => Promise<void>> {
  const { tm } = cluster
  const to = `${topic}-route`
  await tm.admin.createTopic(to, { partitions: 1 })
  await tm.admin.routes.create(to, { from: topic, to, filter: GERMAN, start: 'earliest' })
  const receiver = await Receiver.start()
  const subscription = { name: `${topic}-hook`, topic, url: receiver.url, filter: GERMAN }
  await call(cluster, 'Push/CreateSubscription', { subscription, fromStart: true })
  const worked = new Set<string>()
  const stop = new AbortController()
  const work = tm
    .queue(topic, { group: 'workers', filter: GERMAN })
    .work(({ key }) => void worked.add(String(key)), { signal: stop.signal })
  onTestFinished(async () => {
    stop.abort()
    await work
  })
  return (...keys) =>
    eventually(async () => {
      expect(worked).toEqual(new Set(keys))
      expect(new Set(receiver.received.map(({ headers }) => headers['tidemark-key']))).toEqual(new Set(keys))
      expect(await Array.fromAsync(tm.consumer(to, { start: 'earliest', end: 'now' }), ({ key }) => String(key))).toEqual(keys)
    })
}

function untilBlocked(cluster: Deployment, cause: string): Promise<void> {
  return eventually(async () => {
    const health = await fromNodes(cluster, '/healthz')
    for (const code of ['ROUTE_BLOCKED', 'WEBHOOK_BLOCKED', 'BACKGROUND_TASK_FAILING'])
      expect(health).toMatch(new RegExp(`${code}[^}]*${cause}`))
  })
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let registry: TestRegistry
  beforeAll(async () => {
    cluster = await deploy({ shared: true, failover: true, settings: ALLOW_RECEIVERS })
    if (isSecured) await cluster.admin.admin.rules.add([{ user: 'app', operation: 'all', subject: '*' }])
    await cluster.untilInSync()
    registry = new TestRegistry(cluster.url(''), cluster.user?.headers)
    return () => cluster.close()
  })

  it('stops at an unknown id before the registry is in use, unless a condition excludes the record', async () => {
    await fill(cluster, 'early', [framed(77, '{"country":"DE"}'), order(77, 'DE'), Buffer.from('{"country":"DE"}')])
    const page = await pageAt(cluster, recordsPath('early', GERMAN))
    expect(page.records).toMatchObject([{ offset: 0 }])
    expect(await (await cluster.fetch(page.next)).text()).toContain('UNKNOWN_SCHEMA')
    expect(await pageAt(cluster, recordsPath('early', [...GERMAN, 'value={*']))).toMatchObject({ records: [{ offset: 2 }] })
  })

  it('decodes keys and values in pages, streams and leases, or says why not', async () => {
    const id = await registry.register('Order', orderSchema('Order'))
    const text = await registry.register('text', { schema: '"string"' })
    const proto = await registry.register('proto', {
      schemaType: 'PROTOBUF',
      schema: 'syntax = "proto3"; message O { string country = 1; }',
    })
    const { guid } = await registry.ok(`GET /schemas/ids/${id}`)
    await fill(cluster, 'mixed', [
      framed(proto, '\0\n\x02DE'),
      framed(900, '{"country":\n"DE"}'),
      framed(id, '\x7e'),
      framed(text, '\n[1,2]'),
    ])
    await using producer = cluster.tm.producer()
    const headers = { __value_schema_id: Buffer.from(`01${guid.replaceAll('-', '')}`, 'hex') }
    await producer.send('mixed', [
      { key: framed(text, '\x02k'), value: order(id, 'DE').subarray(5), headers },
      { key: framed(901, '\xff'), value: null },
    ])
    const value = { country: 'DE' }
    const records = [
      { key: '0', value, valueSchema: { id: proto, type: 'PROTOBUF' } },
      { value, valueSchema: { id: 900, type: 'JSON' } },
      { value: framed(id, '\x7e').toString(), valueSchema: { id, error: { code: 'SERIALIZATION_FAILED' } } },
      { value: '[1,2]' },
      { key: 'k', keySchema: { id: text }, value, valueSchema: { guid, type: 'AVRO' } },
      { keyBase64: 'AAAAA4X/', keySchema: { id: 901, error: { code: 'UNKNOWN_SCHEMA' } }, value: null },
    ]
    const page = await (await cluster.fetch(decodedPath('mixed'))).text()
    expect(JSON.parse(page)).toMatchObject({ records, next: expect.stringContaining('decode=true') })
    expect(page).toContain('9223372036854775807')
    const streamed: unknown[] = []
    for await (const { data } of eventsAt(cluster, decodedPath('mixed'))) if (data && streamed.push(JSON.parse(data)) === 6) break
    expect(streamed).toMatchObject(records)
    const body = JSON.stringify({ group: 'http', max: 10, wait: '20s', decode: true })
    const leased = await cluster.fetch('/queues/mixed/receive', { method: 'POST', headers: { 'content-type': 'application/json' }, body })
    expect(await leased.json()).toMatchObject({ jobs: records })
    expect((await pageAt(cluster, decodedPath('mixed', { preview: '4' }))).records[0]).toMatchObject({ value: '{"co', valueBytes: 16 })
    const { next } = await pageAt(cluster, recordsPath('mixed', GERMAN))
    await expect(pageAt(cluster, next)).rejects.toMatchObject({ code: 'SERIALIZATION_FAILED' })
    const filtered = await pageAt(cluster, recordsPath('mixed', GERMAN, { skipMalformed: 'true' }))
    expect(filtered).toMatchObject({ records: [{ offset: 0 }, { offset: 1 }, { offset: 4 }], undecodable: 2 })
    expect(JSON.stringify(filtered)).not.toContain('Schema')
  })

  it.skipIf(isSecured)('keeps the order of large batches for concurrent readers, and bounds lookups and expansion', async () => {
    const name = 'n'.repeat(1000)
    const ids = await Promise.all(times(3, (at) => registry.register(`wide${at}`, avroRecord(`Wide${at}`, name))))
    await fill(
      cluster,
      'wide',
      times(1500, (at) => framed(ids[at % 3] as number, String.fromCharCode((at % 61) * 2))),
    )
    for (const { records } of await Promise.all(times(8, () => pageAt(cluster, decodedPath('wide', { limit: '2000' })))))
      expect(records).toMatchObject(times(1500, (at) => ({ value: { [name]: at % 61 } })))
    const list = await registry.register('list', { schema: `{"type":"array","items":${avroRecord('Item', name).schema}}` })
    const lists = [framed(list, `\x80\x10${'\0'.repeat(1025)}`), framed(list, `\x80\x80\x05${'\0'.repeat(40_961)}`)]
    await fill(cluster, 'limits', [...lists, ...times(101, (at) => framed(5000 + at, 'abc'))])
    const failed = (code: string) => ({ valueSchema: { error: { code } } })
    expect((await pageAt(cluster, decodedPath('limits', { limit: '200' }))).records).toMatchObject([
      { value: times(1024, () => ({ [name]: 0 })) },
      failed('LIMIT_EXCEEDED'),
      ...times(100, () => failed('UNKNOWN_SCHEMA')),
      failed('LIMIT_EXCEEDED'),
    ])
  })

  it('does not filter past a valid record that exceeds a limit of its format', async () => {
    const tree = await registry.register('tree', { schemaType: 'PROTOBUF', schema: 'syntax = "proto3"; message M { M x = 1; }' })
    const wrap = (inner: string) => `\n${String.fromCharCode(128 + (inner.length % 128), inner.length >> 7)}${inner}`
    const values = [
      framed(await registry.register('nulls', { schema: '{"type":"array","items":"null"}' }), '\x80\xb5\x18\0'),
      framed(await registry.register('chain', avroRecord('R', { name: 'x', type: ['null', 'R'] })), `${'\x02'.repeat(200_000)}\0`),
      ...[150, 300].map((depth) => framed(tree, `\0${times(depth, String).reduce(wrap, '')}`)),
    ]
    await fill(cluster, 'deep', values)
    for (const at of values.keys())
      expect(await (await cluster.fetch(recordsPath('deep', [...GERMAN, `key=${at}`]))).text(), `record ${at}`).toContain('LIMIT_EXCEEDED')
  })

  it('stops a partition at a permanently deleted schema, and resumes when it is imported', async () => {
    const id = await registry.register('Order', orderSchema('Order'))
    const lost = await registry.register('lost', orderSchema('Lost'))
    await registry.erase('lost')
    await fill(cluster, 'orders', [order(id, 'DE'), order(id, 'FR'), Buffer.from('text'), order(lost, 'DE'), order(id, 'DE')], 2)
    const page = await pageAt(cluster, recordsPath('orders', GERMAN))
    expect(page).toMatchObject({ records: [{ offset: 0 }], hasMore: true })
    await expect(pageAt(cluster, page.next)).rejects.toMatchObject({ code: 'UNKNOWN_SCHEMA' })
    expect((await pageAt(cluster, recordsPath('orders', [...GERMAN, 'key=4']))).records).toMatchObject([{ offset: 4 }])
    const untilDelivered = await startReaders(cluster, 'orders')
    await untilBlocked(cluster, 'offset 3.*import the schema')
    await untilDelivered('0')
    await using producer = cluster.tm.producer()
    await producer.send('orders', { key: 'other', value: order(id, 'DE'), partition: 1 })
    await untilDelivered('0', 'other')
    const metrics = await fromNodes(cluster, '/metrics')
    expect(metrics).toContain('tidemark_background_task_failing{task="queue-filter"} 1')
    expect(metrics.match(/^tidemark_filter_undecodable_total.* 1$/gm)).toHaveLength(3)
    await registry.ok('PUT /mode/lost', { mode: 'IMPORT' })
    await registry.register('lost', { ...orderSchema('Lost'), id: lost, version: 1 })
    await untilDelivered('0', 'other', '3', '4')
    await eventually(async () => expect(await fromNodes(cluster, '/healthz')).not.toMatch(/_BLOCKED|TASK_FAILING/))
  })

  it.skipIf(isSecured)('ends its warnings when the positions are moved past a record with an unknown id', async () => {
    const id = await registry.register('Order', orderSchema('Order'))
    const topic = 'skipped'
    await fill(cluster, topic, [order(999_999, 'DE')])
    const untilDelivered = await startReaders(cluster, topic)
    await untilBlocked(cluster, 'schema 999999')
    const { routes, groups, queues } = cluster.tm.admin
    await routes.pause('skipped-route')
    await groups.resetOffsets('skipped-route', 'latest', { topics: [{ topic }] })
    await routes.resume('skipped-route')
    for (const group of ['workers', 'skipped-hook']) {
      await groups.pause(group)
      await eventually(async () => {
        await queues.reset({ topic, group }, 'latest')
      })
      await groups.resume(group)
    }
    await eventually(async () => expect(await fromNodes(cluster, '/healthz')).not.toMatch(/_BLOCKED|TASK_FAILING/))
    await using producer = cluster.tm.producer()
    await producer.send(topic, { key: 'next', value: order(id, 'DE') })
    await untilDelivered('next')
  })

  it.runIf(isSecured)('authorizes cached schemas and their references, also on an open stream', async () => {
    await registry.register('Order', orderSchema('Order'))
    const value = order(await registry.register('Outer', avroWrapper('Outer', 'Order')), 'DE')
    await fill(cluster, 'guarded', [value])
    const subjects = ['Outer', 'Order'].map((subject) => ({ operation: 'read', subject }) as const)
    const reader = await cluster.createUser('reader', [{ operation: 'read', topic: 'guarded' }, ...subjects])
    const stranger = await cluster.createUser('stranger', [{ operation: 'read', topic: 'guarded' }, ...subjects.slice(1)])
    await using producer = cluster.tm.producer()
    const events: unknown[] = []
    for await (const { data } of eventsAt(cluster, recordsPath('guarded', ['value.inner.country=DE'], { from: '0' }), reader.headers)) {
      if (data === undefined || events.push(JSON.parse(data)) > 1) continue
      await cluster.admin.admin.rules.remove([{ user: 'reader', operation: 'read', resource: { subject: 'Order' } }])
      await cluster.untilInSync()
      await producer.send('guarded', { value })
    }
    const error = { code: 'SUBJECT_AUTHORIZATION_FAILED' }
    expect(events).toMatchObject([{ offset: 0 }, error])
    expect((await pageAt(cluster, decodedPath('guarded'), stranger.headers)).records[0]).toMatchObject({ valueSchema: { error } })
  })

  it.runIf(isSecured)('filters with a schema that is not cached after the leader of the registry has stopped', async () => {
    const id = await registry.register('late', orderSchema('Late'))
    await fill(cluster, 'late', [order(id, 'FR'), order(id, 'DE')])
    const [{ leader } = { leader: -1 }] = (await cluster.admin.admin.describeTopic('__schemas')).partitions
    await cluster.nodes.find(({ nodeId }) => nodeId === leader)?.stop()
    const survivor = cluster.nodes.find(({ nodeId }) => nodeId !== leader)
    const response = await fetch(cluster.url(recordsPath('late', GERMAN), survivor), { headers: { ...cluster.user?.headers } })
    expect(await response.json()).toMatchObject({ records: [{ offset: 1 }] })
  })
})

it('waits for an external registry, and never shows its credentials', async () => {
  let isUp = false
  const server = createServer(({ headers }, response) => {
    response.statusCode = isUp && headers.authorization === `Basic ${btoa('user:s3cret')}` ? 200 : 503
    response.end(JSON.stringify(orderSchema('Order')))
  }).listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const url = `http://user:s3cret@127.0.0.1:${(server.address() as AddressInfo).port}`
  const { config, entries } = loadNodeConfig({ flags: { schema_registry_url: url } })
  const cluster = await OPEN_NODE.deploy({ settings: { ...ALLOW_RECEIVERS, schemaRegistryUrl: config.schemaRegistryUrl } })
  await fill(cluster, 'orders', [framed(2, '{"country":"DE"}'), order(1, 'DE'), order(1, 'FR')])
  const untilDelivered = await startReaders(cluster, 'orders')
  const events = await Array.fromAsync(eventsAt(cluster, recordsPath('orders', GERMAN, { from: 'earliest' })))
  expect(events.slice(1)).toMatchObject([
    { data: undefined },
    { name: 'error', data: expect.stringMatching(/REGISTRY_UNAVAILABLE.*offset 0/) },
  ])
  expect(JSON.stringify([entries, events])).not.toContain('s3cret')
  await untilDelivered()
  isUp = true
  await untilDelivered('0', '1')
})
