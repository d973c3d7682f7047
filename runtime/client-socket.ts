/** Opens outgoing TCP and TLS connections. */
import net from 'node:net'
import type { TlsClient } from './tls-client.ts'

export type ClientSocket = net.Socket

export interface ClientSocketOptions {
  readonly host: string
  readonly port: number
  /** Undefined for a plaintext connection. */
  readonly tls: TlsClient | undefined
  /** Returns the memory into which the connection reads. */
  readBuffer(): Buffer
  /** Receives each chunk, which is valid only during the call. */
  received(chunk: Buffer): void
}

export function connectSocket({ host, port, tls, readBuffer, received }: ClientSocketOptions): ClientSocket {
  const buffer = readBuffer()
  const callback = (bytes: number): boolean => {
    received(buffer.subarray(0, bytes))
    return true
  }
  const onread = { buffer, callback }
  return tls?.connect(host, port, onread) ?? net.connect({ host, port, noDelay: true, onread })
}
