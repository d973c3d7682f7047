/**
 * Group commit: requests that are waiting at the same time are decided together, in one turn of the controller's
 * request queue, and written as one batch.
 *
 * Each request sees the changes of those before it. A rejected request does not affect the others, but all of them fail if the batch is not
 * committed.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { applyBatch } from '../metadata/apply.ts'
import type { Decision } from '../metadata/decision.ts'
import type { MetadataImage } from '../metadata/image.ts'

/** Maximum records in a shared batch (a few megabytes). A request that produces more gets its own batch. */
const SHARED_RECORDS_MAX = 10_000

interface PendingRequest {
  readonly decide: (image: MetadataImage) => Decision<unknown>
  /** Aborted when the caller cancels the request. */
  readonly signal: AbortSignal | undefined
  readonly result: PromiseWithResolvers<unknown>
  /** The number of request groups that the batcher had completed when this request arrived. */
  readonly sinceTurn: number
}

export interface RequestBatcherParts {
  readonly image: () => MetadataImage
  /**
   * Rejects unless this node is still the leader. Called before a request's error is returned, because a deposed leader may have stale
   * metadata.
   */
  readonly readBarrier: () => Promise<void>
  readonly commit: (records: readonly MetadataRecord[]) => Promise<void>
}

export class RequestBatcher {
  readonly #parts: RequestBatcherParts
  /** Undecided requests, oldest first. */
  #pending: PendingRequest[] = []
  #turnCount = 0

  constructor(parts: RequestBatcherParts) {
    this.#parts = parts
  }

  /**
   * Adds a request, and returns the function to run when the request reaches the front of the controller's queue. That function resolves
   * with the response, which is ready at once if the request was committed together with an earlier one.
   */
  add<Response>(decide: (image: MetadataImage) => Decision<Response>, signal: AbortSignal | undefined): () => Promise<Response> {
    const request = { decide, signal, result: Promise.withResolvers<unknown>(), sinceTurn: this.#turnCount }
    // Avoid an unhandled rejection. The function returned below passes the error to the sender later.
    request.result.promise.catch(() => {})
    this.#pending.push(request)
    return async () => {
      if (this.#pending.includes(request)) await this.#decide()
      return (await request.result.promise) as Response
    }
  }

  async #decide(): Promise<void> {
    const { image, readBarrier, commit } = this.#parts
    const { version } = image()
    const settled: { readonly request: PendingRequest; readonly settle: () => void }[] = []
    const records: MetadataRecord[] = []
    let hasRejection = false
    let draft = image()
    // A request that arrives while the batcher is idle is committed immediately, on its own. Others accumulate during that write.
    const waiting = this.#pending[0]?.sinceTurn === this.#turnCount ? this.#pending.slice(0, 1) : this.#pending
    for (const request of waiting) {
      const { decide, signal, result } = request
      try {
        // Skip a request that its sender has cancelled.
        if (signal?.aborted) throw new TidemarkError('CANCELLED', undefined, { outcome: 'failed' })
        const { records: own, response } = decide(draft)
        if (records.length > 0 && records.length + own.length > SHARED_RECORDS_MAX) break
        // Apply the records as a dry run. A decision that contradicts the image is a bug, and must fail this request rather than corrupt
        // the log. Keep the image version unchanged, because all requests go into one batch.
        if (own.length > 0) draft = { ...applyBatch(draft, version, { records: [...own] }).image, version }
        for (const record of own) records.push(record)
        settled.push({ request, settle: () => result.resolve(response) })
      } catch (rejection) {
        hasRejection = true
        settled.push({ request, settle: () => result.reject(rejection) })
      }
    }
    this.#pending = this.#pending.slice(settled.length)
    try {
      if (hasRejection) await readBarrier()
      if (records.length > 0) await commit(records)
      for (const { settle } of settled) settle()
    } catch (error) {
      for (const { request } of settled) request.result.reject(error)
    } finally {
      this.#turnCount++
    }
  }
}
