/** Runs the default export of a module as the job handler, in a pool of threads. Loaded lazily. */
import { createRequire } from 'node:module'
import { serialize, deserialize } from 'node:v8'
import type * as Workerpool from 'workerpool'
import { TidemarkError } from '../../../protocol/errors.ts'
import { sleep, waitAtMost } from '../../../protocol/retry.ts'
import { isError } from '../../../runtime/identity.ts'
import type { Runtime, Timer } from '../../../runtime/runtime.ts'
import { JsonNumber } from '../../lossless-json.ts'
import { reasonOf } from '../../reason.ts'
import { codecKind } from '../../topic.ts'
import { HandlerUnavailable } from '../handler-unavailable.ts'
import { RateLimited } from '../rate-limited.ts'
import { Reject } from '../reject.ts'
import type { RunningJob } from '../types.ts'
import type { Worker } from '../worker.ts'
import { type ErrorCopy, lostClassOf, lostClassReason, type ValueCopy, valueOf } from './copies.ts'
import type { ThreadEvent, ThreadTask } from './thread-main.ts'

/** The time for which the pool twice waits for a blocked thread before it terminates it. */
const TERMINATE_WAIT_MS = 10

/** How long an aborted handler may clean up before its thread is terminated. It must be below the session's `ABORT_GRACE_MS`. */
const CLEANUP_MS = 500

/** The timeout of an import, unless the lease is shorter or the first import was slow. */
const LOAD_TIMEOUT_MS = 10_000
const LOAD_TIMEOUT_FACTOR_MAX = 16
const LOAD_BACKOFF_MS = 1000

const ERROR_TYPES: Readonly<Record<string, { readonly prototype: object }>> = { Reject, RateLimited, TidemarkError }

type Outcome = { readonly result: unknown } | { readonly error: unknown; readonly isUnstarted?: boolean }

export class HandlerThreads {
  readonly #url: string
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #pool = createPool()
  readonly #attempts = new Set<Promise<Outcome>>()
  #loadTimeoutMs: number
  /** Doubles when an import times out, because the module may only have become slower. */
  #loadFactor = 1

  constructor(url: string, leaseMs: number, runtime: Pick<Runtime, 'clock' | 'timers'>) {
    this.#url = url
    this.#runtime = runtime
    this.#loadTimeoutMs = Math.min(leaseMs, LOAD_TIMEOUT_MS)
  }

