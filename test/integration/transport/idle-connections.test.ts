/** Connections that have not completed their handshake. */
import { once } from 'node:events'
import net from 'node:net'
import { setImmediate } from 'node:timers/promises'
import tls from 'node:tls'
import { expect, it, onTestFinished } from 'vitest'
import { API_VERSIONS, METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { silentLog } from '../../../runtime/node.ts'
import { RawClient, requestFrame } from '../../support/raw-kafka-client.ts'
import { startTidemark } from '../../../testing/index.ts'
import { Deployment } from '../topologies.ts'

const MUTE = 1000

const stall = (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)

it('a thousand silent connections are closed, produce one log line, and do not block other clients', async () => {
  const lines: string[] = []
  const log = { ...silentLog, info: (event: string) => void lines.push(event) }
  await using node = await startTidemark({ log, config: { limits: { handshakeTimeoutMs: 1000 } } })
  using client = await RawClient.connect(node.port)
  await client.ask(METADATA, 12, { topics: [] })
  const sockets = Array.from({ length: MUTE }, () => net.connect(node.port, '127.0.0.1').on('error', () => {}))
  for (const socket of sockets) socket.resume()
  let answerCount = 0
  for (; sockets.some(({ closed }) => !closed); answerCount++) await client.ask(METADATA, 12, { topics: [] })
  expect(answerCount).toBeGreaterThan(10)
  expect(lines.filter((event) => event === 'connection.silent')).toHaveLength(1)
})

it('serves a first request that arrived while the node was stalled', async () => {
  await using node = await startTidemark({ config: { limits: { handshakeTimeoutMs: 3000 } } })
  const url = `http://${node.address}/readyz`
  await fetch(url)
  const socket = net.connect(node.port, '127.0.0.1')
  onTestFinished(() => void socket.destroy())
  await once(socket, 'connect')
  // The node has accepted the connection by the time it responds on another one.
  await fetch(url)
  // The next phase of the event loop runs the timers.
  await setImmediate()
  socket.write('GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n')
  stall(3000)
  expect(String(await once(socket, 'data'))).toMatch(/^HTTP\/1.1 /)
})

it('does not count a stall of the node towards the handshake timeout of TLS, Kafka, AMQP or STOMP', async () => {
  const timeoutMs = 4000
  const cluster = await Deployment.secured({ limits: { handshakeTimeoutMs: timeoutMs } })
  const { port } = cluster.entry
  const beginnings = {
    tls: Buffer.from('160301020001', 'hex'),
    kafka: requestFrame(API_VERSIONS, 0, 1, { clientSoftwareName: '', clientSoftwareVersion: '' }),
    amqp: 'AMQP\x00\x00\x09\x01',
    stomp: 'CONNECT\naccept-version:1.2\n',
  }
  const closedEarly: string[] = []
  const startedMs = performance.now()
  const sockets = Object.entries(beginnings).map(([protocol, bytes]) => {
    const socket = protocol === 'tls' ? net.connect(port, '127.0.0.1') : tls.connect(port, '127.0.0.1')
    onTestFinished(() => void socket.destroy())
    socket.write(bytes)
    return socket.resume().on('end', () => performance.now() - startedMs < 1.8 * timeoutMs && closedEarly.push(protocol))
  })
  const ended = Promise.all(sockets.map((socket) => once(socket, 'end')))
  // The node responds to the beginnings of Kafka and AMQP.
  await Promise.all(sockets.slice(1, 3).map((socket) => once(socket, 'data')))
  await cluster.fetch('/livez')
  stall(timeoutMs)
  await ended
  expect(closedEarly).toEqual([])
})
