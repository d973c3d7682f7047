/** Passwords from remote clients need TLS. Connections from 127.0.0.2 stand in for a remote client. */
import { once } from 'node:events'
import net from 'node:net'
import { afterEach, expect, it, vi } from 'vitest'
import { loadNodeConfig } from '../../../broker/config/config.ts'
import { mechanismsFor } from '../../../broker/transport/kafka/sasl.ts'
import { createGrpcTransport } from '../../../client/transport/grpc-transport.ts'
import { nodeClock } from '../../../runtime/node.ts'
import { GuardedMetadata } from '../../broker/access/support.ts'
import { stompAt } from '../stomp/stomp-support.ts'
import { amqpAt } from '../amqp/amqp-support.ts'
import { startAll, type TestNode } from '../cluster-support.ts'
import { ADMIN, AS_ADMIN, GUARDED_AUTH, guardedNodes, showing } from './auth-support.ts'
import { clientAs } from './client-support.ts'

vi.mock('../../../broker/config/setting-values.ts', async (original) => {
  const real = await original<typeof import('../../../broker/config/setting-values.ts')>()
  return { ...real, isLoopback: (host: string) => host !== '127.0.0.2' && real.isLoopback(host) }
})

const cleanups: (() => void)[] = []
afterEach(() => {
  for (const cleanup of cleanups.splice(0)) cleanup()
})

/** Returns an address whose connections reach the node from 127.0.0.2. */
async function remoteRouteTo({ port }: TestNode): Promise<string> {
  const server = net.createServer((client) => {
    const upstream = net.connect({ host: '127.0.0.1', port, localAddress: '127.0.0.2' })
    for (const socket of [client, upstream]) socket.on('error', () => {})
    client.pipe(upstream).pipe(client)
    cleanups.push(
      () => void upstream.destroy(),
      () => void client.destroy(),
    )
  })
  cleanups.push(() => void server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return `127.0.0.1:${(server.address() as net.AddressInfo).port}`
}

/** The result of one request with these credentials on each transport: `ok` or an error code. */
async function resultsAt(address: string, headers: Record<string, string>): Promise<Record<string, string>> {
  const { authorization } = headers
  const overHttp = async (path: string, init: RequestInit = {}): Promise<string> => {
    const response = await fetch(`http://${address}${path}`, { ...init, headers: { ...headers, 'content-type': 'application/json' } })
    const text = await response.text()
    return response.ok ? 'ok' : (/"code":"([A-Z_]+)"/.exec(text)?.[1] ?? text)
  }
  const connectionTo = (direct: boolean) => {
    const transport = createGrpcTransport(nodeClock, { direct })
    cleanups.push(() => transport.close())
    return transport.connection(address)
  }
  const overStream = (direct: boolean): Promise<string> =>
    new Promise((resolve) => {
      const stream = connectionTo(direct).openFetch({ message: () => resolve('ok'), closed: ({ code }) => resolve(code) }, authorization)
      const position = { topicId: Buffer.alloc(0), leaderEpochPlusOne: 0, lastEpochPlusOne: 0, offset: 0, suspect: false, maxBytes: 0 }
      stream.send({ correlationId: 1, maxWaitMs: 0, minBytes: 1, maxBytes: 0, partitions: [{ topic: 't', partition: 0, ...position }] })
    })
  const post = { method: 'POST', body: '{}' }
  return {
    http: await overHttp('/topics/t/records'),
    connect: await overHttp('/tidemark.v1.Cluster/DescribeCluster', post),
    relayed: await overHttp('/nodes/2/tidemark.v1.Cluster/DescribeCluster', post),
    grpc: await connectionTo(false)
      .call('describeCluster', {}, { timeoutMs: 20_000, authorization })
      .then(
        () => 'ok',
        ({ code }) => code,
      ),
    grpcStream: await overStream(false),
    directStream: await overStream(true),
  }
}

function everywhere(result: string): Record<string, string> {
  return { http: result, connect: result, relayed: result, grpc: result, grpcStream: result, directStream: result }
}

it('Basic authentication without TLS is refused on every transport, unless it comes from this machine or a listed proxy', async () => {
  const nodes = await guardedNodes(3)
  const [strict, , behindProxy] = nodes as [TestNode, TestNode, TestNode]
  behindProxy.settings = { ...behindProxy.settings, auth: { ...GUARDED_AUTH, tlsProxies: ['127.0.0.2/31'] } }
  await startAll(nodes)
  const { admin } = await clientAs(ADMIN, nodes)
  const token = await admin.users.createToken('admin', 'test')
  await admin.createTopic('t', { partitions: 1 })
  const remote = await remoteRouteTo(strict)

  await expect.poll(() => resultsAt(strict.address, AS_ADMIN)).toEqual(everywhere('ok'))
  expect(await resultsAt(remote, AS_ADMIN)).toEqual(everywhere('TLS_REQUIRED'))
  expect(await resultsAt(remote, showing(token))).toEqual(everywhere('ok'))
  const proxied = await remoteRouteTo(behindProxy)
  await expect.poll(() => resultsAt(proxied, AS_ADMIN)).toEqual(everywhere('ok'))

  await expect(amqpAt(`amqp://${remote}`)).rejects.toThrow('Expected ConnectionStart')
  await amqpAt(`amqp://admin:${encodeURIComponent(ADMIN.password)}@${proxied}`)
  for (const scheme of ['tcp', 'ws']) {
    const login = { login: ADMIN.user, passcode: ADMIN.password }
    await expect(stompAt(`${scheme}://${remote}`).connect(login)).rejects.toThrow('requires TLS')
    await stompAt(`${scheme}://${proxied}`).connect(login)
  }

  // A browser that is offered Basic would prompt for the password and send it in the clear.
  const challengeAt = async (address: string, path: string) => (await fetch(`http://${address}${path}`)).headers.get('www-authenticate')
  for (const path of ['/metrics', '/nodes/2/metrics']) {
    expect(await challengeAt(remote, path)).toBe('Bearer realm="tidemark"')
    expect(await challengeAt(proxied, path)).toContain('Basic')
  }
})

it('auth.tls_proxies takes addresses and networks, and applies to the passwords of Kafka clients too', async () => {
  const { tlsProxies } = loadNodeConfig({ flags: { 'auth.tls_proxies': '10.0.0.7, 10.1.0.0/16,fd00::1' } }).config.auth
  const guard = await new GuardedMetadata().guard({ tlsProxies })
  const offersPlain = (host: string): boolean => mechanismsFor(guard.isPrivate(`${host}:5000`)).includes('PLAIN')
  expect(['10.0.0.7', '::ffff:10.1.2.3', 'fd00::1', '10.0.0.8', 'fd00::2'].map(offersPlain)).toEqual([true, true, true, false, false])
  expect(() => loadNodeConfig({ flags: { 'auth.tls_proxies': 'proxy.example.com' } })).toThrow('an IP address such as')
})
