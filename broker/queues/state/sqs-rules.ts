/** The rules that apply to the jobs that SQS clients receive, as opposed to the native workers of the same group. Pure. */
import type { Draft } from './draft.ts'
import type { Job } from './queue-state.ts'

export const SQS_WORKER_PREFIX = '_sqs-'

/** After this many receives, a message moves to the back of its queue, so that failing messages cannot starve the others. */
export const REQUEUE_AFTER_RECEIVES = 3

export function isSqsWorker(worker: string): boolean {
  return worker.startsWith(SQS_WORKER_PREFIX)
}

/** A rank behind all records below `endOffset` and behind the job that has `lastRank`, but ahead of later records. */
export function rankAtBack({ nextOffset, endOffset = nextOffset, lastRank }: Draft): number {
  return Math.max(endOffset - 0.5, lastRank) * (1 + Number.EPSILON)
}

/** Whether the redrive policy under which a job became dead was removed, or allows more receives now. */
export function hasReceivesLeft({ worker, attempts }: Job, receivesMax: number): boolean {
  return isSqsWorker(worker) && attempts < receivesMax
}
