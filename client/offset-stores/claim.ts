/**
 * A member's claim on the stored offset of one assigned partition.
 *
 * Every write is a compare-and-set on the row's owner and offset. If a write is fenced, or fails in a way that may be temporary, the claim
 * ends and the consumer restarts the partition: it confirms the assignment with the coordinator, claims the row again, and resumes at the
 * stored offset. This one path covers zombies, rewinds, locked databases and commits with an unknown outcome.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { OFFSET_MAX } from '../../protocol/naming/ids.ts'
import { Reject } from '../queue/reject.ts'
import type { TimeSlice } from '../time-slice.ts'
import { type OffsetChange, type OffsetRow, type OffsetTable, StoreError } from './table.ts'

/** The key under which a delivered message or batch holds its `ClaimedWork`. */
export const CLAIMED: unique symbol = Symbol.for('tidemark.offsets.claimed')

/** The consumer's side of a claim. */
export interface ClaimHolder {
  /** Aborts when in-flight work of the partition can no longer be committed. */
  readonly signal: AbortSignal
  readonly slice: TimeSlice
  /** Aborts the partition's in-flight work and resumes at the stored offset. `offset` identifies the write that failed. */
  restart(error: TidemarkError, offset: bigint): void
  /** Aborts the partition's in-flight work and fails the consumer. */
  fail(error: TidemarkError): void
}

/** A delivered message or batch of a claimed partition. */
export interface ClaimedWork {
  readonly claim: Claim
  readonly work: { readonly nextOffset: number; readonly state: string }
  readonly isOrderedByKey: boolean
}

/** A message or a batch. */
export type Delivered = { readonly offset: bigint } | { readonly messages: readonly { readonly offset: bigint }[] }

/** Applies the change and runs the application's statements, in one transaction. */
type Write = (change: OffsetChange) => void | Promise<void>

/** Undefined unless the item comes from a consumer with a built-in offset store. */
export function claimedWorkOf(item: Delivered): ClaimedWork | undefined {
  return (item as { readonly [CLAIMED]?: ClaimedWork } | undefined)?.[CLAIMED]
}

/** Implements `transaction` of the stores. The result is a promise only if the table is asynchronous. */
export function transact(table: OffsetTable, item: Delivered, write: Write): boolean | Promise<boolean> {
  const claimed = claimedWorkOf(item)
  if (claimed === undefined)
    throw new TidemarkError(
      'USAGE',
      '`offsets.transaction` requires a message or a whole batch from a consumer that has this store as `offsets`',
    )
  const firstOffset = 'messages' in item ? item.messages[0]?.offset : item.offset
  return claimed.claim.transact(table, claimed, firstOffset, write)
}

export class Claim {
  readonly #table: OffsetTable
  readonly #row: OffsetRow
  readonly #holder: ClaimHolder
  #offset: bigint | null
  /** Set when this claim must not write any more. */
  #isEnded = false
  #isInTransaction = false
  #checkpoint: Promise<unknown> | undefined
  #lastApplied: ClaimedWork | undefined

  private constructor(table: OffsetTable, row: OffsetRow, holder: ClaimHolder, offset: bigint | null) {
    this.#table = table
    this.#row = row
    this.#holder = holder
    this.#offset = offset
  }

  /** Claims the row, which fences its previous owner. */
  static async take(table: OffsetTable, row: OffsetRow, holder: ClaimHolder): Promise<Claim> {
    const offset = await table.claim(row)
    if (offset !== null && (offset < 0n || offset > BigInt(OFFSET_MAX))) {
      const where = `group ${row.group} in ${row.topic}-${row.partition}`
      throw new TidemarkError('OFFSET_OUT_OF_RANGE', `the stored offset ${offset} of ${where} is outside 0 to 2^53 - 1; correct its row`)
    }
    return new Claim(table, row, holder, offset)
  }

  /** The stored offset: that of the next record to apply. */
  get offset(): bigint | undefined {
    return this.#offset ?? undefined
  }

