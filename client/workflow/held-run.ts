/** The lease of a run in its worker, and the calls that it allows. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { JournalChange, JournalRecord } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { LeasedRun, RunAppend } from '../../protocol/gen/tidemark/v1/workflows.ts'
import type { CallLimits } from '../journals/journal-calls.ts'
import type { RunCalls } from './run-calls.ts'

export class HeldRun {
  readonly id: string
  readonly token: number
  readonly leased: LeasedRun
  /** The number of the last record that was appended with this lease. */
  sequence = 0
  /** The length of the journal, as of the last response. */
  length: number
  /** Monotonic: when the last request that extended the lease was sent. */
  extendedMs: number
  /** Set while the worker waits for the response to a request that may have ended the lease. */
  isEnding = false
  isExtending = false
  /** Called when the journal has grown or the lease is lost. */
  onChange: () => void = () => {}
  runningSteps: () => string[] = () => []
  readonly #calls: RunCalls
  readonly #lost = new AbortController()

  constructor(calls: RunCalls, leased: LeasedRun, token: number, sinceMs: number) {
    this.id = leased.id
    this.token = token
    this.leased = leased
    this.length = leased.length
    this.extendedMs = sinceMs
    this.#calls = calls
  }

  /** Aborts when the lease is lost. */
  get signal(): AbortSignal {
    return this.#lost.signal
  }

  /** Calls are retried for as long as the lease lasts. */
  get limits(): CallLimits {
    return { signal: this.signal, timeoutMs: Number.POSITIVE_INFINITY }
  }

  lose(reason: TidemarkError): void {
    this.#lost.abort(reason)
    this.onChange()
  }

  /** Makes the request for the next record. The caller advances `sequence`. */
  append(fields: Partial<RunAppend>, signal: AbortSignal = this.signal): Promise<JournalChange> {
    this.isEnding = fields.action !== undefined && fields.action.$case !== 'alone'
    return this.#send({ sequence: this.sequence + 1, ...fields }, signal)
  }

  /** Never rejects. */
  async extend(): Promise<void> {
    this.isExtending = true
    try {
      await this.#send({ runningSteps: this.runningSteps() })
      this.onChange()
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (!this.isEnding || error.code !== 'INVALID_RECORD_STATE') this.lose(error)
    }
    this.isExtending = false
  }

  /** The records from a position on. It uses those that came with the lease. */
  async *records(from: number): AsyncGenerator<JournalRecord, void, undefined> {
    let next = from
    for (const record of this.leased.records) {
      if (record.position !== next) continue
      yield record
      next++
    }
    if (next < this.length) yield* this.#calls.records(this.id, next, this.limits)
  }

  async #send(fields: Partial<RunAppend>, signal: AbortSignal = this.signal): Promise<JournalChange> {
    const sentMs = this.#calls.client.runtime.clock.monotonic()
    const change = await this.#calls.append({ id: this.id, lease: this.token, ...fields }, { ...this.limits, signal })
    this.extendedMs = Math.max(this.extendedMs, sentMs)
    this.length = Math.max(this.length, change.length)
    if (fields.sequence !== undefined) this.isEnding = change.isReleased
    return change
  }
}
