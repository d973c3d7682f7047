/** Decides when the leased jobs of a work session start. The default is in this file; `batches.ts` and `priorities.ts` have the others. */
import type { Lease } from './lease.ts'
import type { Worker } from './worker.ts'

export interface Dispatcher {
  /** How many more jobs can start immediately. Negative if jobs are waiting. */
  capacity(): number
  add(lease: Lease): void
  /** Drops the waiting jobs, which the worker has released. */
  clear(): void
  /** Resolves when none of the session's handlers is running. Release the waiting jobs first. */
  idle(): Promise<void>
  /** Calls `run` while no handler of the same `work` call is running. The session adds no jobs meanwhile. */
  alone(run: () => Promise<void>): Promise<void>
  /** See `WorkerEvents.onOutlook`. */
  readonly onOutlook?: () => void
}

export interface DispatchedSession {
  readonly worker: Worker
  /** Runs jobs in one slot of `concurrency`. Never rejects. */
  readonly handle: (leases: readonly Lease[]) => Promise<void>
  /** Resolves when the outcomes of the finished handlers are durable, or their leases have expired. */
  readonly confirmed: () => Promise<void>
}

/** Starts jobs in order of arrival. Jobs need no ordering keys here, which makes this cheaper than a `HandlerPool`. */
export function inOrder({ worker, handle }: DispatchedSession, concurrency: number): Dispatcher {
  const waiting: Lease[] = []
  let activeCount = 0
  let drained: PromiseWithResolvers<void> | undefined
  const runSlot = async (first: Lease): Promise<void> => {
    activeCount++
    for (let lease: Lease | undefined = first; lease !== undefined; lease = waiting.shift()) {
      await handle([lease])
      worker.schedule()
    }
    if (--activeCount > 0) return
    drained?.resolve()
    drained = undefined
  }
  const idle = (): Promise<void> => (activeCount === 0 ? Promise.resolve() : (drained ??= Promise.withResolvers<void>()).promise)
  return {
    capacity: () => concurrency - activeCount - waiting.length,
    add: (lease) => void (activeCount < concurrency ? runSlot(lease) : waiting.push(lease)),
    clear: () => void (waiting.length = 0),
    idle,
    alone: (run) => idle().then(run),
  }
}
