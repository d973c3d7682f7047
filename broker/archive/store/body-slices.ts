/** Processes a large request body in slices, so that it does not delay other work on the event loop. */
import { createHash } from 'node:crypto'
import { sleep } from '../../../protocol/retry.ts'
import type { Timers } from '../../../runtime/runtime.ts'
import { Semaphore } from '../../../runtime/semaphore.ts'
import { nextTurn } from '../../../runtime/turns.ts'
import { type IsPaced, PACED_STEP_BYTES, PAUSE_MS } from './pacing.ts'

/** Hashing or encrypting a slice takes about 0.4 ms on a CPU with SHA and AES instructions. */
const SLICE_BYTES_MAX = 512 * 1024
const SLICE_BUFFERS_MAX = 512

/** Groups and splits `parts` into slices of bounded size, without copying. */
export function* slicesOf(parts: readonly Buffer[], isPaced?: IsPaced): Generator<Buffer[]> {
  const sliceBytes = (): number => (isPaced?.() === true ? PACED_STEP_BYTES : SLICE_BYTES_MAX)
  let slice: Buffer[] = []
  let freeBytes = sliceBytes()
  for (const part of parts)
    for (let position = 0; position < part.length;) {
      const piece = part.subarray(position, position + freeBytes)
      slice.push(piece)
      position += piece.length
      freeBytes -= piece.length
      if (freeBytes > 0 && slice.length < SLICE_BUFFERS_MAX) continue
      yield slice
      slice = []
      freeBytes = sliceBytes()
    }
  if (slice.length > 0) yield slice
}

/** Yields the content of an upload, at most one slice per turn of the event loop. */
export async function* piecesOf(parts: readonly Buffer[], timers: Timers, isPaced?: IsPaced): AsyncGenerator<Buffer> {
  for (const slice of slicesOf(parts, isPaced)) {
    await (isPaced?.() === true ? sleep(PAUSE_MS, timers) : nextTurn(timers))
    yield* slice
  }
}

/** Hashes at most one slice per turn of the event loop, however many uploads run at once. */
export class BodyHasher {
  readonly #timers: Timers
  readonly #turn = new Semaphore(1)

  constructor(timers: Timers) {
    this.#timers = timers
  }

  /** Returns the SHA-256 of the concatenation of `parts`, in hexadecimal. */
  async hash(parts: readonly Buffer[], signal: AbortSignal, isPaced?: IsPaced): Promise<string> {
    const hash = createHash('sha256')
    for (const slice of slicesOf(parts, isPaced)) {
      if (isPaced?.() === true) await sleep(PAUSE_MS, this.#timers)
      signal.throwIfAborted()
      await this.#turn.acquire()
      await nextTurn(this.#timers)
      this.#turn.release()
      for (const piece of slice) hash.update(piece)
    }
    return hash.digest('hex')
  }
}
