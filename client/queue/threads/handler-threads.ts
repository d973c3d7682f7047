/** Runs the default export of a module as the job handler, in a pool of threads. Aborting a job terminates its thread. Loaded lazily. */
import { createRequire } from 'node:module'
import { serialize, deserialize } from 'node:v8'
import type * as Workerpool from 'workerpool'
import { TidemarkError } from '../../../protocol/errors.ts'
import { reasonOf } from '../../reason.ts'
import { RateLimited } from '../rate-limited.ts'
import { Reject } from '../reject.ts'
import type { RunningJob } from '../types.ts'
import type { ThreadError, ThreadEvent, ThreadTask } from './thread-main.ts'

/** The time for which the pool twice waits for a blocked thread before it terminates it. */
const TERMINATE_WAIT_MS = 10

type Outcome = { readonly result: unknown } | { readonly error: unknown; readonly isUnstarted?: boolean }

export class HandlerThreads {
  readonly #url: string
  readonly #hasResults: boolean
  readonly #pool: Workerpool.Pool

  constructor(url: string, hasResults: boolean) {
    this.#url = url
    this.#hasResults = hasResults
    this.#pool = createPool()
  }

  /** Loads the module in a first thread. Rejects with `USAGE` if that fails, because every job would fail too. */
  async load(): Promise<void> {
    const hasHandler = await Promise.resolve(this.#pool.exec('hasHandler', [this.#url])).catch((cause: unknown) => {
      throw new TidemarkError('USAGE', `cannot load the handler module ${this.#url}: ${crashOf(cause)}`, { cause })
    })
    if (hasHandler !== true) throw new TidemarkError('USAGE', `the default export of the handler module ${this.#url} is not a function`)
  }

  /** Settles only when the handler has stopped running, so that its key and its permit are not passed on too early. */
  async run(job: RunningJob<unknown, unknown>, signal: AbortSignal, onStart: (() => void) | undefined): Promise<unknown> {
    // The pool notices that an idle thread has crashed only when it gives it a task. That must not cost the job an attempt.
    for (let retryCount = this.#pool.stats().totalWorkers; ; retryCount--) {
      const outcome = await this.#attempt(job, signal, onStart)
      if ('result' in outcome) return outcome.result
      if (outcome.isUnstarted !== true || signal.aborted || retryCount <= 0) throw outcome.error
    }
  }

  async close(): Promise<void> {
    await this.#pool.terminate(true)
  }

  async #attempt(job: RunningJob<unknown, unknown>, signal: AbortSignal, onStart: (() => void) | undefined): Promise<Outcome> {
    const copy = serialize({ ...job, after: job.after })
    const { port1, port2: port } = new MessageChannel()
    // The type check of the console uses the DOM's `MessagePort`, which lacks these methods.
    const events = port1 as unknown as NodeJS.EventEmitter & NodeJS.RefCounted
    const task: ThreadTask = { job: copy, hasResults: this.#hasResults, port, claim: new Int32Array(new SharedArrayBuffer(4)) }
    const execution = this.#pool.exec('run', [this.#url, task], { transfer: [port] })
    const terminate = (): void => void execution.cancel()
    const closed = new Promise((resolve) => events.once('close', resolve))
    let outcome: Outcome | undefined
    events.on('message', (event: ThreadEvent) => {
      try {
        if (event.kind === 'started') onStart?.()
        else if (event.kind === 'progress') job.progress(event.progress)
        else outcome ??= event.kind === 'returned' ? { result: deserialize(event.result) } : { error: errorOf(event.error) }
      } catch (error) {
        outcome ??= { error }
        terminate()
      }
    })
    signal.addEventListener('abort', terminate)
    const crash = await Promise.resolve(execution).catch((error: unknown) => error)
    signal.removeEventListener('abort', terminate)
    const isUnstarted = Atomics.exchange(task.claim, 0, 1) === 0
    // The pool may still transfer the other port, and throws if that is closed.
    if (isUnstarted) events.unref()
    else await closed
    return outcome ?? { error: new Error(`the thread of the handler has failed: ${crashOf(crash)}`), isUnstarted }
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

function errorOf({ message, fields, cause, isReject, pauseMs }: ThreadError): Error {
  const options = cause && { cause: errorOf(cause) }
  const error = pauseMs === undefined ? new (isReject === true ? Reject : Error)(message, options) : new RateLimited(pauseMs, options)
  return Object.assign(error, fields)
}
