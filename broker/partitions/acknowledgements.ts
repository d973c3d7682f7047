/**
 * The acknowledgements of one partition that wait: until records are committed, or durable on this node, or deleted on every replica. Also
 * counts the bytes that become readable, for parked fetches.
 */
import type { TidemarkError } from '../../protocol/errors.ts'
import { OffsetWaiters, type Reached } from './offset-waiters.ts'

/**
 * What an acknowledgement waits for, of all records below an offset. `committed`: they are below the high watermark. `durable`: this node
 * has them as durable as the topic asks. `deleted`: no replica in sync has them any more.
 */
export type Awaited = 'committed' | 'durable' | 'deleted'

/**
 * How many appends are counted one by one. Later ones are counted together, because there may be any number while too few replicas are in
 * sync.
 */
const UNCOMMITTED_MAX = 1000

export class Acknowledgements {
  readonly #waiters: Readonly<Record<Awaited, OffsetWaiters>> = {
    committed: new OffsetWaiters(),
    durable: new OffsetWaiters(),
    deleted: new OffsetWaiters(),
  }
  /** Appends above the high watermark, in order of offset. */
  #uncommitted: { readonly endOffset: number; readonly bytes: number }[] = []

  /** How many acknowledgements wait. */
  get size(): number {
    return this.#waiters.committed.size + this.#waiters.durable.size + this.#waiters.deleted.size
  }

  /** True when an acknowledgement waits for a deletion. That is rare, so that appends need not look for it. */
  get awaitsDeletion(): boolean {
    return this.#waiters.deleted.size > 0
  }

  appended(endOffset: number, bytes: number): void {
    const last = this.#uncommitted.length < UNCOMMITTED_MAX ? undefined : this.#uncommitted.pop()
    this.#uncommitted.push({ endOffset, bytes: bytes + (last?.bytes ?? 0) })
  }

  /** Only for an `offset` above what has been reached. */
  add(what: Awaited, offset: number, deadlineMs: number, reached: Reached): void {
    this.#waiters[what].add(offset, deadlineMs, reached)
  }

  /** The high watermark has moved to `offset`. Returns how many bytes became readable. */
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

  /** The records at and above `fromOffset` are gone from the log. */
  undone(fromOffset: number, error: TidemarkError): void {
    this.#uncommitted = this.#uncommitted.filter((append) => append.endOffset <= fromOffset)
    this.#waiters.committed.rejectFrom(fromOffset, error)
    this.#waiters.durable.rejectFrom(fromOffset, error)
  }

  /** Fails what waits for a commit: for now, no record can be committed. */
  rejectCommitted(error: TidemarkError): void {
    this.#waiters.committed.rejectFrom(-1, error)
  }

  /** Fails every acknowledgement with `error`. */
  dismiss(error: TidemarkError): void {
    this.undone(-1, error)
    this.#waiters.deleted.rejectFrom(-1, error)
  }
}
