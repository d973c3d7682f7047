/** Peers that stall permanently in the middle of a handshake or a request. */
import { once } from 'node:events'
import net from 'node:net'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { startTidemark, type TestTidemark } from '../../testing/index.ts'

let node: TestTidemark

beforeEach(async () => {
  const limits = { handshakeTimeoutMs: 2000, keepaliveIntervalMs: 2000, keepaliveTimeoutMs: 2000, idleTimeoutMs: 4000 }
  node = await startTidemark({ config: { limits } })
})

afterEach(() => node.close())

describe('E08 a peer', () => {
  it.each([
    ['that sends one byte', 'P'],
    ['that sends only the HTTP/2 preface', 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'],
    ['that stalls within the HTTP/2 preface', 'PRI * HTTP/2.0\r\n'],
    ['that stalls within the HTTP/1 headers', 'GET /healthz HTTP/1.1\r\nHost: x\r\n'],
  ])(
    '%s is disconnected without affecting other clients',
    async (_what, bytes) => {
      const socket = net.connect(node.port, node.host)
      socket.on('error', () => {})
      socket.resume()
      await once(socket, 'connect')
      socket.write(bytes)
      await once(socket, 'close')
      expect((await fetch(`http://${node.address}/readyz`)).ok).toBe(true)
    },
    60_000,
  )
})
