/**
 * The pending acknowledgements of one partition. Also tracks how many bytes become readable when the high watermark advances, which parked
 * fetches need.
 */
import type { TidemarkError } from '../../protocol/errors.ts'
import { OffsetWaiters, type Reached } from './offset-waiters.ts'

/**
 * The state that all records below an offset must reach before an acknowledgement is sent:
 *
 * - `committed`: below the high watermark.
 * - `durable`: stored on this node as the topic's `durability` requires.
 * - `deleted`: removed from every in-sync replica.
 */
export type AckCondition = 'committed' | 'durable' | 'deleted'

/**
 * Maximum number of uncommitted appends that are tracked individually. Further appends are merged into the last entry, because their number
 * is unbounded while the ISR is too small to commit.
 */
const UNCOMMITTED_MAX = 1000

export class Acknowledgements {
  readonly #waiters: Readonly<Record<AckCondition, OffsetWaiters>> = {
    committed: new OffsetWaiters(),
    durable: new OffsetWaiters(),
    deleted: new OffsetWaiters(),
  }
  /** Appends above the high watermark, in order of offset. */
  #uncommitted: { readonly endOffset: number; readonly bytes: number }[] = []

  /** The number of pending acknowledgements. */
  get size(): number {
    return this.#waiters.committed.size + this.#waiters.durable.size + this.#waiters.deleted.size
  }

  /**
   * True if a request is waiting for the followers to delete records. That is rare, so the append path tests this first and usually skips
   * computing the deleted offset.
   */
  get awaitsDeletion(): boolean {
    return this.#waiters.deleted.size > 0
  }

  appended(endOffset: number, bytes: number): void {
    const last = this.#uncommitted.length < UNCOMMITTED_MAX ? undefined : this.#uncommitted.pop()
    this.#uncommitted.push({ endOffset, bytes: bytes + (last?.bytes ?? 0) })
  }

  /** Calls `reached` once `condition` holds for all records below `offset`. The caller must have checked that it does not hold yet. */
  add(condition: AckCondition, offset: number, deadlineMs: number, reached: Reached): void {
    this.#waiters[condition].add(offset, deadlineMs, reached)
  }

  /**
   * Releases the acknowledgements that wait for a commit, after the high watermark has advanced to `offset`. Returns how many bytes became
   * readable.
   */
  committed(offset: number): number {
    this.#waiters.committed.release(offset)
    let bytes = 0
    let count = 0
    for (const append of this.#uncommitted) {
      if (append.endOffset > offset) break
      bytes += append.bytes
      count++
    }
    this.#uncommitted.splice(0, count)
    return bytes
  }

  durable(offset: number): void {
    this.#waiters.durable.release(offset)
  }

  deleted(offset: number): void {
    this.#waiters.deleted.release(offset)
  }

  /** Fails acknowledgements whose deadline (monotonic) has passed. */
  expire(nowMs: number, error: () => TidemarkError): void {
    this.#waiters.committed.expire(nowMs, error)
    this.#waiters.durable.expire(nowMs, error)
    this.#waiters.deleted.expire(nowMs, error)
  }

  /** Fails the waiters for records at or above `fromOffset`, which the log has rolled back. */
  undone(fromOffset: number, error: TidemarkError): void {
    this.#uncommitted = this.#uncommitted.filter((append) => append.endOffset <= fromOffset)
    this.#waiters.committed.rejectFrom(fromOffset, error)
    this.#waiters.durable.rejectFrom(fromOffset, error)
  }

  /** Fails all waiters for a commit, because no record can currently be committed. */
  rejectCommitted(error: TidemarkError): void {
    this.#waiters.committed.rejectFrom(-1, error)
  }

  rejectAll(error: TidemarkError): void {
    this.undone(-1, error)
    this.#waiters.deleted.rejectFrom(-1, error)
  }
}
