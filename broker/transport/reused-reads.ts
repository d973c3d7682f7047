/**
 * Reads a socket into a reused buffer.
 *
 * Node allocates a buffer for each read, so receiving a gigabyte creates a gigabyte of garbage, and buffer allocations trigger full garbage
 * collections. The `onread` option of `net.Socket` avoids this, but only for outgoing connections. This module sets the option's internal
 * fields on an accepted socket. If a Node version stores them differently, the socket is read as usual.
 */
import net from 'node:net'
import { readMemory } from '../../protocol/bytes/read-memory.ts'

interface ReadFields {
  readonly buffer: symbol
  readonly callback: symbol
}

/** The internal fields of `net.Socket`. */
type SocketInternals = net.Socket & {
  readonly _handle?: { useUserBuffer?(buffer: Uint8Array): void } | null
  [field: symbol]: unknown
}

let found: { readonly fields: ReadFields | undefined } | undefined

/** Calls `received` for each chunk. The chunk is only valid until the callback returns. */
export function readReused(socket: net.Socket, received: (chunk: Buffer) => void): void {
  // The `data` event delivers the bytes that are already buffered. It is also the fallback if the reused buffer cannot be installed.
  socket.on('data', received)
  const { fields } = (found ??= { fields: findFields() })
  const internals = socket as SocketInternals
  const handle = internals._handle
  if (fields === undefined || typeof handle?.useUserBuffer !== 'function' || internals[fields.buffer] !== null) return
  const memory = readMemory()
  internals[fields.buffer] = memory
  internals[fields.callback] = (length: number): void => received(memory.subarray(0, length))
  handle.useUserBuffer(memory)
}

/** Finds the symbols under which a socket stores the `onread` option. */
function findFields(): ReadFields | undefined {
  const buffer = Buffer.alloc(1)
  const callback = (): boolean => true
  const probe = new net.Socket({ onread: { buffer, callback } }) as SocketInternals
  const fieldOf = (value: unknown): symbol | undefined => Object.getOwnPropertySymbols(probe).find((field) => probe[field] === value)
  const [ofBuffer, ofCallback] = [fieldOf(buffer), fieldOf(callback)]
  probe.destroy()
  return ofBuffer === undefined || ofCallback === undefined ? undefined : { buffer: ofBuffer, callback: ofCallback }
}
