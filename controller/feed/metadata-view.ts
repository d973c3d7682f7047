/** A node's view of the cluster metadata: its current image, the change listeners, and the requests waiting for a newer version. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataBatch, MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import type { Timers } from '../../runtime/runtime.ts'
import { type Applied, applyBatch } from '../metadata/apply.ts'
import { checkFeatureLevel } from '../metadata/feature-levels.ts'
import { EMPTY_IMAGE, type MetadataDelta, type MetadataImage } from '../metadata/image.ts'
import { compareImages, imageFromSnapshot, type LazySnapshot, lazySnapshot } from '../metadata/snapshot.ts'
import type { LogFollower } from './metadata-log.ts'

/** Maximum number of requests waiting for newer metadata. Each uses a few hundred bytes, and every change scans all of them. */
export const WAITERS_MAX = 10_000

/** Called for every change, in order. If it throws, the metadata log fails, because the node has applied only part of the change. */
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

  /** Calls `listener` after every change, in order. Returns a function that unsubscribes. */
  subscribe(listener: MetadataListener): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  /**
   * Resolves when the image is newer than `version`, `timeoutMs` elapses, `signal` is aborted, or the view is closed. Rejects with `BUSY`
   * if too many requests are waiting.
   */
  async waitForVersion(version: number, options: { readonly timeoutMs: number; readonly signal?: AbortSignal }): Promise<void> {
    if (this.#isClosed || this.#image.version > version) return
    await this.#waiters.wait(version, options)
  }

  apply(offset: number, batch: MetadataBatch): void {
    this.#update(() => applyBatch(this.#image, offset, batch))
  }

  load(snapshot: MetadataSnapshot): void {
    this.#update(() => {
      const image = imageFromSnapshot(snapshot)
      return { image, delta: compareImages(this.#image, image) }
    })
  }

  takeSnapshot(): LazySnapshot {
    return lazySnapshot(this.#image)
  }

  /** Releases all waiting requests and removes all listeners. */
  close(): void {
    this.#isClosed = true
    this.#waiters.releaseAll()
    this.#listeners.clear()
  }

  #update(next: () => Applied): void {
    const { image, delta } = applyOrFail(next)
    this.#image = image
    for (const listener of [...this.#listeners]) listener(image, delta)
    this.#waiters.reached(image.version)
  }
}

/**
 * Runs `next`, which computes the next image. Throws `DATA_DIR_INVALID` if that fails or the image's feature level is unsupported. A newer
 * version of tidemark wrote such metadata, and this version must not append to it.
 */
function applyOrFail(next: () => Applied): Applied {
  try {
    const applied = next()
    checkFeatureLevel(applied.image)
    return applied
  } catch (error) {
    if (TidemarkError.is(error) && error.code === 'DATA_DIR_INVALID') throw error
    const message = thrownMessage(error)
    throw new TidemarkError('DATA_DIR_INVALID', `the metadata log cannot be applied: ${message}. Nothing was added to it`, { cause: error })
  }
}

interface Waiter {
  /** The waiter is released by an image newer than this version. */
  readonly version: number
  readonly release: () => void
}

/** The parked requests of the metadata long poll. */
class VersionWaiters {
  readonly #timers: Pick<Timers, 'after'>
  readonly #waiters = new Set<Waiter>()

  constructor(timers: Pick<Timers, 'after'>) {
    this.#timers = timers
  }

  /**
   * Resolves on an image newer than `version`, the timeout, an abort or `releaseAll`. Rejects with `BUSY` if too many requests are waiting.
   */
  async wait(version: number, options: { readonly timeoutMs: number; readonly signal?: AbortSignal }): Promise<void> {
    const { timeoutMs, signal } = options
    if (signal?.aborted || timeoutMs <= 0) return
    if (this.#waiters.size >= WAITERS_MAX)
      throw new TidemarkError('BUSY', `${WAITERS_MAX} requests are already waiting for newer metadata`, { retryAfterMs: 1000 })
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

  /** Releases the requests that are waiting for `version` or an earlier version. */
  reached(version: number): void {
    for (const waiter of this.#waiters) {
      if (version > waiter.version) waiter.release()
    }
  }

  releaseAll(): void {
    for (const waiter of this.#waiters) waiter.release()
  }
}
