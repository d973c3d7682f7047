/** Collects the body of an HTTP response in bounded memory. Leaving a body unfinished closes its connection. */
import type { ByteRange } from './object-store.ts'

export interface ResponseHead {
  /** The scheme, host and port of the server. */
  readonly origin: string
  readonly status: number
  readonly headers: Readonly<Record<string, string>>
}

export function isSuccess({ status }: ResponseHead): boolean {
  return status >= 200 && status < 300
}

/** Copies a range of the body into one preallocated buffer. */
export async function readRange(body: AsyncIterable<Buffer>, { start, length }: ByteRange): Promise<Buffer> {
  const buffer = Buffer.allocUnsafeSlow(length)
  let position = 0
  let filled = 0
  for await (const chunk of body) {
    if (position + chunk.length > start) filled += chunk.copy(buffer, filled, Math.max(0, start - position))
    position += chunk.length
    // A body that ends with the range is read to its end, so that the connection can be reused.
    if (position > start + length) break
  }
  return buffer.subarray(0, filled)
}

/** Collects a body of unknown length, and stops once it has more than `maxBytes`. */
export async function readBounded(body: AsyncIterable<Buffer>, maxBytes: number): Promise<Buffer> {
  const chunks: Buffer[] = []
  let sizeBytes = 0
  for await (const chunk of body) {
    chunks.push(chunk)
    sizeBytes += chunk.length
    if (sizeBytes > maxBytes) break
  }
  return Buffer.concat(chunks, sizeBytes)
}
