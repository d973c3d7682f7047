/** Tracks the records of one `send` call and settles its promise. */
import { type Outcome, TidemarkError } from '../../protocol/errors.ts'
import type { Receipt } from '../types.ts'

export class SendGroup {
  readonly promise: Promise<Receipt | Receipt[]>
  readonly #receipts: Receipt[]
  /** The number of records that have not been acknowledged or failed yet. */
  #pendingCount: number
  #appendedCount = 0
  #isRestFailed = false
  #failure: TidemarkError | undefined
  /** True if at least one record of this send was written, or may have been. */
  #mayBeWritten = false
  #isSettled = false
  readonly #isSingle: boolean
  #resolve!: (receipts: Receipt | Receipt[]) => void
  #reject!: (error: unknown) => void

  /** If `isSingle` is true, the promise resolves to one receipt instead of an array of receipts. */
  constructor(recordCount: number, isSingle: boolean) {
    this.#isSingle = isSingle
    this.#receipts = new Array<Receipt>(recordCount)
    this.#pendingCount = recordCount
    this.promise = new Promise((resolve, reject) => {
      this.#resolve = resolve
      this.#reject = reject
    })
    if (recordCount === 0) this.#resolveReceipts()
  }

  /** The first error. Once it is set, the remaining records need not be sent. */
  get failure(): TidemarkError | undefined {
    return this.#failure
  }

  /** Counts one more record as appended to a batch. That batch will later report the record's success or failure. */
  appended(): void {
    this.#appendedCount++
  }

  succeed(index: number, receipt: Receipt): void {
    this.#receipts[index] = receipt
    this.#mayBeWritten = true
    this.#settle(1)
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
    if (this.#isRestFailed) return
    this.#isRestFailed = true
    this.#failure ??= error
    this.#settle(this.#receipts.length - this.#appendedCount)
  }

  /** Rejects the promise when `signal` aborts. Records that are already in a batch may still be written. */
  listenTo(signal: AbortSignal): void {
    const abort = (): void => {
      const outcome = this.#appendedCount > 0 ? 'indeterminate' : 'failed'
      this.#failure ??= new TidemarkError('CANCELLED', undefined, { cause: signal.reason, outcome })
      this.#rejectWith(this.#failure, outcome)
    }
    if (signal.aborted) abort()
    else {
      signal.addEventListener('abort', abort, { once: true })
      const settled = (): void => signal.removeEventListener('abort', abort)
      this.promise.then(settled, settled)
    }
  }

  #settle(recordCount: number): void {
    this.#pendingCount -= recordCount
    if (this.#pendingCount > 0 || this.#isSettled) return
    if (this.#failure !== undefined) this.#rejectWith(this.#failure, this.#mayBeWritten ? 'indeterminate' : 'failed')
    else {
      this.#isSettled = true
      this.#resolveReceipts()
    }
  }

  #resolveReceipts(): void {
    this.#resolve(this.#isSingle ? (this.#receipts[0] as Receipt) : this.#receipts)
  }

  #rejectWith(error: TidemarkError, outcome: Outcome): void {
    if (this.#isSettled) return
    this.#isSettled = true
    const { code, message, cause, retriable, retryAfterMs } = error
    this.#reject(error.outcome === outcome ? error : new TidemarkError(code, message, { cause, retriable, retryAfterMs, outcome }))
  }
}
