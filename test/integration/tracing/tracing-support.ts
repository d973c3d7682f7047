/** Registers the real OpenTelemetry SDK with an in-memory exporter for the duration of a test. */
import { context, diag, propagation, type Span, trace } from '@opentelemetry/api'
import {
  InMemorySpanExporter,
  NodeTracerProvider,
  type NodeTracerConfig,
  type ReadableSpan,
  SimpleSpanProcessor,
} from '@opentelemetry/sdk-trace-node'
import { expect, onTestFinished } from 'vitest'
import type { Message, Tidemark } from '../../../client/index.ts'

export const TRACE_ID = '0123456789abcdef0123456789abcdef'
export const SPAN_ID = '1122334455667788'
export const TRACEPARENT = `00-${TRACE_ID}-${SPAN_ID}-01`

export class Spans {
  readonly #exporter = new InMemorySpanExporter()

  constructor({ spanProcessors = [], ...config }: NodeTracerConfig = {}) {
    new NodeTracerProvider({ ...config, spanProcessors: [new SimpleSpanProcessor(this.#exporter), ...spanProcessors] }).register()
    // Test files share a process.
    onTestFinished(() => {
      for (const api of [trace, context, propagation, diag]) api.disable()
    })
  }

  get all(): ReadableSpan[] {
    return this.#exporter.getFinishedSpans()
  }

  named(name: string): ReadableSpan[] {
    return this.all.filter((span) => span.name === name)
  }

  /** Waits until exactly `count` spans with this name have ended. */
  async until(name: string, count: number): Promise<ReadableSpan[]> {
    await expect.poll(() => this.named(name).length, { interval: 10 }).toBe(count)
    return this.named(name)
  }

  async one(name: string): Promise<ReadableSpan> {
    return (await this.until(name, 1))[0] as ReadableSpan
  }

  /** The names of a span's ancestors, nearest first. A parent that was not exported appears as its id. */
  ancestors(span: ReadableSpan): string[] {
    const id = span.parentSpanContext?.spanId
    if (id === undefined) return []
    const parent = this.all.find((other) => other.spanContext().spanId === id)
    return parent === undefined ? [id] : [parent.name, ...this.ancestors(parent)]
  }
}

/** Runs `work` in a span of the application. */
export function inSpan<T>(name: string, work: (span: Span) => Promise<T>): Promise<T> {
  return trace.getTracer('application').startActiveSpan(name, (span) => work(span).finally(() => span.end()))
}

export function traceparentOf(span: Pick<Span, 'spanContext'>): string {
  const { traceId, spanId, traceFlags } = span.spanContext()
  return `00-${traceId}-${spanId}-0${traceFlags}`
}

export function messagesOf(tm: Tidemark, topic: string): Promise<Message<Buffer, Buffer>[]> {
  return Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }))
}

/** The headers of each record, once the topic has `count` records. A repeated header is an array. */
export async function headersIn(tm: Tidemark, topic: string, count: number): Promise<unknown[]> {
  await expect.poll(async () => (await messagesOf(tm, topic)).length, { interval: 20 }).toBe(count)
  return (await messagesOf(tm, topic)).map((message) => message.toJSON?.().headers ?? {})
}

/** Starts a consumer or worker, and returns a function that stops it. */
export function running(start: (signal: AbortSignal) => Promise<void>): () => Promise<void> {
  const stopping = new AbortController()
  const ended = start(stopping.signal)
  const stop = (): Promise<void> => {
    stopping.abort()
    return ended
  }
  onTestFinished(stop)
  return stop
}
