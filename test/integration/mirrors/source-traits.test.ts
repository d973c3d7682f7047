/** Sources with deny ACLs, unusual settings or certificates, tiered data, expiring sessions, or a registry with a rate limit. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { OpenSource } from '../../../broker/mirrors/source.ts'
import type { DialSource } from '../../../broker/transport/kafka/source/connection.ts'
import { tcpDial } from '../../../broker/transport/kafka/source/dial.ts'
import { kafkaSource } from '../../../broker/transport/kafka/source/kafka-source.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import type { Timers } from '../../../runtime/runtime.ts'
import { Bucket, produce, TIERED, untilTiered } from '../archive/archive-support.ts'
import { ADMIN } from '../auth/auth-support.ts'
import { clusterOf, type TestNode } from '../cluster-support.ts'
import { authority, certificate, giveCertificate } from '../tls-support.ts'
import { OPEN_NODE, SECURED_CLUSTER, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { commitAt, mirrorPair, offsetOf, withSource } from './support.ts'

const API = { fetch: 1, listOffsets: 2, metadata: 3, handshake: 17, versions: 18, configs: 32, authenticate: 36 }
const PLAIN = { tls: false, ca: '', cert: '', key: '', serverName: '', mechanism: '', user: '', password: '' }

/** Replaces each response, which has no length prefix. */
function editing(dial: DialSource, edit: (apiKey: number, response: Buffer) => Buffer): DialSource {
  return (address, events) => {
    const apiKeys: number[] = []
    let rest = Buffer.alloc(0)
    const received = (chunk: Buffer): void => {
      rest = Buffer.concat([rest, chunk])
      while (rest.length >= 4 && rest.length >= 4 + rest.readInt32BE()) {
        const frame = Buffer.concat([Buffer.alloc(4), edit(apiKeys.shift() as number, rest.subarray(4, 4 + rest.readInt32BE()))])
        frame.writeInt32BE(frame.length - 4)
        rest = rest.subarray(4 + rest.readInt32BE())
        events.received(frame)
      }
    }
    const socket = dial(address, { ...events, received })
    return { write: (bytes) => apiKeys.push(bytes.readInt16BE(4)) && socket.write(bytes), destroy: () => socket.destroy() }
  }
}

/** The highest versions of Redpanda 24.1, and the values with which it turns settings off. */
const REDPANDA_VERSIONS: Readonly<Record<number, number>> = { [API.fetch]: 11, [API.listOffsets]: 4, [API.metadata]: 7 }
const REDPANDA_SETTINGS = { 'delete.retention.ms': '-1', 'segment.ms': '-1', 'min.cleanable.dirty.ratio': '-1', 'cleanup.policy': 'none' }

const openAsRedpanda: OpenSource = async (options) => {
  const dial = editing(tcpDial(options.source), (apiKey, response) => {
    if (apiKey === API.versions)
      for (let at = 10; at < response.length; at += 6)
        response.writeInt16BE(REDPANDA_VERSIONS[response.readInt16BE(at)] ?? response.readInt16BE(at + 4), at + 4)
    if (apiKey !== API.configs) return response
    let text = response.toString('latin1')
    const compact = (value: string): string => String.fromCharCode(value.length + 1) + value
    for (const [name, value] of Object.entries(REDPANDA_SETTINGS))
      text = text.replace(new RegExp(`${RegExp.escape(compact(name))}[^][\\w.]+`), compact(name) + compact(value))
    return Buffer.from(text, 'latin1')
  })
  return kafkaSource(options, dial)
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  // The empty cleanup.policy needs a lower feature level than the first mirror of the cluster.
  it('mirrors and promotes a topic of Redpanda as the first mirror of a cluster', async () => {
    const clusters = await Promise.all([OPEN_NODE.deploy(), deploy(withSource(openAsRedpanda))])
    const { name, source, target, mirrors, create, write, untilCopied, untilPartition } = await mirrorPair(...clusters, 'orders')
    await write('a', 'b')
    await commitAt(source, 'billing', name, 1)
    await create()
    await untilCopied()
    await untilPartition({ lag: 0 })
    const { configs } = await target.tm.admin.describeTopic(name)
    expect(configs).toMatchObject({ 'cleanup.policy': '', 'min.cleanable.dirty.ratio': '0', 'delete.retention.ms': '9223372036854775807' })
    expect((await mirrors.verify(name)).differences).toEqual([])
    await mirrors.promote(name)
    expect(await offsetOf(target, 'billing')).toBe(1)
  })
})

