/** `schema.required` with a slow or unavailable registry, a failover and a restore. */
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { pathToFileURL } from 'node:url'
import { expect, it, onTestFinished } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { SCHEMAS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { usePlace } from '../../faults/support.ts'
import { outOfSync } from '../../compatibility/stored-nodes.ts'
import { avroRecord, TestRegistry } from '../../support/registry.ts'
import { AS_ADMIN } from '../auth/auth-support.ts'
import { startSecuredProcesses } from '../secured-processes.ts'
import { eventually, OPEN_NODE } from '../topologies.ts'
import { framed, fromAllNodes, INVALID, kafkaProducer, post, registryIn, strictTopic, UNKNOWN_ID } from './required-support.ts'

const place = usePlace()
const [OK, RETRIABLE, POLICY_VIOLATION, INVALID_RECORD] = [0, 19, 44, 87].map((errorCode) => ({ errorCode }))

/** A node whose external registry is another node, behind a proxy that can delay or fail the responses. */
async function withExternalRegistry() {
  const owner = await OPEN_NODE.deploy()
  const proxy = { isDown: false, requestCount: 0, held: Promise.resolve() }
  const forward = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const reply = proxy.isDown
      ? undefined
      : await registryIn(owner)
          .send(`GET ${request.url}`)
          .catch(() => undefined)
    proxy.requestCount++
    await proxy.held
    response.writeHead(reply?.status ?? 502).end(JSON.stringify(reply?.body))
  }
  const server = createServer((request, response) => void forward(request, response))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  const schemaRegistryUrl = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const cluster = await OPEN_NODE.deploy({ settings: { schemaRegistryUrl, sessionTimeoutMs: 2000 } })
  const hold = (): (() => void) => {
    const { promise, resolve } = Promise.withResolvers<void>()
    Object.assign(proxy, { held: promise, requestCount: 0 })
    return resolve
  }
  const untilHeld = () => eventually(async () => expect(proxy.requestCount).toBeGreaterThan(0))
  return { cluster, owner, proxy, hold, untilHeld, ...(await strictTopic(cluster, 'orders', { owner, partitions: 2 })) }
}

it.for([true, false])(
  'keeps pipelined batches behind a lookup, but not those of other producers (idempotent: %s)',
  async (isIdempotent) => {
    const { cluster, name, id, register, hold, untilHeld, values } = await withExternalRegistry()
    const [send, other] = [await kafkaProducer(cluster, name), await kafkaProducer(cluster, name)]
    await other([[framed(id, 'first')]])
    const release = hold()
    const sent = [await register('second'), id, id].map((one, at) => send([[framed(one, `${at}`)]], isIdempotent ? at : undefined))
    await untilHeld()
    await other([[framed(id, 'other')]])
    // The listing in flight lacks this version.
    const late = other([[framed(await register('third'), 'late')]])
    await values()
    release()
    expect(await Promise.all([...sent, late])).toMatchObject([[OK], [OK], [OK], [OK]])
    expect(await values()).toEqual(['first', 'other', '0', '1', '2', 'late'])
  },
)

it('lists the subject once for any number of unknown ids, and notices that it was recreated', async () => {
  const { cluster, owner, name, proxy, register } = await withExternalRegistry()
  const send = await kafkaProducer(cluster, name)
  const [result] = (await send([Array.from({ length: 20_000 }, (_, at) => framed(UNKNOWN_ID + at))])) ?? []
  expect([result?.recordErrors.length, proxy.requestCount]).toEqual([10_000, 2])
  for (const generation of ['a', 'b']) {
    await registryIn(owner).erase(`${name}-value`)
    const ids = await Promise.all([1, 2, 3, 4, 5, 6].map((number) => register(generation + number)))
    expect(await send([ids.map((id) => framed(id))])).toMatchObject([OK])
  }
})

