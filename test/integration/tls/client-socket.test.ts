import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import net from 'node:net'
import tls from 'node:tls'
import { expect, it, onTestFinished, vi } from 'vitest'
import { type ClientSocketOptions, connectSocket } from '../../../runtime/client-socket.ts'
import { TlsClient } from '../../../runtime/tls-client.ts'
import { authority, certificate } from '../tls-support.ts'

const SENT = randomBytes(300_000)

/** Connects to a server that sends `SENT`, and returns the socket once it has closed. */
async function download(memory: Buffer, received: ClientSocketOptions['received']): Promise<net.Socket> {
  const { cert, key } = certificate()
  await using server = tls.createServer({ cert, key }, (accepted) => accepted.resume().end(SENT))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as net.AddressInfo
  const socket = connectSocket({ host: '127.0.0.1', port, tls: new TlsClient({ ca: authority.cert }), readBuffer: () => memory, received })
  await once(socket, 'close')
  return socket
}

it('concurrent TLS connections read into the buffer that they share', async () => {
  const memory = Buffer.alloc(64 * 1024)
  const copies: Buffer[][] = [[], []]
  const receive = (chunks: Buffer[]): Promise<unknown> =>
    download(memory, ({ length }) => chunks.push(Buffer.from(memory.subarray(0, length))))
  await Promise.all(copies.map(receive))
  expect(copies.map((chunks) => Buffer.concat(chunks).equals(SENT))).toEqual([true, true])
})

it("a TLS connection disables Nagle's algorithm", async () => {
  // Node.js has no way to read the socket option.
  const setNoDelay = vi.spyOn(net.Socket.prototype, 'setNoDelay')
  onTestFinished(() => setNoDelay.mockRestore())
  const socket = await download(Buffer.alloc(1024), () => {})
  expect(setNoDelay.mock.contexts.includes(socket)).toBe(true)
})
