/**
 * Starts the traced operations of one client. Each operation checks anew for an OpenTelemetry SDK and for subscribers of its diagnostics
 * channel, so both can be registered at any time. Without either, nothing is allocated.
 */
import { type TracingChannel, tracingChannel } from 'node:diagnostics_channel'
import type { HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { VERSION } from '../../protocol/version.ts'
import type { MessageBatch } from '../consumer/messages.ts'
import { type EncodedRecord, isEncoded } from '../producer/record-encoding.ts'
import type { Message } from '../types.ts'
import {
  clientAttributes,
  processSpan,
  type SpanDescription,
  sendSpan,
  stepSpan,
  TOMBSTONE,
  type TracedStep,
  transactionSpan,
} from './conventions.ts'
import type { ProcessEvent, SendEvent } from './events.ts'
import {
  type Attributes,
  activeContext,
  extract,
  guarded,
  ROOT_CONTEXT,
  registeredSdk,
  runInContext,
  type Sdk,
  SPAN_KEY,
  type SpanContext,
  SUPPRESS_KEY,
  spanContextOf,
  type TraceContext,
  type Tracer,
} from './opentelemetry.ts'
import { Operation, type Publication, type StartedSpan } from './operation.ts'
import { hasForeignTrace, withTraceHeaders } from './record-headers.ts'
import { withJson } from '../json-form.ts'

const SEND_CHANNEL = tracingChannel('tidemark:send')
const PROCESS_CHANNEL = tracingChannel('tidemark:process')

/** A message, a job or a batch. */
export type Traceable = (Message<unknown, unknown> & { readonly attempt?: number }) | MessageBatch<unknown, unknown>

type Encoding = EncodedRecord | Promise<EncodedRecord>

/**
 * Returns the OpenTelemetry context in the headers of a message or job, for use as the parent or link of a span. The context is empty if
 * the message has no valid trace headers, or no SDK is registered.
 */
export function traceContextOf(message: Pick<Message<unknown, unknown>, 'headers'>): TraceContext {
  const sdk = registeredSdk()
  return sdk === undefined ? ROOT_CONTEXT : extract(sdk, ROOT_CONTEXT, message.headers)
}

export class Tracing {
  readonly #isEnabled: boolean
  readonly #client: Attributes
  #isSuppressed = false
  /** The tracer of the provider that was used last. */
  #cached: { readonly provider: Sdk['trace']; readonly tracer: Tracer | undefined } | undefined

  /** `isEnabled` applies to OpenTelemetry. The diagnostics channels are always available. */
  constructor(isEnabled: boolean, clientId: string, bootstrapAddress = '') {
    this.#isEnabled = isEnabled
    this.#client = clientAttributes(clientId, bootstrapAddress)
  }

  get tracesSends(): boolean {
    return (this.#sdk() !== undefined || SEND_CHANNEL.hasSubscribers) && !this.#isSuppressed
  }

  /** Runs background work outside the caller's trace. */
  detached<T>(work: () => T): T {
    return runInContext(this.#sdk(), ROOT_CONTEXT, work)
  }

  /** Calls `send`, whose synchronous part then creates no span, publishes no event and adds no headers. */
  suppressed<T>(send: () => T): T {
    this.#isSuppressed = true
    try {
      return send()
    } finally {
      this.#isSuppressed = false
    }
  }

  /** Starts a send in the active context, and returns the records with its trace headers. Records of other traces become links. */
  startSend<Record extends Encoding>(topic: string, records: readonly Record[]): { operation: Operation; records: readonly Record[] } {
    const event: SendEvent = { topic, count: records.length }
    const publication = publicationOf(SEND_CHANNEL, event)
    const sdk = this.#sdk()
    const parent = sdk && activeContext(sdk)
    if (sdk === undefined || parent === undefined || parent.getValue(SUPPRESS_KEY) === true)
      return { operation: new Operation(undefined, publication), records }
    const traceId = spanContextOf(parent)?.traceId
    const foreign = records.flatMap((record: Encoding) => (isEncoded(record) && hasForeignTrace(record.headers, traceId) ? [record] : []))
    const started = this.#startSpan(sdk, { ...sendSpan(event, this.#client), links: linksTo(sdk, foreign) }, parent)
    const operation = new Operation(started, publication)
    const headers = operation.headers()
    const traced = (record: Encoding): Encoding => {
      if (isEncoded(record)) {
        if (records.length === 1 && record.value === null) operation.setAttributes(TOMBSTONE)
        return withTraceHeaders(record, headers, traceId)
      }
      const pending = record.then(traced)
      // The send may fail for another reason before it awaits this record.
      pending.catch(() => {})
      return pending
    }
    return { operation, records: records.map(traced) as Record[] }
  }

  /** Reports a send that failed before it had any encoded records. */
  failSend(topic: string, count: number, error: unknown): void {
    const event: SendEvent = { topic, count }
    const sdk = this.#sdk()
    const started = sdk && this.#startSpan(sdk, sendSpan(event, this.#client), activeContext(sdk))
    const operation = new Operation(started, publicationOf(SEND_CHANNEL, event))
    operation.announce(() => {})
    operation.fail(error)
  }

  /**
   * Starts the processing of a message, as a child of the span that sent it, or of a batch, with links to those spans. Otherwise the parent
   * is the active span if `inheritsContext` is set. Returns undefined if nothing observes the operation.
   */
  startProcess(item: Traceable, group: string | undefined, inheritsContext = false): Operation | undefined {
    const sdk = this.#sdk()
    if (sdk === undefined && !PROCESS_CHANNEL.hasSubscribers) return undefined
    const event = processEventOf(item, group)
    const publication = publicationOf(PROCESS_CHANNEL, event)
    if (sdk === undefined) return new Operation(undefined, publication)
    const base = inheritsContext ? activeContext(sdk) : ROOT_CONTEXT
    const description = processSpan(event, this.#client)
    if (!('messages' in item) && item.raw === null) Object.assign(description.attributes, TOMBSTONE)
    const started =
      'messages' in item
        ? this.#startSpan(sdk, { ...description, links: linksTo(sdk, item.messages) }, base)
        : this.#startSpan(sdk, description, extract(sdk, base, item.headers))
    return new Operation(started, publication)
  }

  /** Calls the handler of `run` in a process span. The span fails if `signal` has aborted when the handler ends. */
  process<T>(message: Traceable, group: string | undefined, handle: () => T | Promise<T>, signal?: AbortSignal): T | Promise<T> {
    return this.startProcess(message, group)?.complete(handle, signal) ?? handle()
  }

  /** Implements the `trace` method of consumers and queues. */
  async trace<T>(item: Traceable, group: string | undefined, work: () => T | PromiseLike<T>): Promise<T> {
    if (typeof item?.topic !== 'string' || !('messages' in item || 'headers' in item) || typeof work !== 'function')
      throw new TidemarkError('USAGE', 'trace requires a message, job or batch, and a function: trace(message, async () => { ... })')
    return this.startProcess(item, group, true)?.complete(work) ?? work()
  }

  /** Starts the span with which a run begins, in the active context. */
  startRun(topic: string): Operation | undefined {
    const sdk = this.#sdk()
    return sdk && new Operation(this.#startSpan(sdk, sendSpan({ topic, count: 1 }, this.#client), activeContext(sdk)), undefined)
  }

  /** Starts an attempt of a step, in the trace of its run. */
  startStep(step: TracedStep, headers: () => readonly HeaderEntry[]): Operation | undefined {
    const sdk = this.#sdk()
    return sdk && new Operation(this.#startSpan(sdk, stepSpan(step, this.#client), extract(sdk, ROOT_CONTEXT, headers())), undefined)
  }

  transaction<T>(run: () => Promise<T>): Promise<T> {
    const sdk = this.#sdk()
    if (sdk === undefined) return run()
    return new Operation(this.#startSpan(sdk, transactionSpan(this.#client), activeContext(sdk)), undefined).complete(run)
  }

  #sdk(): Sdk | undefined {
    return this.#isEnabled ? registeredSdk() : undefined
  }

  /** If the SDK fails to start the span, the operation continues in the parent's context, so that the trace is still propagated. */
  #startSpan(sdk: Sdk, description: SpanDescription, parent: TraceContext): StartedSpan {
    const span = guarded(sdk, () => {
      if (this.#cached?.provider !== sdk.trace) this.#cached = { provider: sdk.trace, tracer: sdk.trace?.getTracer('tidemark', VERSION) }
      return this.#cached?.tracer?.startSpan(description.name, description, parent)
    })
    return { sdk, span, context: span === undefined ? parent : parent.setValue(SPAN_KEY, span) }
  }
}

function publicationOf(channel: TracingChannel, event: SendEvent | ProcessEvent): Publication | undefined {
  return channel.hasSubscribers ? { channel, event: withJson(event) } : undefined
}

function processEventOf(item: Traceable, group: string | undefined): ProcessEvent {
  const { topic, partition } = item
  return 'messages' in item
    ? { topic, partition, offset: item.messages[0]?.offset, count: item.messages.length, group, attempt: undefined }
    : { topic, partition, offset: item.offset, count: undefined, group, attempt: item.attempt }
}

/** One link for each distinct span in the headers of the records. */
function linksTo(sdk: Sdk, records: readonly { readonly headers: Iterable<HeaderEntry> }[]): { context: SpanContext }[] {
  if (records.length === 0) return []
  const links = new Map<string, { context: SpanContext }>()
  for (const { headers } of records) {
    const context = spanContextOf(extract(sdk, ROOT_CONTEXT, headers))
    if (context !== undefined) links.set(context.traceId + context.spanId, { context })
  }
  return [...links.values()]
}
