/**
 * Commits the output of finished handlers together with their offsets, for effectively-once delivery.
 *
 * One transaction is in progress at a time. Handlers that finish in the meantime join the next one. A handler's output stays in memory until
 * a committed offset covers its record, so a failed transaction is sent again without calling any handler.
 *
 * If the cluster refuses a transaction's records, its outputs are committed in halves, in offset order, until the refused one is found.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { backoffMs, type RetryRuntime, sleep } from '../../protocol/retry.ts'
import { nextTurn } from '../../runtime/turns.ts'
import { placeOf } from '../serialization.ts'
import type { TransactionBuffer } from '../transactions/buffer.ts'
import type { TransactionRunner } from '../transactions/runner.ts'
import { isTransientFailure, RECORD_CODES, TOPIC_CODES } from '../transactions/transient-errors.ts'
import type { Message } from '../types.ts'
import { type Commits, isFencing } from './commits.ts'
import { OffsetEnlistment } from './offset-enlistment.ts'
import type { PartitionState, Work } from './partition-state.ts'
import type { GroupWarnings } from './warnings.ts'

/** The memory for uncommitted output. Each running handler can exceed it by its own output. */
export const UNCOMMITTED_BYTES_MAX: number = 32 * 1024 * 1024

/** The approximate memory use of a handler's output without its records. */
const OUTPUT_OVERHEAD_BYTES = 512

export interface Output {
  readonly work: Work
  /** The offset of the input record. */
  readonly offset: bigint
  buffer: TransactionBuffer
  /** The input record, if it is dead-lettered when the cluster refuses this output. */
  input?: Message<unknown, unknown> | undefined
}

export interface TransactionalCommitsParts {
  readonly group: string
  readonly runner: TransactionRunner
  readonly runtime: RetryRuntime
  readonly commits: Commits
  readonly warnings: GroupWarnings
  /** Creates the output that dead-letters a record. */
  readonly deadLetter?: ((error: unknown, input: Message<unknown, unknown>) => Promise<TransactionBuffer>) | undefined
  /** Aborted when the member leaves. */
  readonly leaving: AbortSignal
  /** Called after an error that no further transaction can overcome. */
  readonly failed: (error: TidemarkError) => void
}

export class TransactionalCommits {
  /** The error that has stopped all commits. */
  failure: TidemarkError | undefined
  /** Called when `isFull` or `mayStart` may have changed. */
  onCapacity: () => void = () => {}
  readonly #parts: TransactionalCommitsParts
  /** The uncommitted output of each partition, in the order in which its handlers finished. */
  readonly #outputs = new Map<PartitionState, Output[]>()
  /** The partitions whose finished work goes beyond their committed offset. */
  readonly #due = new Set<PartitionState>()
  /** The partitions whose output was dropped. Their offsets must not be committed any more. */
  readonly #dropped = new WeakSet<PartitionState>()
  /** The outputs among which one was refused, in offset order. They are the oldest uncommitted outputs of their partitions. */
  #suspects: readonly Output[] = []
  #sizeBytes = 0
  #isSending = false
  /** True from a transaction with an unknown outcome until the next one commits. */
  #isOutcomeUnknown = false
  #progress: PromiseWithResolvers<void> | undefined

  constructor(parts: TransactionalCommitsParts) {
    this.#parts = parts
  }

  get isFull(): boolean {
    return this.#sizeBytes >= UNCOMMITTED_BYTES_MAX
  }

