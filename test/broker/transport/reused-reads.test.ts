import { once } from 'node:events'
import net from 'node:net'
import { expect, it } from 'vitest'
import { readReused } from '../../../broker/transport/reused-reads.ts'

/** Sends each piece after the previous one has arrived. Returns copies of the received pieces and the buffers they arrived in. */
async function exchange(pieces: readonly Buffer[], pause: boolean): Promise<{ readonly bytes: Buffer; readonly memories: Set<unknown> }> {
  const server = net.createServer()
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const client = net.connect((server.address() as net.AddressInfo).port, '127.0.0.1')
  const [accepted] = (await once(server, 'connection')) as [net.Socket]
  const total = pieces.reduce((sum, piece) => sum + piece.length, 0)
  const came: Buffer[] = []
  const memories = new Set<unknown>()
  const progress = Promise.withResolvers<void>()
  let bytes = 0
  let sent = 0
  const sendNext = (): void => {
    const piece = pieces[sent++]
    if (piece !== undefined) client.write(piece)
  }
  sendNext()
  // As in protocol detection, the first bytes arrive before reading starts.
  await once(accepted, 'readable')
  readReused(accepted, (chunk) => {
    came.push(Buffer.from(chunk))
    memories.add(chunk.buffer)
    bytes += chunk.length
    if (pause) {
      accepted.pause()
      setImmediate(() => accepted.resume())
    }
    if (bytes === total) progress.resolve()
    else if (bytes >= pieces.slice(0, sent).reduce((sum, piece) => sum + piece.length, 0)) sendNext()
  })
  await progress.promise
  client.destroy()
  await once(accepted, 'close')
  server.close()
  return { bytes: Buffer.concat(came), memories }
}

it.each([false, true])('a socket receives data intact and in order, always in the same buffer (paused in between: %s)', async (pause) => {
  const pieces = [10, 200_000, 1, 70_000, 300_000].map((length, piece) =>
    Buffer.from(Array.from({ length }, (_, at) => (at * 7 + (at >>> 8) + piece) & 0xff)),
  )
  const { bytes, memories } = await exchange(pieces, pause)
  expect(bytes.equals(Buffer.concat(pieces))).toBe(true)
  // Two buffers were used: the reused one, and that of the first piece, which arrived before reading started.
  expect(memories.size).toBe(2)
})
