/** One transaction from its start to its result: chooses how to write it, resends it after a transient abort, and handles cancellation. */
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import { backoffMs, cancelled, sleep } from '../../protocol/retry.ts'
import { formatDuration } from '../../protocol/text/units.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { EncodedRecord } from '../producer/record-encoding.ts'
import type { ProducerSettings } from '../producer/settings.ts'
import { Attempt, type AttemptFailure, type AttemptParts } from './attempt.ts'
import { type TopicRecords, TransactionBuffer } from './buffer.ts'
import { ENLIST, type Enlistable, type Enlistment, type Enlistments } from './enlistment.ts'
import type { SingleBatchWriter } from './single-batch.ts'
import type { Transaction } from './types.ts'

/** The maximum number of attempts of a transaction that is aborted for transient reasons. */
const ATTEMPTS_MAX = 4

/** The maximum backoff after `BACKLOG_FULL`. It is long because every attempt leaves aborted records in the other partitions. */
const BACKLOG_BACKOFF_MAX_MS = 5000

export interface TransactionParts extends AttemptParts {
  readonly singleBatch: SingleBatchWriter
}

/** Both fail the transaction, unless its commit has already been requested. */
export interface TransactionControl {
  readonly signal?: AbortSignal | undefined
  readonly timeoutMs?: number | undefined
}

/** Decides whether the records of a buffer are written. */
export type BufferFilter = (buffer: TransactionBuffer) => boolean

export class RunningTransaction {
  readonly #parts: TransactionParts
  readonly #settings: () => ProducerSettings
  /** The buffer whose queues determine the delivery timeout. */
  #timeoutSource: TransactionBuffer | undefined
  readonly #signal: AbortSignal | undefined
  readonly #timer: Timer | undefined
  readonly #onAbort = (): void => this.cancel(cancelled(this.#signal, 'failed'))
  #attempt: Attempt
  #cancellation: TidemarkError | undefined
  /** The `BACKLOG_FULL` that ended an earlier attempt. */
  #backlogError: TidemarkError | undefined
  /** True if records were sent ahead. They are no longer in memory, so the transaction cannot be resent. */
  #isSentAhead = false

  /** The caller must call `dispose`. */
  constructor(parts: TransactionParts, settings: ProducerSettings, { signal, timeoutMs }: TransactionControl) {
    this.#parts = parts
    this.#settings = () => {
      const deliveryTimeoutMs = this.#timeoutSource?.deliveryTimeoutMs
      return deliveryTimeoutMs === undefined ? settings : { ...settings, deliveryTimeoutMs }
    }
    this.#signal = signal
    this.#attempt = new Attempt(parts, this.#settings)
    if (timeoutMs !== undefined)
      this.#timer = parts.client.runtime.timers.after(timeoutMs, () =>
        this.cancel(this.#attempt.backlogError ?? this.#backlogError ?? timedOut(timeoutMs)),
      )
    if (signal?.aborted) this.#onAbort()
    else signal?.addEventListener('abort', this.#onAbort, { once: true })
  }

  cancel(error: TidemarkError): void {
    this.#cancellation ??= error
    this.#attempt.fail(error)
  }

  dispose(): void {
    this.#timer?.cancel()
    this.#signal?.removeEventListener('abort', this.#onAbort)
  }

