/** STOMP connections: protocol detection, WebSocket upgrades, invalid frames, heartbeats and memory limits. */
import { once } from 'node:events'
import http from 'node:http'
import net from 'node:net'
import { describe, expect, it } from 'vitest'
import { socketWire } from '../../../broker/transport/wire.ts'
import { channelTo, readyIn, send } from '../amqp/channel-support.ts'
import { ADMIN, guardedNodes } from '../auth/auth-support.ts'
import type { TestNode } from '../cluster-support.ts'
import { certificate, giveCertificate } from '../tls-support.ts'
import { Deployment, OPEN_NODE, shareCluster } from '../topologies.ts'
import { stompAt, stompTo, WIRES } from './stomp-support.ts'

const MIB = 1024 * 1024
const SEND = 'SEND\ndestination:/topic/none\n'
const INVALID: readonly (readonly [string, () => string])[] = [
  ['not a command', () => 'HELLO\n\n\0'],
  ['needs the header destination', () => 'SEND\n\n\0'],
  ['NAME:VALUE', () => `${SEND}a\n\n\0`],
  ['unknown escape', () => `${SEND}a:\\t\n\n\0`],
  ['not UTF-8', () => `${SEND}a:\xff\n\n\0`],
  ['NUL byte precedes', () => `${SEND}\0`],
  ['no NUL byte follows', () => `${SEND}content-length:1\n\nab\0`],
  ['expected an integer', () => `${SEND}content-length:-1\n\n\0`],
  ['body exceeds', () => `${SEND}content-length:99999999\n\n`],
  ['headers exceed', () => SEND + 'a:b\n'.repeat(20_000)],
  ['exceeds the limit', () => `${SEND}\n${'a'.repeat(17 * MIB)}`],
  ['exceeds 255 bytes', () => `SEND\ndestination:/topic/${'a'.repeat(256)}\n\n\0`],
  ['no unacknowledged message', () => 'ACK\nid:1\n\n\0'],
  ['x-max-priority', () => 'SEND\ndestination:/queue/a\nx-max-priority:256\n\n\0'],
  ['x-stream-max-segment-size-bytes', () => 'SEND\ndestination:/queue/a\nx-stream-max-segment-size-bytes:1\n\n\0'],
  ['x-stream-match-unfiltered', () => 'SUBSCRIBE\ndestination:/topic/a\nx-stream-match-unfiltered:true\n\n\0'],
]

const cluster = shareCluster(OPEN_NODE.deploy, {
  settings: { corsOrigins: ['https://app.example'] },
  limits: { produceInflightBytesMax: 4 * MIB },
})

describe.each(WIRES)('%s', (wire) => {
  it.each(INVALID)('closes only the connection of an invalid frame: %s', async (cause, frame) => {
    const [client, other] = [await stompTo(cluster(), { wire }), await stompTo(cluster(), { wire })]
    client.stream.write(Buffer.from(frame(), 'latin1'))
    expect(await client.error()).toContain(cause)
    await other.call('SEND', { destination: '/topic/none' }, Buffer.alloc(MIB))
  })

  it('buffers little before authentication', async () => {
    const client = stompAt(`${wire}://${cluster().entry.address}`)
    client.stream.write(`CONNECT\n\n${'a'.repeat(MIB)}`)
    expect(await client.error()).toContain('limit of 65536')
  })

  it('completes concurrent frames that exceed the memory budget together', async () => {
    const clients = await Promise.all([1, 2, 3].map(() => stompTo(cluster(), { wire })))
    await Promise.all(clients.map((client) => client.call('SEND', { destination: '/topic/none' }, Buffer.alloc(3 * MIB))))
  })

  it('pauses deliveries to a client that does not read them', async () => {
    const [client, channel] = [await stompTo(cluster(), { wire }), await channelTo(cluster())]
    await client.call('SUBSCRIBE', { id: 'a', destination: `/queue/${wire}` })
    client.stream.pause()
    for (let count = 0; count < 48; count++) await send(channel, wire, ['a'.repeat(MIB)])
    expect(await readyIn(channel, wire)).toBeGreaterThan(0)
    client.stream.resume()
    await client.message(47)
  })
})

it.each(WIRES)('limits open transactions, and releases their memory with the %s connection', async (wire) => {
  const fill = async (bytes: number): Promise<void> => {
    const client = await stompTo(cluster(), { wire })
    client.send('BEGIN', { transaction: 't' })
    client.send('SEND', { destination: '/topic/none', transaction: 't' }, Buffer.alloc(bytes))
    await client.call('DISCONNECT')
  }
  await expect(fill(5 * MIB)).rejects.toThrow('does not fit')
  for (const bytes of [3 * MIB, 3 * MIB]) await fill(bytes)
})

