/** Decides when the leased jobs of a work session start. The default is in this file; `batches.ts` and `priorities.ts` have the others. */
import { HandlerPool } from '../group/handler-pool.ts'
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

/** Starts jobs in order of arrival. */
export function inOrder({ worker, handle }: DispatchedSession, concurrency: number): Dispatcher {
  const pool = new HandlerPool(concurrency, () => worker.schedule())
  return {
    capacity: () => concurrency - pool.keyCount,
    add: (lease) => pool.add(`${lease.partition} ${lease.record.offset} ${lease.attempt}`, () => handle([lease])),
    clear: () => pool.clear(),
    idle: () => pool.idle(),
    alone: (run) => pool.idle().then(run),
  }
}
