/**
 * Buffers for file reads that can be freed explicitly once they have been sent.
 *
 * V8 frees an unused buffer only in a full garbage collection, and consumers that read old records allocate gigabytes of them. `freeRead`
 * immediately frees a buffer from `memoryForRead` and ignores all others, such as tail cache batches. A freed buffer is detached, so a
 * stale reference sees an empty buffer and never other data.
 */
import { isArrayBuffer } from 'node:util/types'

const readBuffers = new WeakSet<ArrayBufferLike>()

export function memoryForRead(bytes: number): Buffer {
  const memory = Buffer.allocUnsafeSlow(bytes)
  readBuffers.add(memory.buffer)
  return memory
}

/** Frees the whole buffer that `part` is a view of. Call it only when nothing uses the buffer any more, including pending I/O. */
export function freeRead(part: Buffer): void {
  const { buffer } = part
  if (readBuffers.delete(buffer) && isArrayBuffer(buffer)) buffer.transfer(0)
}