it('sends heartbeats, and closes a connection that sends none', async () => {
  const client = await stompTo(cluster(), { wire: 'ws', headers: { 'heart-beat': '1,1' } })
  const chunks: string[] = []
  client.stream.on('data', (chunk) => chunks.push(String(chunk)))
  expect(await client.error()).toContain('no heartbeat for 2 s')
  expect(chunks).toContain('\n')
})

it('recognizes a CONNECT frame that arrives byte by byte, and leaves the HTTP method alone', async () => {
  const [client, proxy] = [stompAt(`tcp://${cluster().entry.address}`), stompAt(`tcp://${cluster().entry.address}`)]
  for (const byte of 'CONNECT\r\npasscode:\\\r\n\r\n\0') {
    client.stream.write(byte)
    await (await cluster().fetch('/livez')).text()
  }
  expect(await client.until(() => client.frames[0])).toMatchObject({ command: 'CONNECTED', headers: { version: '1.0' } })
  proxy.stream.write(`CONNECT ${cluster().entry.address} HTTP/1.1\r\nhost: localhost\r\n\r\n\0`)
  await proxy.error()
  expect(proxy.frames).toEqual([])
})

it.each([
  [101, '/ws?a', { origin: 'https://app.example' }],
  [101, '/ws', { origin: 'http://localhost', host: 'localhost' }],
  [403, '/ws', { origin: 'https://other.example' }],
  [403, '/ws', { origin: 'null' }],
  [403, '/ws', { origin: 'http://rebound.example', host: 'rebound.example' }],
  [400, '/ws', { 'sec-websocket-key': 'short' }],
  [200, '/livez', {}],
  [200, '/livez', { upgrade: 'h2c' }],
])('responds with %i to an upgrade of %s with %j', async (status, path, extra) => {
  const key = Buffer.alloc(16).toString('base64')
  const headers = { connection: 'upgrade', upgrade: 'websocket', 'sec-websocket-version': '13', 'sec-websocket-key': key, ...extra }
  const request = http.get(cluster().url(path), { headers, agent: false })
  const [response] = (await Promise.race([once(request, 'response'), once(request, 'upgrade')])) as [http.IncomingMessage]
  response.socket.destroy()
  expect(response.statusCode).toBe(status)
})

it('requires credentials for an unknown host name, even if authentication is optional', async () => {
  const [node] = (await guardedNodes(1, { mode: 'optional' })) as [TestNode]
  await node.start()
  const rebound = () => stompAt(`ws://${node.address}`, { headers: { host: 'rebound.example' } })
  await stompAt(`ws://${node.address}`).connect()
  await expect(rebound().connect({ login: 'guest', passcode: 'guest' })).rejects.toThrow('not a known name')
  await rebound().connect({ login: ADMIN.user, passcode: ADMIN.password })
})

it('accepts a client certificate, except from a page that only the origin * allows', async () => {
  const [node] = (await guardedNodes(1)) as [TestNode]
  await giveCertificate(node, { clientAuth: 'want' })
  node.settings = { ...node.settings, corsOrigins: ['*'] }
  await node.start()
  const { cert, key } = certificate({ commonName: ADMIN.user })
  for (const scheme of ['tls', 'wss']) await stompAt(`${scheme}://${node.address}`, { cert, key }).connect()
  await expect(stompAt(`wss://${node.address}`, { cert, key, origin: 'https://other.example' }).connect()).rejects.toThrow('cors_origins')
})

it('keeps the bytes that a paused socket has received before a reset', async () => {
  await using server = net.createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const client = net.connect((server.address() as net.AddressInfo).port, '127.0.0.1')
  const [socket] = (await once(server, 'connection')) as [net.Socket]
  const wire = socketWire(socket.on('error', () => {}))
  const chunks: string[] = []
  const ended = new Promise<void>((resolve, failed) =>
    wire.listen({ received: (chunk) => chunks.push(String(chunk)), ended: resolve, failed }),
  )
  wire.setReading(false)
  client.write(SEND)
  await expect.poll(() => socket.readableLength).toBe(SEND.length)
  client.resetAndDestroy()
  await ended
  expect(chunks.join('')).toBe(SEND)
})

it('counts connections, and closes them when the node stops', async () => {
  const own = await Deployment.open()
  const clients = await Promise.all(WIRES.map((wire) => stompTo(own, { wire })))
  expect(await (await own.fetch('/metrics')).text()).toContain('tidemark_node_protocol_connections{protocol="stomp"} 2')
  await own.entry.stop()
  for (const client of clients) expect(await client.error()).toContain('CONNECTION_FORCED')
})