  /** Calls `work` and commits its buffer. If the transaction fails first, this rejects without waiting for `work`. */
  async run<Result>(
    work: (tx: Transaction) => Result | PromiseLike<Result>,
    bufferBytes: number,
    hasDeliveryTimeout: boolean,
  ): Promise<Result> {
    if (this.#cancellation !== undefined) {
      this.#reportEarlyFailure([])
      throw this.#cancellation
    }
    const attempt = this.#attempt
    const buffer = new TransactionBuffer(this.#parts.client, bufferBytes, (records) => {
      this.#isSentAhead = true
      return attempt.sendAhead(records)
    })
    if (!hasDeliveryTimeout) this.#timeoutSource = buffer
    let result: Result
    try {
      result = await new Promise<Result>((resolve, reject) => {
        attempt.failed.addEventListener('abort', reject, { once: true })
        buffer.fill(work).then(resolve, reject)
      })
    } catch (thrown) {
      const hasFailedFirst = attempt.failed.aborted
      buffer.discard()
      this.#reportEarlyFailure(buffer.acknowledged)
      const { error } = await attempt.abort(new TidemarkError('TRANSACTION_ABORTED'))
      throw hasFailedFirst ? error : thrown
    }
    await this.commit([buffer], [])
    return result
  }

  async commit(buffers: readonly TransactionBuffer[], given: readonly Enlistment[], isIncluded?: BufferFilter): Promise<void> {
    const enlistments = [...given]
    let error: TidemarkError | undefined
    try {
      this.#enlist(buffers, enlistments)
    } catch (caught) {
      this.#reportEarlyFailure(buffers.flatMap(({ acknowledged }) => acknowledged))
      this.#attempt.fail(caught)
    }
    const { failed, fail } = this.#attempt
    const admissions = enlistments.flatMap((enlistment) => enlistment.admit?.(failed) ?? [])
    if (admissions.length > 0) await Promise.all(admissions).catch(fail)
    try {
      await this.#write(isIncluded ? () => mergedRecords(buffers.filter(isIncluded)) : mergedRecords(buffers), enlistments)
    } catch (caught) {
      error = TidemarkError.from(caught)
      error = withOutcome(error, error.outcome ?? 'failed')
    }
    for (const enlistment of enlistments) enlistment.ended?.(error)
    if (error !== undefined) throw error
  }

  #reportEarlyFailure(enlistables: readonly Enlistable[]): void {
    const acknowledged = enlistables.filter(({ isRunMessage }) => isRunMessage !== true)
    for (const listener of this.#parts.client.earlyFailureListeners) listener(acknowledged)
  }

  /** Adds the enlistments of the acknowledged messages and jobs to `all`. */
  #enlist(buffers: readonly TransactionBuffer[], all: Enlistment[]): void {
    const byOwner = new Map<object, Enlistment>()
    const enlistments: Enlistments = {
      client: this.#parts.client,
      of: <E extends Enlistment>(owner: object, create: () => E): E => {
        const known = byOwner.get(owner)
        if (known !== undefined) return known as E
        const created = create()
        byOwner.set(owner, created)
        all.push(created)
        return created
      },
    }
    for (const { acknowledged } of buffers) for (const message of acknowledged) message[ENLIST](enlistments)
  }

  async #write(records: TopicRecords | (() => TopicRecords), enlistments: readonly Enlistment[]): Promise<void> {
    const isSimple = !this.#isSentAhead && !this.#attempt.failed.aborted && enlistments.length === 0
    if (isSimple && typeof records !== 'function' && records.size <= 1 && (await this.#writeSingleBatch(records))) return
    for (let count = 1; ; count++) {
      const failure = await this.#commitWhenRoom(records, enlistments)
      if (failure === undefined) return
      if (!failure.isTransient || this.#isSentAhead || count === ATTEMPTS_MAX) throw failure.error
      if (this.#cancellation !== undefined) throw this.#cancellation
      this.#attempt = new Attempt(this.#parts, this.#settings)
    }
  }

  /** Commits the attempt, and repeats it after `BACKLOG_FULL` until the delivery timeout. */
  async #commitWhenRoom(...contents: Parameters<Attempt['commit']>): Promise<AttemptFailure | undefined> {
    const { clock, random, timers } = this.#parts.client.runtime
    const deadlineMs = clock.monotonic() + this.#settings().deliveryTimeoutMs
    for (let count = 1; ; count++) {
      const failure = await this.#attempt.commit(...contents)
      if (failure?.error.code !== 'BACKLOG_FULL' || this.#isSentAhead || this.#cancellation !== undefined) return failure
      const remainingMs = deadlineMs - clock.monotonic()
      if (remainingMs <= 0) return failure
      this.#backlogError = failure.error
      this.#attempt = new Attempt(this.#parts, this.#settings)
      // A cancellation ends the backoff, and the new attempt reports it.
      await sleep(Math.min(remainingMs, backoffMs(count, random, 0, BACKLOG_BACKOFF_MAX_MS)), timers, this.#attempt.failed).catch(() => {})
      if (clock.monotonic() >= deadlineMs) return failure
    }
  }

  /** Returns false if the records, which are for at most one topic, need a coordinator. */
  async #writeSingleBatch([only]: TopicRecords): Promise<boolean> {
    try {
      return only === undefined || (await this.#parts.singleBatch.write(...only, this.#settings(), this.#attempt.failed))
    } catch (caught) {
      const { code, outcome = 'failed' } = TidemarkError.from(caught)
      if (code !== 'CANCELLED' || this.#cancellation === undefined) throw caught
      if (outcome === 'failed') throw this.#cancellation
      // The batch cannot be recalled, so the transaction was not aborted.
      const { code: reason, cause } = this.#cancellation
      const detail = 'the transaction was cancelled or timed out while its batch was being written, so it may have committed'
      throw new TidemarkError(reason === 'TRANSACTION_ABORTED' ? 'DELIVERY_TIMED_OUT' : reason, detail, { cause, outcome })
    }
  }
}

function mergedRecords(buffers: readonly TransactionBuffer[]): TopicRecords {
  if (buffers.length === 1) return (buffers[0] as TransactionBuffer).records
  const merged = new Map<string, EncodedRecord[]>()
  for (const buffer of buffers)
    for (const [topic, records] of buffer.records) {
      const all = merged.get(topic) ?? []
      merged.set(topic, all)
      for (const record of records) all.push(record)
    }
  return merged
}

function timedOut(timeoutMs: number): TidemarkError {
  const detail = `the transaction was aborted after its timeout of ${formatDuration(timeoutMs)}`
  return new TidemarkError('TRANSACTION_ABORTED', detail, { outcome: 'failed' })
}