  /** Stores the start offset if the row has none, so that a later owner does not resolve `start` differently. */
  async initialize(offset: number): Promise<void> {
    if (this.#offset !== null) return
    await this.#table.advance({ ...this.#row, from: null, to: BigInt(offset) })
    this.#offset = BigInt(offset)
  }

  /**
   * Advances the stored offset over records that were finished without a transaction, such as filtered or dead-lettered ones. Otherwise
   * retention could pass the stored offset although the group has no lag. Never rejects.
   */
  async checkpoint(finishedOffset: number): Promise<void> {
    await this.#checkpoint
    if (this.#holder.slice.isSpent()) await this.#holder.slice.next()
    const to = BigInt(finishedOffset)
    if (to > (this.#offset ?? 0n)) await this.#advance(to, to)
  }

  /**
   * Calls `write` to dead-letter a record whose handler has thrown `error`. If the database is to blame, restarts the partition and rethrows
   * the error instead. This covers the statements that a handler runs outside its transaction.
   */
  async deadLetter({ work, isOrderedByKey }: ClaimedWork, error: unknown, write: () => Promise<void>): Promise<void> {
    await this.#checkpoint
    const [stored, to] = [this.#offset ?? 0n, BigInt(work.nextOffset)]
    if (to > stored && !(error instanceof Reject)) {
      const transient = this.#table.transientErrorOf(error)
      // An error such as ECONNREFUSED does not name its service, so probe the database with a write that changes nothing.
      if (transient === undefined) await this.#advance(stored, to)
      else this.#restart(transient, to)
    }
    if (this.#holder.signal.aborted) throw error
    await write()
    // Otherwise each retry of a later record would dead-letter this one again.
    if (!isOrderedByKey) await this.checkpoint(work.nextOffset)
  }

  /** Stores an offset in a transaction of its own, unless another write is running. A failure restarts the partition. */
  async #advance(to: bigint, blockedOffset: bigint): Promise<void> {
    if (this.#isEnded || this.#isInTransaction || this.#checkpoint !== undefined) return
    // The new claim after a restart reports the error if it is permanent.
    const failed = (error: unknown): boolean => this.#restart(TidemarkError.from(error), blockedOffset)
    const result = this.#write(to, (change) => this.#table.advance(change), failed)
    if (typeof result === 'boolean') return
    this.#checkpoint = result.finally(() => (this.#checkpoint = undefined))
    await this.#checkpoint
  }

  transact(table: OffsetTable, claimed: ClaimedWork, firstOffset: bigint | undefined, write: Write): boolean | Promise<boolean> {
    const misuse = this.#misuseOf(table, claimed)
    if (misuse !== undefined && !this.#holder.signal.aborted) this.#fail(new TidemarkError('USAGE', `\`offsets.transaction\` ${misuse}`))
    const apply = (): boolean | Promise<boolean> => this.#apply(claimed, firstOffset, write)
    const ended = (): void => void (this.#isInTransaction = false)
    this.#isInTransaction = true
    let result: boolean | Promise<boolean> = false
    try {
      result = this.#checkpoint?.then(apply) ?? apply()
      return typeof result === 'boolean' ? result : result.finally(ended)
    } finally {
      if (typeof result === 'boolean') ended()
    }
  }

  /** Detects calls that could lose records, because the stored offset covers all earlier records of the partition. */
  #misuseOf(table: OffsetTable, claimed: ClaimedWork): string | undefined {
    if (table !== this.#table) return "was called on a store that is not the consumer's `offsets`"
    if (claimed.isOrderedByKey) return "requires ordering: 'partition', because a stored offset also covers the earlier messages"
    if (this.#isInTransaction) return 'was called while another transaction of the partition was running; await each transaction'
    if (claimed === this.#lastApplied) return 'was called twice for one message or batch; run all statements in one transaction'
    if (claimed.work.state === 'over') return 'was called for a message or batch that was already committed or is no longer being handled'
    return undefined
  }

  #apply(claimed: ClaimedWork, firstOffset: bigint | undefined, write: Write): boolean | Promise<boolean> {
    if (this.#holder.signal.aborted) this.#isEnded = true
    const [stored, to] = [this.#offset ?? 0n, BigInt(claimed.work.nextOffset)]
    if (this.#isEnded || to <= stored) return false
    // After a backward seek, a batch can contain both applied and new records. A restart delivers only the new ones.
    if (firstOffset !== undefined && firstOffset < stored) {
      const { topic, partition } = this.#row
      return this.#restart(new TidemarkError('STALE_MEMBER_EPOCH', `${topic}-${partition} is already applied up to offset ${stored}`), to)
    }
    const failed = (error: unknown): boolean => {
      if (!(error instanceof StoreError)) throw error
      return error.retriable ? this.#restart(error, to) : this.#fail(error)
    }
    return this.#write(to, write, failed, claimed)
  }

  #write(to: bigint, write: Write, failed: (error: unknown) => boolean, applied?: ClaimedWork): boolean | Promise<boolean> {
    const succeeded = (): boolean => {
      this.#offset = to
      this.#lastApplied = applied ?? this.#lastApplied
      return true
    }
    try {
      return write({ ...this.#row, from: this.#offset, to })?.then(succeeded, failed) ?? succeeded()
    } catch (error) {
      return failed(error)
    }
  }

  #restart(error: TidemarkError, offset: bigint): false {
    this.#isEnded = true
    this.#holder.restart(error, offset)
    return false
  }

  #fail(error: TidemarkError): never {
    this.#isEnded = true
    this.#holder.fail(error)
    throw error
  }
}
