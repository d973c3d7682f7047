/**
 * The stack traces of dead jobs, until their dead letters and outcomes have them. Jobs that fail together mostly differ only in their
 * messages, so a block stores each trace once, with a placeholder for the failure reason. Pure.
 */
import type { QueueBlockStack } from '../../../protocol/gen/tidemark/v1/queue_records.ts'

const REASON = '\0'

/** One decision can rewrite all blocks with traces, and must fit into one batch. */
const QUEUE_BYTES_MAX = 2 * 1024 * 1024
const OMITTED = 'the stack trace was not kept: 2 MiB of different traces were waiting for the dead-letter topic'

interface Failure {
  readonly state: string
  readonly reason: string
  readonly stack?: string | undefined
}

/** Adds the trace if the job is dead. `storedBytes` is the size of the queue's other traces. */
export function withStack<Job extends Failure>(job: Job, stack: string | undefined, storedBytes: number): Job {
  if (!stack || job.state !== 'dead') return job
  return { ...job, stack: storedBytes < QUEUE_BYTES_MAX ? stack.replace(job.reason, REASON) : OMITTED }
}

export function stackOf({ stack, reason }: Omit<Failure, 'state'>): string | undefined {
  return stack?.replace(REASON, () => reason)
}

export function stacksOf(block: readonly (Failure | undefined)[]): QueueBlockStack[] {
  const byText = Map.groupBy(block.keys(), (offset) => block[offset]?.stack)
  return [...byText].flatMap(([text, offsets]) => (text === undefined ? [] : { text, offsets }))
}

export function stackBytesOf(block: readonly (Failure | undefined)[]): number {
  return stacksOf(block).reduce((sum, { text }) => sum + Buffer.byteLength(text), 0)
}
