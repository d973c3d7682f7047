/**
 * What a node knows of the cluster: the image as far as it has followed the metadata log, the listeners to its changes, and the requests
 * that wait for one.
 */
import { TidemarkError } from '../protocol/errors.ts'
import type { MetadataBatch, MetadataSnapshot } from '../protocol/gen/tidemark/v1/metadata.ts'
import type { Timers } from '../runtime/runtime.ts'
import { type Applied, applyBatch } from './metadata/apply.ts'
import { checkFeatureLevel } from './metadata/feature-levels.ts'
import { EMPTY_IMAGE, type MetadataDelta, type MetadataImage } from './metadata/image.ts'
import { compareImages, imageFromSnapshot, imageToSnapshot } from './metadata/snapshot.ts'
import type { LogFollower } from './metadata-log.ts'

/** Requests that may wait for newer metadata. Each is a few hundred bytes, and every change looks at all of them. */
export const WAITERS_MAX = 10_000

/** Told of every change, in order. Must not throw: the node would have seen half of a change, so its metadata log fails. */
export type MetadataListener = (image: MetadataImage, delta: MetadataDelta) => void

export class MetadataView implements LogFollower {
  readonly #listeners = new Set<MetadataListener>()
  readonly #waiters: VersionWaiters
  #image = EMPTY_IMAGE
  #isClosed = false

  constructor(timers: Timers) {
    this.#waiters = new VersionWaiters(timers)
  }

  get image(): MetadataImage {
    return this.#image
  }

  /** Calls `listener` after every change, in order. Returns how to stop. */
  subscribe(listener: MetadataListener): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /**
   * Resolves when the image is newer than `version`, after `timeoutMs`, when `signal` aborts or the view closes. Rejects with `BUSY` when
   * too many wait.
   */
  async waitForVersion(version: number, options: { readonly timeoutMs: number; readonly signal?: AbortSignal }): Promise<void> {
    if (this.#isClosed || this.#image.version > version) return
    await this.#waiters.wait(version, options)
  }

  apply(offset: number, batch: MetadataBatch): void {
    this.#become(() => applyBatch(this.#image, offset, batch))
  }

  load(snapshot: MetadataSnapshot): void {
    this.#become(() => {
      const image = imageFromSnapshot(snapshot)
      return { image, delta: compareImages(this.#image, image) }
    })
  }

  takeSnapshot(): MetadataSnapshot {
    return imageToSnapshot(this.#image)
  }

  /** Releases every request that waits. */
  close(): void {
    this.#isClosed = true
    this.#waiters.releaseAll()
    this.#listeners.clear()
  }

  #become(next: () => Applied): void {
    const { image, delta } = understood(next)
    this.#image = image
    for (const listener of [...this.#listeners]) listener(image, delta)
    this.#waiters.reached(image.version)
  }
}

/** Throws `DATA_DIR_INVALID` when the metadata cannot be applied. A newer version has written it then, and this one must not add to it. */
function understood(next: () => Applied): Applied {
  try {
    const applied = next()
    checkFeatureLevel(applied.image)
    return applied
  } catch (error) {
    if (TidemarkError.is(error) && error.code === 'DATA_DIR_INVALID') throw error
    const message = error instanceof Error ? error.message : String(error)
    throw new TidemarkError('DATA_DIR_INVALID', `the metadata log cannot be applied: ${message}. Nothing was added to it`, { cause: error })
  }
}

interface Waiter {
  /** It waits for an image newer than this. */
  readonly version: number
  readonly release: () => void
}

/** Requests that wait for newer metadata: the far end of the metadata long poll. */
class VersionWaiters {
  readonly #timers: Pick<Timers, 'after'>
  readonly #waiters = new Set<Waiter>()

  constructor(timers: Pick<Timers, 'after'>) {
    this.#timers = timers
  }

  /**
   * Resolves at the first of: an image newer than `version`, `timeoutMs`, an abort, `releaseAll`. Rejects with `BUSY` when too many wait.
   */
  async wait(version: number, options: { readonly timeoutMs: number; readonly signal?: AbortSignal }): Promise<void> {
    const { timeoutMs, signal } = options
    if (signal?.aborted || timeoutMs <= 0) return
    if (this.#waiters.size >= WAITERS_MAX)
      throw new TidemarkError('BUSY', `${WAITERS_MAX} requests wait for newer metadata already`, { retryAfterMs: 1000 })
    await new Promise<void>((resolve) => {
      const release = (): void => {
        this.#waiters.delete(waiter)
        timer.cancel()
        signal?.removeEventListener('abort', release)
        resolve()
      }
      const waiter = { version, release }
      const timer = this.#timers.after(timeoutMs, release)
      signal?.addEventListener('abort', release)
      this.#waiters.add(waiter)
    })
  }

  /** The image has this version now. */
  reached(version: number): void {
    for (const waiter of this.#waiters) {
      if (version > waiter.version) waiter.release()
    }
  }

  releaseAll(): void {
    for (const waiter of this.#waiters) waiter.release()
  }
}
