/** The part of a queue's state that serves job options: indexes of its jobs, and the records that only these options need. Pure. */
import type { QueueHold } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { isTimedToken } from '../../../protocol/jobs/job-ids.ts'
import { BLOCKED_JOB_BYTES, DEDUPE_ID, ENTRY_BYTES, FAILED_DEPENDENT, KEY_HOLD_BYTES } from './queue-memory.ts'
import { type CauseRecord, FailureCauses } from '../retries/failure-causes.ts'
import { type KeyHoldRecord, KeyHolds } from '../limits/key-holds.ts'
import { priorityOf } from './ranks.ts'
import { TimeQueue } from './time-queue.ts'
import { type ClaimRecord, ClaimTable, type TableName } from '../deduplication/claim-table.ts'

/** The deduplication ids and the holds of a queue apply to all its partitions. They are stored as the state of this partition. */
export const OPTIONS_PARTITION = -2

/** The options of a tracked job. An object is shared by all versions of its job until the options change, so it also identifies the job. */
export interface StoredOptions {
  /** See `storedTokenOf`. */
  readonly token: string
  /** When the job is overdue unless it has started, in milliseconds since 1970. 0: never. */
  readonly expiresMs: number
  readonly dropsOverdue: boolean
  /** Since when the job has been waiting for its dependencies. 0 if it is not. */
  readonly blockedSinceMs: number
  /** Set if the job was retried after it had failed: the number of its first new attempt. */
  readonly firstAttempt?: number | undefined
  /** Jobs with higher numbers are delivered first. Undefined: 0. */
  readonly priority?: number | undefined
  /** True if the job was admitted before the queue's scan, or the refill of its key's backlog, has reached its record: see `intake.ts`. */
  readonly isAhead?: boolean | undefined
}

/** See `../dependencies/result-holds.ts`, and `QueueHold` for the fields. */
export type ResultHold = Readonly<QueueHold>

export type OptionRecord =
  | ClaimRecord
  | CauseRecord
  | KeyHoldRecord
  | { readonly kind: 'holds'; readonly value: readonly ResultHold[] | null }
  | { readonly kind: 'cancelled-token'; readonly token: string; readonly value: { readonly cancelledMs: number } | null }

type JobWithOptions = { readonly state: string; readonly attempts: number; readonly options?: StoredOptions | undefined } | undefined

export function isBlocked(job: JobWithOptions): boolean {
  return job?.options !== undefined && job.options.blockedSinceMs > 0 && job.state === 'ready'
}

export function isAhead(job: JobWithOptions): boolean {
  return job?.options?.isAhead === true
}

/** When a waiting job is overdue. Infinite if it has no expiry time or has started. */
export function expiryOf(job: JobWithOptions): number {
  return (job?.options !== undefined && job.state === 'ready' && job.attempts === 0 && job.options.expiresMs) || Number.POSITIVE_INFINITY
}

export class OptionState {
  /** The offsets of the unfinished jobs whose ids have no offset, by token. */
  readonly offsets = new Map<string, number>()
  /** The cancellation times of jobs that the queue has not reached, and whose offsets were unknown, by token. */
  readonly cancelled = new Map<string, number>()
  /** `blockedSinceMs` of the blocked jobs, by offset. */
  readonly blocked = new Map<number, number>()
  /** The blocked jobs that `Dependents` has not taken over yet. It removes them from this set. */
  readonly unwatched = new Set<number>()
  /** The waiting jobs by `expiryOf`. */
  readonly expiring = new TimeQueue()
  readonly causes = new FailureCauses()
  readonly keyHolds = new KeyHolds()
  /** The number of tracked jobs that have a priority. */
  prioritizedCount = 0
  #tables: Map<TableName, ClaimTable> | undefined
  #holds: readonly ResultHold[] = []

  get claims(): ClaimTable {
    return this.table('dedupe')
  }

  get ids(): ClaimTable {
    return this.table('ids')
  }

  get announced(): ClaimTable {
    return this.table('announced')
  }

  /** The number of claims in all tables. */
  get claimCount(): number {
    return this.#tables?.values().reduce((count, { size }) => count + size, 0) ?? 0
  }

  get holds(): readonly ResultHold[] {
    return this.#holds
  }

  /** Whether this is the state of `OPTIONS_PARTITION`, which exists without a progress record. */
  get isShared(): boolean {
    return this.claimCount > 0 || this.#holds.length > 0
  }

  get memoryBytes(): number {
    return (
      this.causes.size * FAILED_DEPENDENT.bytes +
      this.claimCount * DEDUPE_ID.bytes +
      this.blocked.size * BLOCKED_JOB_BYTES +
      this.keyHolds.all.size * KEY_HOLD_BYTES +
      this.cancelled.size * ENTRY_BYTES
    )
  }

  get needsBackgroundWork(): boolean {
    return this.claimCount + this.blocked.size + this.cancelled.size + this.causes.size + this.keyHolds.all.size > 0
  }

  table(name: TableName): ClaimTable {
    return (this.#tables ??= new Map()).getOrInsertComputed(name, () => new ClaimTable(name))
  }

  apply(record: OptionRecord): void {
    if (record.kind === 'claims') this.table(record.table).apply(record)
    else if (record.kind === 'cause') this.causes.apply(record)
    else if (record.kind === 'key-hold') this.keyHolds.apply(record)
    else if (record.kind === 'holds') this.#holds = record.value ?? []
    else if (record.value === null) this.cancelled.delete(record.token)
    else this.cancelled.set(record.token, record.value.cancelledMs)
  }

  changed(offset: number, previous: JobWithOptions, after: JobWithOptions): void {
    this.prioritizedCount += Number(priorityOf(after) > 0) - Number(priorityOf(previous) > 0)
    const [oldToken, token] = [previous?.options?.token, after?.options?.token]
    if (oldToken !== token && isTimedToken(oldToken) && this.offsets.get(oldToken) === offset) this.offsets.delete(oldToken)
    if (oldToken !== token && isTimedToken(token) && !this.offsets.has(token)) this.offsets.set(token, offset)
    if (expiryOf(after) !== expiryOf(previous) && Number.isFinite(expiryOf(after))) this.expiring.add(offset, expiryOf(after))
    if (!isBlocked(after)) {
      if (this.blocked.delete(offset)) this.unwatched.delete(offset)
    } else if (after?.options !== previous?.options) {
      this.blocked.set(offset, after?.options?.blockedSinceMs ?? 0)
      this.unwatched.add(offset)
    }
  }

  tombstones(): OptionRecord[] {
    const all = Number.POSITIVE_INFINITY
    return [
      ...(this.#tables?.values().flatMap((table) => table.evict(all, all, all)) ?? []),
      ...Array.from(this.cancelled.keys(), (token): OptionRecord => ({ kind: 'cancelled-token', token, value: null })),
      ...Array.from(this.keyHolds.all.keys(), (key): OptionRecord => ({ kind: 'key-hold', key, value: null })),
      ...this.causes.tombstones({}, this.causes.offsets()),
      ...(this.#holds.length > 0 ? [{ kind: 'holds', value: null } as const] : []),
    ]
  }
}

export function isOptionRecord(record: { readonly kind: string }): record is OptionRecord {
  const { kind } = record
  return kind === 'claims' || kind === 'holds' || kind === 'cancelled-token' || kind === 'cause' || kind === 'key-hold'
}
