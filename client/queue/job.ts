/** Builds the job objects that the application receives, for all kinds of workers. */
import type { Message } from '../types.ts'
import { addOptionMembers } from './job-members.ts'
import type { Lease } from './lease.ts'
import type { RunningJob } from './types.ts'
import type { Worker } from './worker.ts'

/** Turns a decoded message into a job. Unless its methods are `enumerable`, the job compares, logs and clones as plain data. */
export function createJob<K, V>(message: Message<K, V>, lease: Lease, worker: Worker, enumerable = false): RunningJob<K, V> {
  const job = Object.assign(message, { attempt: lease.attempt }) as RunningJob<K, V>
  addOptionMembers(job, lease, worker.queue)
  const value = (progress: unknown): void => worker.report(lease, progress)
  return Object.defineProperty(job, 'progress', { value, enumerable, writable: true, configurable: true })
}
