/** The entry point of a handler thread. It is published without bundling, so it must not import other files of the library. */
import { inspect, types } from 'node:util'
import { deserialize, serialize } from 'node:v8'
import workerpool from 'workerpool'

/** Values cross threads in the format of `node:v8`. Unlike `postMessage`, it preserves a `Buffer` and does not copy the memory around it. */
export interface ThreadTask {
  readonly job: Uint8Array
  /** If false, the handler's return value is ignored. */
  readonly hasResults: boolean
  /** Carries the `ThreadEvent`s. It closes when the thread exits. */
  readonly port: InstanceType<typeof MessageChannel>['port1']
  /** One shared cell, initially 0. The first side to set it decides whether the handler starts. */
  readonly claim: Int32Array
}

export type ThreadEvent =
  | { readonly kind: 'started' }
  | { readonly kind: 'progress'; readonly progress: unknown }
  | { readonly kind: 'returned'; readonly result: Uint8Array }
  | { readonly kind: 'threw'; readonly error: ThreadError }

export interface ThreadError {
  readonly message: string
  /** The name, the stack, and the other properties with primitive values. */
  readonly fields?: object
  readonly cause?: ThreadError | undefined
  readonly isReject?: boolean
  /** Set for `RateLimited`. */
  readonly pauseMs?: number | undefined
}

const CAUSES_MAX = 5

async function handlerOf(url: string): Promise<unknown> {
  const { default: exported } = (await import(url)) as { readonly default?: { readonly default?: unknown } }
  // A module that was compiled to CommonJS has its default export one level deeper.
  return typeof exported === 'function' ? exported : exported?.default
}

async function run(url: string, { job, hasResults, port, claim }: ThreadTask): Promise<void> {
  const handler = (await handlerOf(url)) as (job: unknown, context: object) => unknown
  if (Atomics.exchange(claim, 0, 1) !== 0) return
  const post = (event: ThreadEvent): void => port.postMessage(event)
  const report = (progress: unknown): void => post({ kind: 'progress', progress })
  post({ kind: 'started' })
  try {
    // The signal never aborts. It lets the same function serve as an ordinary handler.
    const { signal } = new AbortController()
    const result = await handler(Object.defineProperty(deserialize(job), 'progress', { value: report }), { signal })
    post(resultEvent(hasResults ? result : undefined))
  } catch (error) {
    post({ kind: 'threw', error: describe(error) })
  }
  port.close()
}

function resultEvent(result: unknown): ThreadEvent {
  try {
    return { kind: 'returned', result: serialize(result) }
  } catch (error) {
    const message = 'SERIALIZATION_FAILED: the result cannot be copied from the thread of the handler'
    return { kind: 'threw', error: { message, cause: describe(error), isReject: true } }
  }
}

function describe(error: unknown, depth = 0): ThreadError {
  if (!types.isNativeError(error)) return { message: typeof error === 'string' ? error : inspect(error, { depth: 1 }) }
  const { name, message, stack, cause } = error
  const own = Object.entries(error).filter(([, value]) => ['string', 'number', 'boolean'].includes(typeof value))
  return {
    message,
    fields: { ...Object.fromEntries(own), name, stack },
    cause: cause === undefined || depth === CAUSES_MAX ? undefined : describe(cause, depth + 1),
    // These are the brands of `runtime/identity.ts`.
    isReject: Symbol.for('tidemark.Reject') in error,
    pauseMs: Symbol.for('tidemark.RateLimited') in error ? (Reflect.get(error, 'pauseMs') as number) : undefined,
  }
}

workerpool.worker({ run, hasHandler: async (url: string) => typeof (await handlerOf(url)) === 'function' })
