/** Carries the bytes of a STOMP connection: directly on its socket, or in a WebSocket (`http/web-sockets.ts`). */
import type net from 'node:net'

export interface WireEvents {
  /** `chunk` is undefined if only `partialBytes` has changed. */
  received(chunk?: Buffer): void
  /** Nothing more will be received. May be repeated. */
  ended(): void
  failed(error: unknown): void
}

export interface Wire {
  /** Why the client must send credentials, even if it has a certificate or may be anonymous. */
  readonly loginReason?: string | undefined
  /** The size of an incomplete WebSocket message. */
  readonly partialBytes: number
  listen(events: WireEvents): void
  setReading(isReading: boolean): void
  /** Calls `sent` later, even if the socket is destroyed. */
  write(frame: Buffer, sent: () => void): void
  end(): void
}

export function socketWire(socket: net.Socket): Wire {
  // A client that has closed its side still gets its receipts.
  socket.allowHalfOpen = true
  return {
    partialBytes: 0,
    listen({ received, ended }) {
      socket.on('data', received).on('end', ended)
      socket.on('close', () => {
        // A client that closes with unread input resets the connection. A paused socket then still holds its last frames.
        socket.off('data', received)
        for (let chunk: unknown = socket.read(); Buffer.isBuffer(chunk); chunk = socket.read()) received(chunk)
        ended()
      })
    },
    setReading: (isReading) => (isReading ? socket.resume() : socket.pause()),
    write: (frame, sent) => socket.write(frame, sent),
    end: () => socket.end(),
  }
}