  /** Loads the module in a first thread, however long that takes. Rejects with `USAGE` if it fails, because every job would fail too. */
  async load({ warnings }: Worker): Promise<void> {
    const { clock, timers } = this.#runtime
    const startedMs = clock.monotonic()
    const timer = timers.every(this.#loadTimeoutMs, () => warnings.unloadable('it has not loaded yet'))
    try {
      if ((await this.#pool.exec('hasHandler', [this.#url])) !== true)
        throw new TidemarkError('USAGE', 'its default export is not a function')
    } catch (cause) {
      throw new TidemarkError('USAGE', `cannot load the handler module ${this.#url}: ${crashOf(cause)}`, { cause })
    } finally {
      timer.cancel()
    }
    this.#loadTimeoutMs = Math.max(this.#loadTimeoutMs, Math.ceil(4 * (clock.monotonic() - startedMs)))
  }

  /** Settles only when the handler has stopped running, so that its key and its permit are not passed on too early. */
  async run(job: RunningJob<unknown, unknown>, signal: AbortSignal, onStart: (() => void) | undefined, worker: Worker): Promise<unknown> {
    const numbers: object[] = []
    const lostClass = lostClassOf([job.key, job.value], numbers)
    if (lostClass !== undefined) throw new Reject(lostClassReason('job', lostClass))
    const copy = serialize({ value: { ...job, after: job.after, idempotencyKey: job.idempotencyKey }, numbers } satisfies ValueCopy)
    // The pool notices that an idle thread has crashed only when it gives it a task.
    for (let retryCount = this.#pool.stats().idleWorkers; ; retryCount--) {
      const attempt = this.#attempt(job, copy, signal, onStart, worker)
      this.#attempts.add(attempt)
      const outcome = await attempt.finally(() => this.#attempts.delete(attempt))
      if ('result' in outcome) return outcome.result
      if (outcome.isUnstarted !== true || signal.aborted) throw outcome.error
      if (retryCount > 0) continue
      worker.warnings.unloadable(outcome.error)
      await sleep(LOAD_BACKOFF_MS, this.#runtime.timers, signal)
      throw new HandlerUnavailable()
    }
  }

  async close(): Promise<void> {
    await waitAtMost(this.#runtime.timers, CLEANUP_MS, Promise.allSettled(this.#attempts))
    await this.#pool.terminate(true)
  }

  async #attempt(
    job: RunningJob<unknown, unknown>,
    copy: Uint8Array,
    signal: AbortSignal,
    onStart: (() => void) | undefined,
    worker: Worker,
  ): Promise<Outcome> {
    const { timers } = this.#runtime
    const { port1, port2: port } = new MessageChannel()
    // The type check of the console uses the DOM's `MessagePort`, which lacks these methods.
    const events = port1 as unknown as NodeJS.EventEmitter & NodeJS.RefCounted
    const results = worker.queue.results && (codecKind(worker.queue.results) === 'json' ? 'json' : 'clone')
    const claim = new Int32Array(new SharedArrayBuffer(4))
    const execution = this.#pool.exec('run', [this.#url, { job: copy, results, port, claim } satisfies ThreadTask], { transfer: [port] })
    const closed = new Promise((resolve) => events.once('close', resolve))
    let outcome: Outcome | undefined
    let cleanup: Timer | undefined
    const preventStart = (): boolean => Atomics.compareExchange(claim, 0, 0, 2) !== 1
    const stop = (error: unknown): void => {
      outcome ??= { error }
      if (preventStart()) return void execution.cancel()
      port1.postMessage(TidemarkError.from(error).toJSON())
      cleanup ??= timers.after(CLEANUP_MS, () => void execution.cancel())
    }
    const abort = (): void => stop(signal.reason)
    const factor = this.#loadFactor
    const loading = timers.after(factor * this.#loadTimeoutMs, () => {
      if (!preventStart()) return
      this.#loadFactor = Math.min(2 * factor, LOAD_TIMEOUT_FACTOR_MAX)
      stop('it has not loaded in time')
    })
    events.on('message', (event: ThreadEvent) => {
      try {
        if (event.kind === 'started') onStart?.()
        else if (event.kind === 'progress' || event.kind === 'write') job[event.kind](valueOf(event.copy, JsonNumber.prototype))
        else if (event.kind === 'unloadable') stop(errorOf(event.error))
        else outcome ??= 'copy' in event ? { result: valueOf(event.copy, JsonNumber.prototype) } : { error: errorOf(event.error) }
      } catch (error) {
        stop(error)
      }
    })
    signal.addEventListener('abort', abort)
    const crash = await Promise.resolve(execution).catch((error: unknown) => error)
    signal.removeEventListener('abort', abort)
    loading.cancel()
    const isUnstarted = preventStart()
    // The pool may still transfer the other port, and throws if that is closed.
    if (isUnstarted) events.unref()
    else await closed
    cleanup?.cancel()
    return { ...(outcome ?? { error: crashError(crash) }), isUnstarted }
  }
}

function createPool(): Workerpool.Pool {
  try {
    // Bundlers do not follow these calls, so an application that has no threads does not carry the pool library.
    const url = import.meta.url
    const load = createRequire(url)
    const main = load.resolve(`./thread-main.${url.endsWith('.ts') ? 'ts' : 'js'}`)
    // The session limits the number of threads. A limit here would make jobs wait for threads that are being terminated.
    const options = { workerType: 'thread', maxWorkers: Number.MAX_SAFE_INTEGER, workerTerminateTimeout: TERMINATE_WAIT_MS } as const
    return (load('workerpool') as typeof Workerpool).pool(main, options)
  } catch (cause) {
    const message = 'cannot start handler threads without the files of the tidemark package; mark it as external in your bundler'
    throw new TidemarkError('USAGE', message, { cause })
  }
}

function crashOf(error: unknown): string {
  const reason = reasonOf(error)
  const status = /exitCode: `(\d+)`/.exec(reason)?.[1]
  return status === undefined ? reason.replace('Workerpool Worker error: ', '') : `it exited with status ${status}`
}

/** The error has the stack of the uncaught exception, if there was one. */
function crashError(crash: unknown): Error {
  const cause = (crash as Error | undefined)?.cause
  return Object.assign(new Error(`the thread of the handler has failed: ${crashOf(crash)}`), isError(cause) && { stack: cause.stack })
}

function errorOf({ fields, value, type = 'Error', cause, errors }: ErrorCopy): unknown {
  if (value !== undefined) return deserialize(value)
  const error = Object.assign(new Error('', cause && { cause: errorOf(cause) }), fields, errors && { errors: errors.map(errorOf) })
  return Object.setPrototypeOf(error, (ERROR_TYPES[type] ?? (Reflect.get(globalThis, type) as ErrorConstructor)).prototype)
}