  /**
   * Whether a handler may start. If the memory is full and no transaction is freeing any, the output is waiting for earlier records. Only
   * the first unfinished record of a partition may start then.
   */
  mayStart(work: Work): boolean {
    return !this.isFull || (!this.#isSending && work.assigned.watermark.first === work)
  }

  /** Keeps a handler's output. Call it before the work is marked as finished. */
  add(output: Output): void {
    const { assigned } = output.work
    if (output.buffer.isEmpty || this.#dropped.has(assigned)) return
    const outputs = this.#outputs.get(assigned)
    if (outputs === undefined) this.#outputs.set(assigned, [output])
    else outputs.push(output)
    this.#sizeBytes += sizeOf(output)
  }

  /** Includes the partition's finished work in the next transaction. */
  request(assigned: PartitionState): void {
    if (assigned.watermark.low <= assigned.committed || this.#dropped.has(assigned) || this.failure !== undefined) return
    this.#due.add(assigned)
    if (!this.#isSending) void this.#send()
  }

  /** Resolves when the partition's committed offset has reached `offset`, or never will. Returns whether it has. */
  async whenCommitted(assigned: PartitionState, offset: number): Promise<boolean> {
    this.request(assigned)
    while (assigned.committed < offset && !this.#dropped.has(assigned) && this.failure === undefined)
      await (this.#progress ??= Promise.withResolvers()).promise
    return assigned.committed >= offset
  }

  /** Discards the output of a partition that the member can no longer commit. Its next owner processes those records again. */
  drop(assigned: PartitionState): void {
    this.#dropped.add(assigned)
    this.#due.delete(assigned)
    this.#release(assigned, Number.POSITIVE_INFINITY)
    this.#notify()
  }

  async #send(): Promise<void> {
    const { runtime, leaving, failed } = this.#parts
    this.#isSending = true
    // Lets the handlers that finish in this event loop turn share the transaction.
    await nextTurn(runtime.timers)
    for (let failureCount = 0; this.#due.size > 0 && this.failure === undefined && !leaving.aborted;) {
      const error = await this.#commitDue()
      failureCount = error === undefined ? 0 : failureCount + 1
      if (this.failure !== undefined) failed(this.failure)
      this.#notify()
      if (error !== undefined)
        await sleep(backoffMs(failureCount, runtime.random, error.retryAfterMs), runtime.timers, leaving).catch(() => {})
    }
    this.#isSending = false
    this.#notify()
  }

  /** Runs one transaction, and returns its error if the next one must back off. */
  async #commitDue(): Promise<TidemarkError | undefined> {
    const { group, runner, commits, leaving } = this.#parts
    const partitions = [...this.#due]
    const enlistment = new OffsetEnlistment(group, commits, this.#isOutcomeUnknown)
    const covered = this.#enlist(enlistment)
    const buffers = covered.map(({ buffer }) => buffer)
    const afterStaging = this.#isOutcomeUnknown ? uncommittedFilter(covered, enlistment) : undefined
    try {
      await runner.commit(buffers, [enlistment], { signal: leaving, afterStaging })
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (covered.length > 0 && isRefusal(error, enlistment)) {
        await this.#onRefused(error, covered, enlistment)
        return undefined
      }
      this.#onFailure(error, enlistment)
      return error
    }
    this.#onCommitted(partitions)
    return undefined
  }

  /** Adds the offsets of the next transaction, and returns the outputs that they cover. */
  #enlist(enlistment: OffsetEnlistment): Output[] {
    this.#suspects = this.#suspects.filter(({ work }) => work.nextOffset > work.assigned.committed && !this.#dropped.has(work.assigned))
    const half = this.#suspects.slice(0, Math.ceil(this.#suspects.length / 2))
    for (const { work } of half) enlistment.add(work.assigned, work.nextOffset, work.leaderEpoch)
    if (half.length > 0) return half
    return [...this.#due].flatMap((assigned) => {
      const { low, leaderEpoch } = assigned.watermark
      enlistment.add(assigned, low, leaderEpoch)
      return this.#outputs.get(assigned)?.filter(({ work }) => work.nextOffset <= low) ?? []
    })
  }

  #onCommitted(partitions: Iterable<PartitionState>): void {
    this.#isOutcomeUnknown = false
    for (const assigned of partitions) {
      this.#release(assigned, assigned.committed)
      if (assigned.watermark.low <= assigned.committed) this.#due.delete(assigned)
    }
  }

  /** Narrows down which output the cluster has refused. Once it is found, dead-letters its input or fails the consumer. */
  async #onRefused(error: TidemarkError, covered: readonly Output[], { results }: OffsetEnlistment): Promise<void> {
    if (this.#isOutcomeUnknown) {
      // Records are written only after staging has revealed what the earlier transaction committed.
      if (results.length === 0) this.failure = error
      for (const { assigned, committed } of results) assigned.onTransactionCommit(committed)
      return this.#onCommitted(results.map(({ assigned }) => assigned))
    }
    this.#suspects = covered.toSorted((a, b) => a.work.nextOffset - b.work.nextOffset)
    const output = covered[0] as Output
    if (covered.length > 1) return
    try {
      const { deadLetter } = this.#parts
      // An error that concerns a whole topic would dead-letter every record.
      if (deadLetter === undefined || output.input === undefined || !RECORD_CODES.has(error.code)) throw error
      const buffer = await deadLetter(refusedError(output, error), output.input)
      if (this.#dropped.has(output.work.assigned)) return
      this.#sizeBytes -= sizeOf(output)
      output.buffer = buffer
      output.input = undefined
      this.#sizeBytes += sizeOf(output)
    } catch (caught) {
      this.failure = refusedError(output, TidemarkError.from(caught))
    }
  }

  #onFailure(error: TidemarkError, { results }: OffsetEnlistment): void {
    // Only a transaction with all finished work can resolve an unknown outcome.
    this.#suspects = []
    const fenced = results.filter((result) => result.error !== undefined && isFencing(result.error))
    // The heartbeats are about to remove a fenced partition. One that is being released waits for this commit instead, so give it up.
    for (const { assigned } of fenced) if (assigned.state === 'releasing') this.drop(assigned)
    if (error.outcome === 'indeterminate') this.#isOutcomeUnknown = true
    else if (fenced.length === 0 && !isTransientFailure(error) && !this.#parts.leaving.aborted) this.failure = error
    if (this.failure === undefined && fenced.length === 0 && !this.#parts.leaving.aborted)
      this.#parts.warnings.commitFailed([...this.#due], error)
  }

  /** Frees the partition's output below `offset`. */
  #release(assigned: PartitionState, offset: number): void {
    const kept: Output[] = []
    for (const output of this.#outputs.get(assigned) ?? []) {
      if (output.work.nextOffset > offset) kept.push(output)
      else this.#sizeBytes -= sizeOf(output)
    }
    if (kept.length === 0) this.#outputs.delete(assigned)
    else this.#outputs.set(assigned, kept)
  }

  #notify(): void {
    this.#progress?.resolve()
    this.#progress = undefined
    this.onCapacity()
  }
}

/**
 * Resolves an unknown outcome. Staging returns the committed offsets once the earlier transaction has ended. The output below them was
 * committed by that transaction, and must not be written again.
 */
function uncommittedFilter(outputs: readonly Output[], enlistment: OffsetEnlistment): (buffer: TransactionBuffer) => boolean {
  const works = new Map(outputs.map(({ buffer, work }) => [buffer, work]))
  let results: OffsetEnlistment['results'] | undefined
  let committed = new Map<PartitionState, number>()
  return (buffer) => {
    if (results !== enlistment.results) committed = new Map(enlistment.results.map((result) => [result.assigned, result.committed]))
    results = enlistment.results
    const { assigned, nextOffset } = works.get(buffer) as Work
    return nextOffset > (committed.get(assigned) as number)
  }
}

/** Whether a transaction failed because of its records, and not because of its offsets or the state of the cluster. */
function isRefusal(error: TidemarkError, { results }: OffsetEnlistment): boolean {
  if (error.outcome === 'indeterminate' || isTransientFailure(error) || results.some((result) => result.error !== undefined)) return false
  return RECORD_CODES.has(error.code) || TOPIC_CODES.has(error.code)
}

function refusedError({ work, offset }: Output, cause: TidemarkError): TidemarkError {
  const { topic, partition } = work.assigned
  const detail = `the output for the record ${topic}-${partition} at offset ${offset} cannot be written: ${cause.message}`
  return new TidemarkError(cause.code, detail, { cause, outcome: 'failed', record: placeOf(topic, partition, Number(offset)) })
}

function sizeOf({ buffer, input }: Output): number {
  return buffer.sizeBytes + (input?.raw?.length ?? 0) + (input?.rawKey?.length ?? 0) + OUTPUT_OVERHEAD_BYTES
}
