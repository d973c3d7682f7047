/** Opens outgoing TCP and TLS connections. */
import net from 'node:net'
import type { TlsClient } from './tls-client.ts'

export type ClientSocket = net.Socket

export interface ClientSocketOptions {
  readonly host: string
  readonly port: number
  /** Undefined for a plaintext connection. */
  readonly tls: TlsClient | undefined
  /** Returns the memory into which a plaintext connection reads. TLS sockets cannot read into a caller-provided buffer. */
  readBuffer(): Buffer
  /** Receives each chunk, which is valid only during the call. */
  received(chunk: Buffer): void
}

export function connectSocket({ host, port, tls, readBuffer, received }: ClientSocketOptions): ClientSocket {
  if (tls !== undefined) return tls.connect(host, port).on('data', received)
  const buffer = readBuffer()
  const callback = (bytes: number): boolean => {
    received(buffer.subarray(0, bytes))
    return true
  }
  return net.connect({ host, port, noDelay: true, onread: { buffer, callback } })
}