it('accepts cached ids during an outage, returns retriable errors for others, and reports the blocked writes', async () => {
  const { cluster, name, proxy, hold, register, valid, values } = await withExternalRegistry()
  const send = await kafkaProducer(cluster, name)
  await send([[valid('before').value]])
  const value = framed(await register('second'), 'after')
  proxy.isDown = true
  const release = hold()
  expect(await send([[value]], undefined, 100)).toMatchObject([RETRIABLE])
  release()
  const waiting = cluster.tm.producer().send(name, { value, partition: 0 })
  const posted = await post(cluster, `/topics/${name}/records`, { valueBase64: value.toString('base64') })
  expect(posted).toMatchObject({ status: 503, code: 'REGISTRY_UNAVAILABLE' })
  expect(await send([[valid('during').value], [Buffer.from('plain')]])).toMatchObject([OK, INVALID_RECORD])
  await eventually(async () => expect(await fromAllNodes(cluster, '/healthz')).toContain('schema-validation for topic orders'))
  expect(await fromAllNodes(cluster, '/metrics')).toContain('tidemark_background_task_failing{task="schema-validation"} 1')
  proxy.isDown = false
  await waiting
  expect(await fromAllNodes(cluster, '/healthz')).not.toContain('schema-validation')
  expect(await values()).toEqual(['before', 'during', 'after'])
})

it('holds or refuses the whole request of a client that cannot retry a part of it', async () => {
  const { cluster, name, id, proxy, register, untilHeld, values } = await withExternalRegistry()
  const send = await kafkaProducer(cluster, name, 7)
  expect(await send([[framed(id, 'x')], [framed(UNKNOWN_ID)]], 0)).toMatchObject([INVALID_RECORD, INVALID_RECORD])
  const batches = [[framed(id, 'a')], [framed(await register('second'), 'a')]]
  proxy.isDown = true
  expect(await send(batches, 0, 500)).toMatchObject([POLICY_VIOLATION, POLICY_VIOLATION])
  proxy.requestCount = 0
  const held = send(batches, 0)
  await untilHeld()
  proxy.isDown = false
  expect(await held).toMatchObject([OK, OK])
  expect(await values()).toEqual(['a', 'a'])
})

it('validates while a leader stalls or is killed, on three secured node processes', { timeout: 180_000 }, async () => {
  const { tm, nodes } = await startSecuredProcesses({})
  await tm.admin.createTopic('orders', { partitions: 1, configs: { 'schema.required': 'value' } })
  const registry = new TestRegistry(`https://${nodes[0]?.address}`, AS_ADMIN)
  const producer = tm.producer()
  await producer.send('orders', { value: framed(await registry.register('orders-value', avroRecord('R')), 'first') })
  for (const [topic, signal] of [
    [SCHEMAS_TOPIC, 'SIGSTOP'],
    ['orders', 'SIGKILL'],
  ] as const) {
    await eventually(async () => expect(await outOfSync(tm)).toEqual([]))
    const id = await registry.register('orders-value', avroRecord('R', { name: signal, type: 'int', default: 0 }))
    const { pid } = nodes[Number((await tm.admin.describeTopic(topic)).partitions[0]?.leader) - 1] as (typeof nodes)[number]
    process.kill(pid, signal)
    try {
      await producer.send('orders', { value: framed(id, signal) })
      await expect(producer.send('orders', { value: framed(UNKNOWN_ID) })).rejects.toMatchObject({ code: 'INVALID_RECORD' })
    } finally {
      if (signal === 'SIGSTOP') process.kill(pid, 'SIGCONT')
    }
  }
  const stored = await Array.fromAsync(tm.consumer('orders', { start: 'earliest', end: 'now' }))
  expect(stored.map(({ raw }) => raw?.toString('utf8', 5))).toEqual(['first', 'SIGSTOP', 'SIGKILL'])
})

it('restores the setting with the cluster, but not for a copy under another name', async () => {
  const archive = { ...defaultNodeConfig({}).archive, url: pathToFileURL(await place.directory()).href }
  const deploy = () => OPEN_NODE.deploy({ settings: { archive }, onDisk: true })
  const original = await deploy()
  const { name, register, valid } = await strictTopic(original, 'orders')
  await original.tm.producer().send(name, valid('a'))
  await original.tm.admin.archive.createPoint()
  const { clusterId: cluster } = await original.tm.admin.describeCluster()
  const { tm, entry } = await deploy()
  await tm.admin.archive.restoreCluster({ cluster })
  await tm.producer().send(name, valid('b'))
  await expect(tm.producer().send(name, { value: framed(await register('lost')) })).rejects.toMatchObject(INVALID)
  await original.tm.admin.archive.restoreTopic(name, { as: 'copy' })
  await original.tm.producer().send('copy', valid('b'))
  // The nodes write to the archive until they stop.
  await Promise.all([original.entry.stop(), entry.stop()])
})
