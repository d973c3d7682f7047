/** Collects the body of an HTTP response. */
import type { ByteRange } from './object-store.ts'

export interface BodyReader {
  /** Consumes a chunk. Returns false if the rest of the body is not needed. */
  push(chunk: Buffer): boolean
  /** The bytes that were collected. */
  content(): Buffer
}

/** Copies a range of the body into one preallocated buffer. */
export function rangeReader({ start, length }: ByteRange): BodyReader {
  const buffer = Buffer.allocUnsafeSlow(length)
  let position = 0
  let filled = 0
  return {
    push(chunk) {
      if (position + chunk.length > start) filled += chunk.copy(buffer, filled, Math.max(0, start - position))
      position += chunk.length
      // A body that ends with the range is read to its end, so that the connection can be reused.
      return position <= start + length
    },
    content: () => buffer.subarray(0, filled),
  }
}

/** Collects a body of unknown length, and stops once it has more than `maxBytes`. */
export function boundedReader(maxBytes: number): BodyReader {
  const chunks: Buffer[] = []
  let sizeBytes = 0
  return {
    push(chunk) {
      chunks.push(chunk)
      sizeBytes += chunk.length
      return sizeBytes <= maxBytes
    },
    content: () => Buffer.concat(chunks, sizeBytes),
  }
}
