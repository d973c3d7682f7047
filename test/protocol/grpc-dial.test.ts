import { once } from 'node:events'
import net from 'node:net'
import type * as grpc from '@grpc/grpc-js'
import { expect, it, vi } from 'vitest'
import { CHANNEL_OPTIONS, dialGrpc, type GrpcClient } from '../../protocol/grpc/grpc-dial.ts'
import { metadataRequest } from '../../client/topic-metadata.ts'
import { PeerChannels } from '../../controller/peers/peer-channels.ts'
import { ClusterService } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { nodeClock } from '../../runtime/node.ts'
import { startTidemark } from '../../testing/index.ts'
import { TcpProxy } from '../integration/tcp-proxy.ts'

it('a connection to a node that accepts it but stays silent is abandoned, and the next call reconnects', async () => {
  const mute = net.createServer(() => {}).listen(0, '127.0.0.1')
  await once(mute, 'listening')
  const client = dialGrpc(`127.0.0.1:${(mute.address() as net.AddressInfo).port}`, CHANNEL_OPTIONS, nodeClock)
  const same = (bytes: Buffer): Buffer => bytes
  const ask = (): Promise<grpc.ServiceError | null> =>
    new Promise((resolve) => client.makeUnaryRequest('/x/Y', same, same, Buffer.alloc(0), (error) => resolve(error)))
  const first = once(mute, 'connection')
  const refused = ask()
  const [stuck] = (await first) as [net.Socket]
  expect(await refused).toMatchObject({ code: 14 })
  const second = once(mute, 'connection')
  const again = ask()
  const [next] = (await second) as [net.Socket]
  client.close()
  expect(await again).toMatchObject({ code: 14 })
  // Neither connection is left open.
  await Promise.all([stuck, next].map((socket) => once(socket.resume(), 'close')))
  mute.close()
})

it.each(['after', 'during'])('a client that is closed %s its first call to an unreachable node does not reconnect', async (when) => {
  let count = 0
  const broken = net.createServer((socket) => {
    count++
    socket.resetAndDestroy()
  })
  await once(broken.listen(0, '127.0.0.1'), 'listening')
  const same = (bytes: Buffer): Buffer => bytes
  const options = { ...CHANNEL_OPTIONS, 'grpc.max_reconnect_backoff_ms': 50 }
  const ask = (client: GrpcClient): Promise<unknown> =>
    new Promise((resolve) => client.makeUnaryRequest('/x/Y', same, same, Buffer.alloc(0), resolve))
  const client = dialGrpc(`127.0.0.1:${(broken.address() as net.AddressInfo).port}`, options, nodeClock)
  const answer = ask(client)
  if (when === 'after') await answer
  client.close()
  expect(await answer).toMatchObject({ code: 14 })
  const before = count
  await new Promise((resolve) => setTimeout(resolve, 1000))
  broken.close()
  // One attempt may have been in progress when the client was closed.
  expect(count - before).toBeLessThanOrEqual(1)
})

it('a connection to a node that has responded stays open, however long it is idle', async () => {
  const node = await startTidemark()
  let count = 0
  const gate = net.createServer((near) => {
    count++
    const far = net.connect(node.port, node.host)
    for (const socket of [near, far]) socket.on('error', () => {})
    near.pipe(far).pipe(near)
  })
  await once(gate.listen(0, '127.0.0.1'), 'listening')
  const channels = new PeerChannels(nodeClock)
  const { port } = gate.address() as net.AddressInfo
  const ask = (): Promise<unknown> => channels.call({ host: '127.0.0.1', port }, ClusterService.describeCluster, {}, { timeoutMs: 5000 })
  await ask()
  await new Promise((resolve) => setTimeout(resolve, 6000))
  await ask()
  expect(count).toBe(1)
  channels.close()
  gate.close()
  await node.close()
})

it('a connection stays open while bytes flow in either direction, even if they delay ping responses', async () => {
  await using node = await startTidemark({ config: { limits: { keepaliveIntervalMs: 500, keepaliveTimeoutMs: 500 } } })
  const proxy = await TcpProxy.start(node.port)
  proxy.slowDown(200_000)
  const options = { ...CHANNEL_OPTIONS, 'grpc.keepalive_time_ms': 500, 'grpc.keepalive_timeout_ms': 500 }
  const channels = new PeerChannels(nodeClock, (address, _options, clock) => dialGrpc(address, options, clock))
  // Request many long topic names. The response repeats each name, so it is large too.
  const names = Array.from({ length: 2000 }, (_, n) => String(n).padStart(200, 'x'))
  const about = { host: '127.0.0.1', port: proxy.port }
  const { response } = await channels.call(about, ClusterService.describeTopics, metadataRequest(names), { timeoutMs: 60_000 })
  expect(response.topics.map(({ name }) => name)).toEqual(names)
  expect(proxy.connectionCount).toBe(1)
  channels.close()
  await proxy.close()
}, 60_000)

it('a half-open connection is replaced even if every call times out before the keepalive does', async () => {
  await using node = await startTidemark()
  const upstreams: net.Socket[] = []
  const gate = net.createServer((near) => {
    const far = net.connect(node.port, node.host)
    for (const socket of [near, far]) socket.on('error', () => {})
    upstreams.push(far)
    near.on('data', (chunk: Buffer) => far.destroyed || far.write(chunk)).on('close', () => far.destroy())
    far.pipe(near, { end: false })
  })
  await once(gate.listen(0, '127.0.0.1'), 'listening')
  const options = { ...CHANNEL_OPTIONS, 'grpc.keepalive_time_ms': 500, 'grpc.keepalive_timeout_ms': 500 }
  const channels = new PeerChannels(nodeClock, (address, _options, clock) => dialGrpc(address, options, clock))
  const target = { host: '127.0.0.1', port: (gate.address() as net.AddressInfo).port }
  const ask = (timeoutMs: number): Promise<unknown> => channels.call(target, ClusterService.describeCluster, {}, { timeoutMs })
  await ask(10_000)
  upstreams[0]?.destroy()
  // The interval simulates the time that a client spends on other nodes.
  await vi.waitFor(() => ask(400), { interval: 700, timeout: 20_000 })
  expect(upstreams.length).toBeGreaterThan(1)
  channels.close()
  gate.close()
}, 30_000)
