/** Implements `Queue.workBatch`. Only the call of the handler is shared: the session still times out, traces and settles each job. */
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { DispatchedSession, Dispatcher } from './dispatcher.ts'
import type { Executor, JobContext } from './executor.ts'
import type { Lease } from './lease.ts'
import { Reject } from './reject.ts'
import type { BatchSettings } from './settings.ts'
import type { BatchHandler, BatchJob, RunningJob } from './types.ts'

/** Starts a batch when it is full, or when its oldest job has waited for `waitMs`. */
export function inBatches(
  { worker, handle }: DispatchedSession,
  { concurrency, size, waitMs }: BatchSettings,
  { clock, timers }: Pick<Runtime, 'clock' | 'timers'>,
): Dispatcher {
  const running = new Set<Promise<void>>()
  let waiting: Lease[] = []
  let timer: Timer | undefined
  const waitingCount = (): number => (waiting = waiting.filter(({ state }) => state === 'waiting')).length
  const remainingMs = (): number => (waiting[0] as Lease).arrivedMs + waitMs - clock.monotonic()
  const setTimer = (ms?: number): void => {
    timer?.cancel()
    timer = ms === undefined ? undefined : timers.after(Math.max(0, Math.ceil(ms)), dispatch)
  }
  function dispatch(): void {
    setTimer()
    worker.schedule()
    while (running.size < concurrency && waitingCount() > 0) {
      if (waiting.length < size && remainingMs() > 0) return setTimer(remainingMs())
      const handled = handle(waiting.splice(0, size)).then(() => {
        running.delete(handled)
        dispatch()
      })
      running.add(handled)
    }
  }
  const idle = async (): Promise<void> => {
    await Promise.all(running)
  }
  return {
    capacity: () => (concurrency - running.size) * size - waitingCount(),
    add(lease) {
      if (waiting.push(lease) >= size) dispatch()
      // Even without a wait, the timer lets the other jobs of the same response join the batch.
      else if (timer === undefined) setTimer(remainingMs())
    },
    clear() {
      waiting = []
      setTimer()
    },
    idle,
    alone: (run) => idle().then(run),
  }
}

interface Member<K, V> extends PromiseWithResolvers<unknown> {
  readonly job: RunningJob<K, V>
  readonly context: JobContext
  failure?: { readonly error: unknown }
}

export function batchExecutor<K, V>(handler: BatchHandler<K, V>, hasResults: boolean): Executor<K, V> {
  const members: Member<K, V>[] = []
  return {
    run(job, context, onStart) {
      const outcome = Promise.withResolvers<unknown>()
      members.push({ ...outcome, job, context })
      onStart?.()
      return outcome.promise
    },
    flush() {
      if (members.length > 0) void runBatch(handler, members.splice(0), hasResults)
    },
  }
}

async function runBatch<K, V>(handler: BatchHandler<K, V>, members: readonly Member<K, V>[], hasResults: boolean): Promise<void> {
  const controller = new AbortController()
  let liveCount = members.length
  let isOver = false
  const jobs = members.map((member) => {
    const { signal, tx } = member.context
    signal.addEventListener('abort', () => {
      if (--liveCount === 0) controller.abort(signal.reason)
    })
    const fail = (error: unknown): void => {
      if (isOver)
        throw new TidemarkError('USAGE', 'job.fail was called after the batch handler had returned, so the job is already settled')
      member.failure ??= { error }
    }
    return Object.defineProperties(member.job, { signal: { value: signal }, tx: { value: tx }, fail: { value: fail } }) as BatchJob<K, V>
  })
  let results: readonly unknown[] = []
  try {
    // The array is frozen, because sorting it would assign results to the wrong jobs.
    const returned = await handler(Object.freeze(jobs), { signal: controller.signal })
    if (hasResults && returned !== undefined) results = checkResults(returned, jobs.length)
  } catch (error) {
    for (const member of members) member.failure ??= { error }
  }
  isOver = true
  members.forEach(({ failure, resolve, reject }, at) => (failure === undefined ? resolve(results[at]) : reject(failure.error)))
}

/** Throws a `Reject`, because another attempt would repeat the work and fail in the same way. */
function checkResults(returned: unknown, count: number): readonly unknown[] {
  if (Array.isArray(returned) && returned.length === count) return returned
  const found = Array.isArray(returned) ? `${returned.length} results` : 'no array'
  throw new Reject(`the batch handler returned ${found}, expected an array with one result for each of its ${count} jobs`)
}
