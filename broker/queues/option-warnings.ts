/** The warnings about jobs that their options keep waiting. Pure. */
import { isoOf } from '../../protocol/text/times.ts'
import type { LiveQueue } from './coordinator/live-queue.ts'

/** A job that waits longer for its dependencies is reported. */
const BLOCKED_WARNING_MS = 3_600_000

/** How long the warning lasts after the partition leader has last reported that the deduplication ids are at their limit. */
export const DEDUPE_FULL_WARNING_MS = 5000

/** `name` names the queue in the messages. */
export function optionWarningsOf(queue: LiveQueue, name: string, nowMs: number): { readonly code: string; readonly message: string }[] {
  const { blocked, unwatched } = queue.state.options
  const warnings = []
  if (nowMs < queue.dedupeFullUntilMs) {
    const message = `${name} cannot store more deduplication ids (queues.dedupe_ids or limits.state_memory), so newer jobs wait; raise the limit, shorten jobs.dedupe.window.ms of the topic, or let its other partitions catch up`
    warnings.push({ code: 'QUEUE_LIMIT_REACHED', message })
  } else if (queue.hasTooManyDependencies && unwatched.size > 0) {
    const message = `the jobs of ${name} wait for too many dependencies, so those of ${unwatched.size} newer jobs are checked only in turns; raise queues.unfinished`
    warnings.push({ code: 'QUEUE_LIMIT_REACHED', message })
  }
  const { problem } = queue.dependencyFailures
  const old = blocked.entries().find(([, sinceMs]) => nowMs - sinceMs > BLOCKED_WARNING_MS)
  if (blocked.size > 0 && problem !== undefined)
    warnings.push({ code: 'QUEUE_JOBS_BLOCKED', message: `the dependencies of the jobs of ${name} cannot be checked: ${problem}` })
  else if (old !== undefined) {
    const message = `the job at offset ${old[0]} of ${name} has been waiting for its dependencies since ${isoOf(old[1])}; its status lists them, so check that their queues have workers`
    warnings.push({ code: 'QUEUE_JOBS_BLOCKED', message })
  }
  return warnings
}
