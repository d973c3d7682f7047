/** Connections that have not sent anything yet. */
import { once } from 'node:events'
import net from 'node:net'
import { setImmediate } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import { METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { silentLog } from '../../../runtime/node.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { startTidemark } from '../../../testing/index.ts'

const MUTE = 1000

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
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3000)
  expect(String(await once(socket, 'data'))).toMatch(/^HTTP\/1.1 /)
})
