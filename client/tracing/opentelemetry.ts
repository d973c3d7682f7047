/**
 * Accesses the OpenTelemetry SDK that the application has registered, without importing `@opentelemetry/api`.
 *
 * All 1.x copies of that package share one registry on `globalThis`, which holds the tracer provider, the context manager and the
 * propagator. Using these directly needs no dependency, so it works in bundles and with strict installers. It is also synchronous, so the
 * first send after the registration is traced. The types below are the parts of the stable 1.x interfaces that the library uses.
 */
import type { HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { headerText } from '../../protocol/records/trace-context.ts'

/** An OpenTelemetry context. It is compatible with `Context` of `@opentelemetry/api`. */
export interface TraceContext {
  /** Returns the value of a key, or undefined. */
  getValue(key: symbol): unknown
  /** Returns a new context in which the key has this value. */
  setValue(key: symbol, value: unknown): TraceContext
  /** Returns a new context without the key. */
  deleteValue(key: symbol): TraceContext
}

export type Attributes = Record<string, string | number | boolean>

export interface SpanContext {
  readonly traceId: string
  readonly spanId: string
}

export interface Span {
  spanContext(): SpanContext
  isRecording(): boolean
  setAttributes(attributes: Attributes): unknown
  setStatus(status: { code: number; message: string }): unknown
  recordException(exception: Error | string): void
  end(): void
}

export interface SpanOptions {
  readonly kind: number
  readonly attributes: Attributes
  readonly links?: readonly { readonly context: SpanContext }[]
}

export interface Tracer {
  startSpan(name: string, options: SpanOptions, parent: TraceContext): Span
}

type Headers = Iterable<HeaderEntry>

/** The registry. Each member is undefined until the application registers it. */
export interface Sdk {
  readonly trace?: { getTracer(name: string, version: string): Tracer }
  readonly context?: { active(): TraceContext; with<T>(context: TraceContext, run: () => T): T }
  readonly propagation?: {
    inject(context: TraceContext, carrier: HeaderEntry[], setter: typeof HEADER_SETTER): void
    extract(context: TraceContext, carrier: Headers, getter: typeof HEADER_GETTER): TraceContext
  }
  readonly diag?: { error(message: string, error: unknown): void }
}

export const SPAN_KIND = { client: 2, producer: 3, consumer: 4 } as const
export const STATUS_ERROR = 2

const REGISTRY = Symbol.for('opentelemetry.js.api.1')
export const SPAN_KEY: symbol = Symbol.for('OpenTelemetry Context Key SPAN')
/** The key that `suppressTracing` of `@opentelemetry/core` sets. */
export const SUPPRESS_KEY: symbol = Symbol.for('OpenTelemetry SDK Context Key SUPPRESS_TRACING')

/** Returns the registry if it has a tracer provider. */
export function registeredSdk(): Sdk | undefined {
  const sdk = (globalThis as { [REGISTRY]?: Sdk })[REGISTRY]
  return sdk?.trace === undefined ? undefined : sdk
}

function contextWith(values: ReadonlyMap<symbol, unknown>): TraceContext {
  const setValue = (key: symbol, value: unknown): TraceContext => contextWith(new Map(values).set(key, value))
  return { getValue: (key) => values.get(key), setValue, deleteValue: (key) => setValue(key, undefined) }
}

/** The context that belongs to no trace. */
export const ROOT_CONTEXT: TraceContext = contextWith(new Map())

export function activeContext(sdk: Sdk): TraceContext {
  return sdk.context?.active() ?? ROOT_CONTEXT
}

export function runInContext<T>(sdk: Sdk | undefined, context: TraceContext, run: () => T): T {
  return sdk?.context === undefined ? run() : sdk.context.with(context, run)
}

export function spanContextOf(context: TraceContext): SpanContext | undefined {
  return (context.getValue(SPAN_KEY) as Span | undefined)?.spanContext()
}

const HEADER_SETTER = {
  set: (headers: HeaderEntry[], name: string, value: string): void => void headers.push([name, Buffer.from(value)]),
}

const HEADER_GETTER = {
  keys: (headers: Headers): string[] => Array.from(headers, ([name]) => name),
  get: (headers: Headers, name: string): string | undefined => headerText(headers, name.toLowerCase()),
}

/** Returns the record headers that represent a context. */
export function inject(sdk: Sdk, context: TraceContext): readonly HeaderEntry[] {
  const headers: HeaderEntry[] = []
  guarded(sdk, () => sdk.propagation?.inject(context, headers, HEADER_SETTER))
  return headers
}

/** Returns `base` with the span context and baggage from record headers. */
export function extract(sdk: Sdk, base: TraceContext, headers: Headers): TraceContext {
  return guarded(sdk, () => sdk.propagation?.extract(base, headers, HEADER_GETTER)) ?? base
}

/** Calls the SDK. If a sampler, span processor or propagator throws, the error goes to the SDK's diagnostic logger, not to the caller. */
export function guarded<T>(sdk: Sdk, call: () => T): T | undefined {
  try {
    return call()
  } catch (error) {
    sdk.diag?.error('tidemark: tracing failed', error)
    return undefined
  }
}
