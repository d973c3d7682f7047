/** Schema codecs with several clusters, an external registry, and a registry that fails. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { RecordDecoder } from '../../../cli/records/consume-decode.ts'
import { connect, type Message, topic } from '../../../client/index.ts'
import { registryOf } from '../../../client/schemas/registry.ts'
import { SCHEMAS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { startTidemark } from '../../../testing/index.ts'
import { avroRecord } from '../../support/registry.ts'
import { captureWarnings } from '../../support/warnings.ts'
import { times } from '../jobs/job-support.ts'
import { OPEN_NODE, SECURED_CLUSTER } from '../topologies.ts'
import { framedItem, itemCodec, NOTE, valuesOf } from './codec-support.ts'

/** A node, and an external registry in which `Item` has the id 7. */
async function withExternalRegistry(status: number) {
  const state = { status, requests: [] as string[] }
  const server = createServer(({ method, url }, response) => {
    state.requests.push(`${method} ${url}`)
    response.writeHead(state.status).end(JSON.stringify({ id: 7, ...avroRecord('Item', 'n') }))
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  const registry = { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` }
  const cluster = await OPEN_NODE.deploy()
  await cluster.createTopic('items', { partitions: 1 })
  return { state, cluster, registry, Items: topic('items', { value: itemCodec({ registry }) }) }
}

it('uses one topic definition with clusters that assign different ids', async () => {
  const Items = topic('items', { value: itemCodec() })
  for (const id of [1, 2]) {
    await using node = await startTidemark()
    await using tm = await connect(node.address)
    if (id === 2) await registryOf(tm).call('POST', '/subjects/other/versions', avroRecord('Other'))
    await tm.admin.createTopic(Items)
    await tm.producer().send(Items, { value: { n: 5 } })
    expect(await valuesOf(tm, topic('items'))).toEqual([framedItem(id, 5)])
    expect(await valuesOf(tm, Items)).toEqual([{ n: 5 }])
  }
})

it('passes no context to a codec that does not ask for one', async () => {
  const { tm } = await OPEN_NODE.deploy()
  const value = { encode: vi.fn<(text: string) => Buffer>((text) => Buffer.from(text)), decode: vi.fn<(bytes: Buffer) => string>(String) }
  await tm.admin.createTopic('plain')
  await tm.producer().send(topic('plain', { value }), { value: 'a' })
  await valuesOf(tm, topic('plain', { value }))
  expect([...value.encode.mock.calls, ...value.decode.mock.calls]).toEqual([['a'], [Buffer.from('a')]])
})

it('refuses invalid options, and a call without a context', () => {
  for (const options of [{ subjet: 'a' }, { subject: '' }, { autoRegister: 'no' }, { references: ['a'] }, { registry: 'a' }])
    expect(() => itemCodec(options as never)).toThrow(expect.objectContaining({ code: 'USAGE' }))
  expect(() => itemCodec().encode({ n: 1 })).toThrow('without a context')
})

it('shares one request between concurrent callers', async () => {
  const { state, cluster, Items } = await withExternalRegistry(200)
  await Promise.all(times(100, (n) => cluster.tm.producer().send(Items, { value: { n } })))
  expect((await Promise.all(times(3, () => valuesOf(cluster.tm, Items)))).flat()).toHaveLength(300)
  expect(state.requests).toEqual(['POST /subjects/items-value/versions', 'GET /schemas/ids/7'])
})

it('repeats a failed lookup of `consume --decode`, but not for every record', async () => {
  const { state, cluster, registry } = await withExternalRegistry(403)
  await cluster.tm.producer().send('items', { value: framedItem(7, 1) })
  const [message] = await Array.fromAsync(cluster.tm.consumer('items', { start: 'earliest', end: 'now' }))
  const decoder = new RecordDecoder(cluster.tm, { registry: registry.url, conditions: [], printsDecoded: true })
  const decode = async () => (await decoder.select(message as Message<Buffer, Buffer>))?.value?.json
  expect([await decode(), await decode(), state.requests.length]).toEqual([undefined, undefined, 1])
  state.status = 200
  await expect.poll(decode).toBe('{"n":1}')
})

it('skips nothing while the registry is unavailable, and does not repeat a DELETE', async () => {
  const { state, cluster, registry, Items } = await withExternalRegistry(503)
  const [warnings, tm] = [captureWarnings(), await cluster.connect({ requestTimeout: '2s' })]
  await expect(registryOf(tm, registry).call('DELETE', '/subjects/a/versions/latest')).rejects.toThrow('503')
  expect(state.requests).toHaveLength(1)
  await cluster.tm.producer().send('items', { value: framedItem(7, 1) })
  const reading = valuesOf(tm, Items, { onDecodeError: 'skip' })
  await expect(tm.producer().send(Items, { value: { n: 2 } })).rejects.toMatchObject({ code: 'REGISTRY_UNAVAILABLE', outcome: 'failed' })
  await expect.poll(() => warnings.join()).toMatch(/TIDEMARK_RETRYING .*REGISTRY_UNAVAILABLE/)
  state.status = 200
  expect(await reading).toEqual([{ n: 1 }])
})

it('uses no attempt of a job whose handler cannot reach the registry', async () => {
  const { state, cluster, Items } = await withExternalRegistry(503)
  const [warnings, tm] = [captureWarnings(), await cluster.connect({ requestTimeout: '2s' })]
  await cluster.createTopic('jobs', { partitions: 1 })
  const options = { group: 'g', results: 'string' } as const
  const id = await cluster.tm.queue('jobs', options).add('a')
  const send = () => tm.producer().send(Items, { value: { n: 1 } })
  void cluster.tm.queue('jobs', options).work(({ attempt }) => send().then(() => `${attempt}`), { retry: { attempts: 1 }, lease: '2s' })
  await expect.poll(() => warnings.join()).toMatch(/TIDEMARK_RETRYING queue jobs/)
  state.status = 200
  expect(await cluster.tm.queue('jobs', options).result(id)).toBe('1')
})

it.each(['consumer', 'worker'])('stops a %s that waits for the registry, without consuming the record', async (kind) => {
  const { state, cluster, Items } = await withExternalRegistry(503)
  const tm = await cluster.connect({ requestTimeout: '1h' })
  await tm.producer().send('items', { value: framedItem(7, 1) })
  const run = async (handler: (message: unknown) => void, until: () => boolean): Promise<void> => {
    const stop = new AbortController()
    const consumer = kind === 'consumer' ? tm.consumer(Items, { group: 'g', start: 'earliest' }) : undefined
    const running = consumer?.run(handler) ?? tm.queue(Items, { group: 'g' }).work(handler, { signal: stop.signal, lease: '1h' })
    await expect.poll(until).toBe(true)
    stop.abort()
    await Promise.all([consumer?.close(), running])
  }
  const handler = vi.fn<(message: unknown) => void>()
  await run(handler, () => state.requests.length > 0)
  state.status = 200
  await run(handler, () => handler.mock.calls.length > 0)
  expect(handler.mock.calls[0]?.[0]).toMatchObject({ value: { n: 1 }, ...(kind === 'worker' && { attempt: 1 }) })
})

it("registers and reads through a failover of the registry's leader", async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  await cluster.admin.admin.rules.add([{ user: 'app', operation: 'all', subject: '*' }])
  await cluster.createTopic('items', { partitions: 1 })
  await cluster.untilInSync()
  await cluster.tm.producer().send(topic('items', { value: itemCodec() }), { value: { n: 1 } })
  const leader = await cluster.leaderOf(SCHEMAS_TOPIC)
  await using tm = await connect(leader.address, cluster.security)
  await leader.stop()
  const New = topic('items', { value: itemCodec({}, NOTE) })
  await tm.producer().send(New, { value: { n: 2, note: 'new' } })
  expect((await valuesOf(tm, New)).map((item) => item?.note)).toEqual(['none', 'new'])
})
