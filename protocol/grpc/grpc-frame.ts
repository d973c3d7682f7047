/** Builds the gRPC frame of a `ScatterMessage` without copying its large pieces. */
import type { Writable } from 'node:stream'

/** One flag byte (0 for uncompressed) and a four-byte length. */
export const HEADER_BYTES = 5

/** Message pieces below this size are concatenated, because copying them is cheaper than writing each as a separate buffer. */
const JOINED_BELOW_BYTES = 4096

/** Returns the frame as a list of buffers. Large pieces are not copied, so they must not be modified until they are sent. */
export function frameOf(message: { readonly length: number; readonly pieces: readonly Uint8Array[] }, flags = 0): Buffer[] {
  const isSmall = message.length < JOINED_BELOW_BYTES
  const header = Buffer.allocUnsafe(HEADER_BYTES + (isSmall ? message.length : 0))
  header.writeUInt8(flags)
  let at = header.writeUInt32BE(message.length, 1)
  if (isSmall) {
    for (const piece of message.pieces) {
      header.set(piece, at)
      at += piece.length
    }
    return [header]
  }
  const frame: Buffer[] = []
  let small: Uint8Array[] = [header]
  for (const piece of message.pieces) {
    if (piece.length < JOINED_BELOW_BYTES) {
      small.push(piece)
      continue
    }
    if (small.length > 0) frame.push(Buffer.concat(small))
    small = []
    frame.push(Buffer.from(piece.buffer, piece.byteOffset, piece.length))
  }
  if (small.length > 0) frame.push(Buffer.concat(small))
  return frame
}

/** Writes the frame with one system call where possible. `written` is called when the last buffer is written. */
export function writeFrame(
  stream: Pick<Writable, 'cork' | 'uncork' | 'write'>,
  frame: readonly Buffer[],
  written: (error?: Error | null) => void,
): boolean {
  if (frame.length === 1) return stream.write(frame[0], written)
  let isBelowHighWaterMark = true
  stream.cork()
  for (const [index, buffer] of frame.entries())
    isBelowHighWaterMark = index < frame.length - 1 ? stream.write(buffer) : stream.write(buffer, written)
  stream.uncork()
  return isBelowHighWaterMark
}

/** Concatenates a message for grpc-js, which does its own framing. */
export function joinPieces(pieces: readonly Uint8Array[], length: number): Buffer {
  return Buffer.concat(pieces, length)
}