describe('a secured cluster', () => {
  const secured = shareCluster(SECURED_CLUSTER.deploy)

  it('gets a deny for a network, and no allow that an uncopied deny restricts until that deny is added by hand', async () => {
    const { name, source, target, mirrors, create, restart } = await mirrorPair(await OPEN_NODE.deploy(), secured(), 'payroll')
    const [allow, deny] = [
      { user: '*', operation: 'create', cluster: true },
      { user: 'guest', operation: 'all', cluster: true, denied: true },
    ] as const
    const network = { user: 'ann', operation: 'read', topic: name, host: '10.0.0.0/8', denied: true } as const
    const [rules, warning] = [target.tm.admin.rules, /"allow User:\* create on the cluster" is not copied.*"deny User:guest all on/]
    await source.tm.admin.rules.add([allow, network])
    await create({ acls: true })
    await expect.poll(() => rules.list({ user: '*' })).toMatchObject([allow])
    expect(await rules.list({ user: 'ann' })).toMatchObject([network])
    expect(await target.tm.admin.describeCluster()).toMatchObject({ featureLevel: 9 })

    await source.tm.admin.rules.add([deny])
    await restart()
    await expect.poll(async () => (await mirrors.describe(name)).warnings).toEqual([expect.stringMatching(warning)])
    expect(await rules.list({ user: '*' })).toEqual([])
    expect((await create({ acls: true, dryRun: true })).warnings).toContainEqual(expect.stringMatching(warning))
    await expect(mirrors.promote(name)).rejects.toThrow(warning)

    await rules.add([deny])
    await restart()
    await expect.poll(() => rules.list({ user: '*' })).toMatchObject([allow])
  })

  it('as a source, gets a new authentication on the same connection before the session expires', async () => {
    const source = { ...PLAIN, brokers: [secured().entry.address], tls: true, ca: authority.cert, mechanism: 'SCRAM-SHA-256', ...ADMIN }
    const [runtime, apiKeys, renewals] = [nodeRuntime(), [] as number[], [] as (() => void)[]]
    const dial = editing(tcpDial(source), (apiKey, response) => {
      apiKeys.push(apiKey)
      if (apiKey === API.authenticate) response.writeBigInt64BE(3_600_000n, response.length - 9)
      return response
    })
    const after: Timers['after'] = (ms, run) => {
      if (ms === 1_800_000) renewals.push(run)
      return runtime.timers.after(ms, run)
    }
    const client = kafkaSource({ runtime: { ...runtime, timers: { ...runtime.timers, after } }, source, clusterId: undefined }, dial)
    onTestFinished(() => client.close())
    await client.describe()
    for (const round of [0, 1]) {
      apiKeys.length = 0
      renewals[round]?.()
      await Promise.all([client.describe(), client.describe()])
      expect(apiKeys).toEqual([API.handshake, API.authenticate, API.authenticate, API.metadata, API.metadata])
    }
  })
})

it('trusts a certificate that is not a root, and ignores its name only for the server name *', async () => {
  const [[node], issued] = [(await clusterOf(1)) as [TestNode], certificate({ hosts: ['other.test'] })]
  await giveCertificate(node, {}, issued)
  await node.start()
  const describeWith = (ca: string, serverName: string) => {
    const source = { ...PLAIN, brokers: [node.address], tls: true, ca, serverName }
    const client = kafkaSource({ runtime: nodeRuntime(), source, clusterId: undefined })
    return client.describe().finally(() => client.close())
  }
  await describeWith(issued.cert, 'other.test')
  await describeWith(authority.cert, '*')
  await expect(describeWith(authority.cert, '')).rejects.toThrow('--source-tls-server-name')
  await expect(describeWith(certificate().cert, '*')).rejects.toThrow('--source-tls-ca')
})

it('reports the size of a topic as unknown in a dry run if records are only in tiered storage', async () => {
  const bucket = new Bucket()
  const clusters = await Promise.all([OPEN_NODE.deploy(bucket.options()), OPEN_NODE.deploy()])
  const { name, source, create, write } = await mirrorPair(...clusters, 'tiered', TIERED)
  await source.createTopic('tiered-not', { partitions: 2 })
  await produce(source.tm, 'tiered-not', ['local'])
  await write('a')
  await untilTiered(source, name)
  const sizes = async () => (await create({ dryRun: true })).topics.map(({ sizeBytes }) => sizeBytes)
  await expect.poll(sizes).toEqual([undefined, expect.any(Number)])
  onTestFinished(bucket.hold('put'))
  await write('b')
  expect(await sizes()).toEqual([undefined, expect.any(Number)])
})

it('waits for a registry that reports its rate limit', async () => {
  let requests = 0
  const server = createServer((_, response) => response.writeHead(++requests === 1 ? 429 : 200, { 'retry-after': '1' }).end('[]'))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  const { create } = await mirrorPair(...(await Promise.all([OPEN_NODE.deploy(), OPEN_NODE.deploy()])), 'typed')
  const schemaRegistry = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  expect((await create({ schemaRegistry, dryRun: true })).problems).toEqual([])
})
