/** Many silent connections alongside an active client. */
import net from 'node:net'
import { expect, it } from 'vitest'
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
