/** A reusable buffer for socket reads. By default, Node allocates a new buffer for each read, which creates short-lived garbage. */
import { sep } from 'node:path'

const READ_BYTES = 256 * 1024

/** On Windows, reads of different sockets overlap, so sockets cannot share a buffer. */
const CAN_SHARE = sep === '/'

let shared: Buffer | undefined

/** Returns the read buffer for a socket. It may be shared with other sockets, so copy the data out before the next read. */
export function readMemory(): Buffer {
  return CAN_SHARE ? (shared ??= Buffer.allocUnsafeSlow(READ_BYTES)) : Buffer.allocUnsafeSlow(READ_BYTES / 4)
}
