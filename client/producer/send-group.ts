/** Tracks the records of one `send` call and settles its promise. */
import { type Outcome, TidemarkError } from '../../protocol/errors.ts'
import { type AbortObserver, observeAbort, unobserveAbort } from '../../runtime/abort.ts'
import type { Receipt } from '../types.ts'
import { emptyWithJson } from '../json-form.ts'

export function receiptOf(topic: string, partition: number, offset: bigint, timestamp: number, deliverAt?: number): Receipt {
  const receipt = emptyWithJson<Receipt>()
  receipt.topic = topic
  receipt.partition = partition
  receipt.offset = offset
  receipt.timestamp = timestamp
  if (deliverAt !== undefined) receipt.deliverAt = deliverAt
  return receipt
}

/** The additional state of a send that its signal can withdraw: see `withdrawal.ts`. */
export interface AbortableSend<Batch = object> {
  /** The batches to which its records were appended. */
  readonly batches: Set<Batch>
  isAborted: boolean
  /** True once one of its delayed records is in a request, from which it cannot be withdrawn. */
  hasDelayedRequest: boolean
  /** Returns true if all records that are still in batches will be removed. */
  withdraw(): boolean
}

export class SendGroup implements AbortObserver {
  readonly promise: Promise<Receipt | Receipt[]>
  readonly abortable: AbortableSend | undefined
  /** Undefined if the promise resolves to a single receipt. */
  readonly #receipts: Receipt[] | undefined
  /** The number of records that have not been acknowledged or failed yet. */
  #pendingCount: number
  /** The number of records that have been neither appended to a batch nor failed by `failRest`. */
  #restCount: number
  #hasAppended = false
  #failure: TidemarkError | undefined
  /** True if at least one record of this send was written, or may have been. */
  #mayBeWritten = false
  #signal: AbortSignal | undefined
  #isSettled = false
  #resolve!: (receipts: Receipt | Receipt[]) => void
  #reject!: (error: unknown) => void

  /** If `isSingle` is true, the promise resolves to one receipt instead of an array of receipts. */
  constructor(recordCount: number, isSingle: boolean, abortable?: AbortableSend) {
    this.abortable = abortable
    this.#receipts = isSingle ? undefined : new Array<Receipt>(recordCount)
    this.#pendingCount = recordCount
    this.#restCount = recordCount
    this.promise = new Promise((resolve, reject) => {
      this.#resolve = resolve
      this.#reject = reject
    })
    if (recordCount === 0) this.#settle(0)
  }

  /** The first error. Once it is set, the remaining records need not be sent. */
  get failure(): TidemarkError | undefined {
    return this.#failure
  }

  /** Counts one more record as appended to a batch. That batch will later report the record's success or failure. */
  appended(): void {
    this.#restCount--
    this.#hasAppended = true
  }

  succeed(index: number, receipt: Receipt): void {
    if (this.#receipts !== undefined) this.#receipts[index] = receipt
    this.#mayBeWritten = true
    this.#settle(1, receipt)
  }

  /**
   * Records the failure of one record. The promise rejects with the first error, but only after every record has succeeded or failed,
   * because the error's `outcome` depends on all of them.
   */
  fail(error: TidemarkError): void {
    this.#failure ??= error
    if (error.outcome !== 'failed') this.#mayBeWritten = true
    this.#settle(1)
  }

  /** Fails all records that have not been appended to a batch. */
  failRest(error: TidemarkError): void {
    const recordCount = this.#restCount
    this.#restCount = 0
    this.#failure ??= error
    this.#settle(recordCount)
  }

  /** Rejects the promise when `signal` aborts. Unless they are withdrawn, records that are already in a batch may still be written. */
  listenTo(signal: AbortSignal): void {
    if (signal.aborted) this.onAbort(signal)
    else if (this.#isSettled) this.#markHandled()
    else {
      this.#signal = signal
      observeAbort(signal, this)
    }
  }

  onAbort(signal: AbortSignal): void {
    const { abortable } = this
    if (abortable !== undefined) abortable.isAborted = true
    const isWithdrawn = abortable?.withdraw() && !abortable.hasDelayedRequest && !this.#mayBeWritten
    const outcome = isWithdrawn || !this.#hasAppended ? 'failed' : 'indeterminate'
    this.#failure ??= new TidemarkError('CANCELLED', undefined, { cause: signal.reason, outcome })
    this.#rejectWith(this.#failure, outcome)
  }

  /** Counts `recordCount` more records as finished. `receipt` is that of the last one, if it succeeded. */
  #settle(recordCount: number, receipt?: Receipt): void {
    this.#pendingCount -= recordCount
    if (this.#pendingCount > 0 || this.#isSettled) return
    if (this.#failure !== undefined) this.#rejectWith(this.#failure, this.#mayBeWritten ? 'indeterminate' : 'failed')
    else {
      this.#markSettled()
      this.#resolve(this.#receipts ?? (receipt as Receipt))
    }
  }

  #markSettled(): void {
    this.#isSettled = true
    if (this.#signal !== undefined) unobserveAbort(this.#signal, this)
  }

  /** A send with a signal may be abandoned by its caller, so its failure is not an unhandled rejection. */
  #markHandled(): void {
    this.promise.catch(() => {})
  }

  #rejectWith(error: TidemarkError, outcome: Outcome): void {
    if (this.#isSettled) return
    this.#markSettled()
    if (this.#signal !== undefined) this.#markHandled()
    const { code, message, cause, retriable, retryAfterMs } = error
    this.#reject(error.outcome === outcome ? error : new TidemarkError(code, message, { cause, retriable, retryAfterMs, outcome }))
  }
}
