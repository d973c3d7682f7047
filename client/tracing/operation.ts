/** One traced send, handler call or transaction. It ends the span, and publishes the events of the diagnostics channel. */
import type { TracingChannel } from 'node:diagnostics_channel'
import type { HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { isError } from '../../runtime/identity.ts'
import { reasonOf } from '../reason.ts'
import type { Receipt } from '../types.ts'
import { errorAttributes, receiptAttributes } from './conventions.ts'
import { type Attributes, guarded, inject, runInContext, type Sdk, type Span, STATUS_ERROR, type TraceContext } from './opentelemetry.ts'

export interface StartedSpan {
  readonly sdk: Sdk
  /** Undefined if the SDK failed to start it. */
  readonly span: Span | undefined
  /** The context in which `span` is active. */
  readonly context: TraceContext
}

export interface Publication {
  readonly channel: TracingChannel
  readonly event: { result?: unknown; error?: unknown }
}

/** Call `run` or `announce` once, and then `succeed` or `fail`. Only the first outcome counts. */
export class Operation {
  readonly #started: StartedSpan | undefined
  readonly #publication: Publication | undefined
  #isEnded = false

  constructor(started: StartedSpan | undefined, publication: Publication | undefined) {
    this.#started = started
    this.#publication = publication
  }

  get isEnded(): boolean {
    return this.#isEnded
  }

  /** The record headers that identify the span. */
  headers(): readonly HeaderEntry[] {
    return this.#started === undefined ? [] : inject(this.#started.sdk, this.#started.context)
  }

  /** Adds attributes to the span, unless it has ended. */
  setAttributes(attributes: Attributes): void {
    const started = this.#started
    if (started !== undefined && !this.#isEnded) guarded(started.sdk, () => started.span?.setAttributes(attributes))
  }

  /** Calls `work` with the span active. */
  run<T>(work: () => T): T {
    const started = this.#started
    return this.announce(started === undefined ? work : () => runInContext(started.sdk, started.context, work))
  }

  /** Calls `work` between the channel's `start` and `end` events, without making the span active. */
  announce<T>(work: () => T): T {
    if (this.#publication === undefined) return work()
    const { channel, event } = this.#publication
    try {
      return channel.start.runStores(event, work)
    } finally {
      channel.end.publish(event)
    }
  }

  /** Runs `work`, and ends the operation with its outcome. If `signal` has aborted by then, the operation fails with the signal's reason. */
  async complete<T>(work: () => T | PromiseLike<T>, signal?: AbortSignal): Promise<T> {
    try {
      const result = await this.run(work)
      if (signal?.aborted) this.fail(signal.reason)
      else this.succeed()
      return result
    } catch (error) {
      this.fail(signal?.aborted ? signal.reason : error)
      throw error
    }
  }

  /** Ends the operation with the outcome of a send, and returns that outcome. */
  follow<T extends Receipt | Receipt[] | void>(sent: Promise<T>): Promise<T> {
    return sent.then(
      (receipts) => {
        this.succeed(receipts ?? undefined)
        return receipts
      },
      (error: unknown) => {
        this.fail(error)
        throw error
      },
    )
  }

  succeed(receipts?: Receipt | Receipt[]): void {
    if (this.#isEnded) return
    if (receipts !== undefined && this.#publication !== undefined) this.#publication.event.result = receipts
    this.#end((span) => {
      if (receipts !== undefined && !Array.isArray(receipts)) span.setAttributes(receiptAttributes(receipts))
    })
  }

  fail(error: unknown): void {
    if (this.#isEnded) return
    if (this.#publication !== undefined) {
      this.#publication.event.error = error
      this.#publication.channel.error.publish(this.#publication.event)
    }
    this.#end((span) => {
      const message = reasonOf(error)
      span.setAttributes(errorAttributes(error))
      span.setStatus({ code: STATUS_ERROR, message })
      span.recordException(isError(error) ? error : message)
    })
  }

  #end(describe: (span: Span) => void): void {
    this.#isEnded = true
    if (this.#started?.span !== undefined) {
      const { sdk, span } = this.#started
      guarded(sdk, () => {
        if (span.isRecording()) describe(span)
        span.end()
      })
    }
    if (this.#publication === undefined) return
    const { channel, event } = this.#publication
    channel.asyncStart.publish(event)
    channel.asyncEnd.publish(event)
  }
}
