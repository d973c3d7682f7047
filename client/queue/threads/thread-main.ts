/** The entry point of a handler thread. It is published without bundling, so it may import only `copies.ts` and packages. */
import { serialize } from 'node:v8'
import workerpool from 'workerpool'
import { copyAsJson, copyError, type ErrorCopy, lostClassOf, lostClassReason, NUMBER_PROTOTYPE, type ValueCopy, valueOf } from './copies.ts'

/** Values cross threads in the format of `node:v8`. Unlike `postMessage`, it preserves a `Buffer` and does not copy the memory around it. */
export interface ThreadTask {
  readonly job: Uint8Array
  /** How the handler's return value is copied. Undefined if it is ignored. */
  readonly results: 'json' | 'clone' | undefined
  /** Carries the `ThreadEvent`s, and the fields of the abort reason in the other direction. It closes when the thread exits. */
  readonly port: InstanceType<typeof MessageChannel>['port1']
  /** One shared cell, initially 0. The first side to set it decides whether the handler starts (1) or not (2). */
  readonly claim: Int32Array
}

export type ThreadEvent =
  | { readonly kind: 'started' }
  | { readonly kind: 'progress' | 'write' | 'returned'; readonly copy: Uint8Array }
  | { readonly kind: 'threw' | 'unloadable'; readonly error: ErrorCopy }

type Handler = (job: unknown, context: object) => unknown

async function handlerOf(url: string): Promise<unknown> {
  const { default: exported } = (await import(url)) as { readonly default?: { readonly default?: unknown } }
  // A module that was compiled to CommonJS has its default export one level deeper.
  return typeof exported === 'function' ? exported : exported?.default
}

async function run(url: string, { job, results, port, claim }: ThreadTask): Promise<void> {
  const post = (event: ThreadEvent): void => port.postMessage(event)
  const handler = await handlerOf(url).catch((error: unknown) => {
    post({ kind: 'unloadable', error: copyError(error) })
    // Node.js caches a failed import, so the thread must stay busy until it is terminated.
    return new Promise<never>(() => {})
  })
  if (Atomics.compareExchange(claim, 0, 0, 1) !== 0) return
  const controller = new AbortController()
  port.addEventListener('message', (event) =>
    controller.abort(Object.assign(new Error(), Reflect.get(event, 'data'), { [Symbol.for('tidemark.TidemarkError')]: true })),
  )
  const method = (kind: 'progress' | 'write') => ({ value: (value: unknown): void => post({ kind, copy: copyAsJson(value) }) })
  post({ kind: 'started' })
  try {
    const result = await (handler as Handler)(
      Object.defineProperties(valueOf(job, NUMBER_PROTOTYPE), { progress: method('progress'), write: method('write') }),
      {
        signal: controller.signal,
      },
    )
    post(resultEvent(results === undefined ? undefined : result, results === 'json'))
  } catch (error) {
    post({ kind: 'threw', error: copyError(error) })
  } finally {
    port.close()
  }
}

function resultEvent(value: unknown, isJson: boolean): ThreadEvent {
  try {
    const numbers: object[] = []
    const lostClass = isJson ? undefined : lostClassOf(value, numbers)
    if (lostClass !== undefined) return rejection(new Error(lostClassReason('result', lostClass)))
    return { kind: 'returned', copy: isJson ? copyAsJson(value) : serialize({ value, numbers } satisfies ValueCopy) }
  } catch (cause) {
    return rejection(new Error('SERIALIZATION_FAILED: the result cannot be copied from the thread of the handler', { cause }))
  }
}

function rejection(error: Error): ThreadEvent {
  return { kind: 'threw', error: { ...copyError(Object.assign(error, { name: 'Reject' })), type: 'Reject' } }
}

workerpool.worker({ run, hasHandler: async (url: string) => typeof (await handlerOf(url)) === 'function' })
