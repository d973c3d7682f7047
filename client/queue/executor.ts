/** How a work session calls the application's handler: directly, in batches (`batches.ts`), or in threads (`threads/`). */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { Transaction } from '../transactions/types.ts'
import type { WorkSettings } from './settings.ts'
import type { HandlerThreads } from './threads/handler-threads.ts'
import type { JobHandler, RunningJob, TransactionalJobHandler } from './types.ts'
import type { Worker } from './worker.ts'

export interface JobContext {
  readonly signal: AbortSignal
  readonly tx?: Transaction
}

export interface Executor<K, V> {
  /** Called before the first job is leased. */
  open?(worker: Worker): Promise<unknown>
  /** Returns the job's result or throws its error. Calls `onStart`, from which the timeout counts, when the handler starts. */
  run(job: RunningJob<K, V>, context: JobContext, onStart: (() => void) | undefined, worker: Worker): unknown
  /** Called after `run` has been called for all jobs that start together. */
  flush?(): void
  /** Only for threads, in which `run` settles soon after the signal aborts, whatever the handler does. */
  close?(): Promise<void>
}

/** Returns the executor for the handler of `work`. Throws `USAGE` for an invalid handler, which would dead-letter every job. */
export function executorOf<K, V>(
  handler: TransactionalJobHandler<K, V> | URL,
  settings: WorkSettings,
  runtime: Pick<Runtime, 'clock' | 'timers'>,
): Executor<K, V> {
  if (typeof handler === 'function')
    return {
      run(job, context, onStart) {
        onStart?.()
        return (handler as JobHandler<K, V>)(job, context)
      },
    }
  if (typeof (handler as URL | undefined)?.href !== 'string')
    throw new TidemarkError('USAGE', 'work requires a handler function, or a URL object that names a module with one')
  if (settings.isTransactional) throw new TidemarkError('USAGE', "a handler in a thread does not support delivery: 'effectively-once'")
  let threads: HandlerThreads | undefined
  let opened: Promise<unknown> | undefined
  let isClosed = false
  return {
    open: (worker) =>
      (opened ??= import('./threads/handler-threads.ts').then(({ HandlerThreads }) => {
        if (!isClosed) threads = new HandlerThreads(handler.href, settings.leaseMs, runtime)
        return threads?.load(worker)
      })),
    run: (job, { signal }, onStart, worker) => (threads as HandlerThreads).run(job, signal, onStart, worker),
    async close() {
      isClosed = true
      await threads?.close()
    },
  }
}
