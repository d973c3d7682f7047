/**
 * Moves the failed jobs of a coordinator's queues to their dead-letter topics, and then marks them as finished. A job whose letter is
 * refused stays in its queue, and is retried without delaying the others.
 */
import { topicById } from '../../../controller/metadata/lookup.ts'
import type { MetadataView } from '../../../controller/feed/metadata-view.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { leaseRulesOf } from '../../../protocol/jobs/queue-rules.ts'
import { isCompacted } from '../../../protocol/settings/topic-config.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import { type DeadLetterWriter, type LetterJournal, LETTERS_MAX } from './writer.ts'
import { beginLetters, type DeadJobResult, finishDead } from '../state/finish-jobs.ts'
import type { LiveQueue } from '../coordinator/live-queue.ts'
import type { Job, QueueProgress, QueueRecord, QueueState } from '../state/queue-state.ts'
import { hasReceivesLeft } from '../state/sqs-rules.ts'

/** Maximum number of queues whose failed jobs are copied concurrently. Each copy holds its records in memory. */
const CONCURRENT_MAX = 8

/** The backoff after a failed attempt, and the interval at which a queue that has only refused jobs is checked. */
const RETRY_MS = 1000

export interface DeadLetterMoverParts {
  readonly runtime: Pick<Runtime, 'clock' | 'log'>
  readonly view: MetadataView
  readonly deadLetters: Pick<DeadLetterWriter, 'copy'>
}

export type StateChange = (state: QueueState, nowMs: number) => readonly QueueRecord[]

/** Resolves when the change is committed. Rejects if this node is no longer the coordinator. */
type Commit = (change: StateChange) => Promise<void>

interface Progress {
  isRunning: boolean
  /** Monotonic. */
  retryAtMs: number
  /** The offsets of the jobs that a failed attempt or an earlier coordinator may have copied already. */
  readonly inDoubt: Set<number>
  /** The last pending batch that was refused. It need not be sent again. */
  refusedBatch?: QueueProgress['pendingLetters']
}

export class DeadLetterMover {
  readonly #parts: DeadLetterMoverParts
  readonly #progress = new WeakMap<LiveQueue, Progress>()
  #runningCount = 0

  constructor(parts: DeadLetterMoverParts) {
    this.#parts = parts
  }

  /** Starts to move the queue's failed jobs, unless that is in progress or must wait. */
  tick(queue: LiveQueue, commit: Commit): void {
    const progress = this.#progress.get(queue) ?? { isRunning: false, retryAtMs: 0, inDoubt: new Set(queue.state.dead) }
    this.#progress.set(queue, progress)
    if (progress.isRunning || this.#runningCount >= CONCURRENT_MAX || this.#parts.runtime.clock.monotonic() < progress.retryAtMs) return
    void this.#move(queue, progress, commit)
  }

  /** Never rejects. */
  async #move(queue: LiveQueue, progress: Progress, commit: Commit): Promise<void> {
    const { state, deadLetterFailures: failures } = queue
    const { runtime, view } = this.#parts
    const fields = { ...state.queueId, topic: view.image.topicNamesById.get(state.queueId.topicId) }
    const wasBlocked = failures.problem !== undefined
    const countBefore = state.progress?.totals.deadLettered ?? 0
    progress.isRunning = true
    this.#runningCount++
    try {
      const returned = this.#returnedJobs(queue)
      await (returned.length > 0 ? finish(commit, returned) : this.#copy(queue, progress, commit))
      failures.succeeded()
    } catch (caught) {
      const error = TidemarkError.from(caught)
      failures.failed(error, runtime.clock.monotonic())
      progress.retryAtMs = runtime.clock.monotonic() + RETRY_MS
      runtime.log.debug('queue.unwritten', { ...state.queueId, error: error.message })
    } finally {
      progress.isRunning = false
      this.#runningCount--
    }
    const count = (state.progress?.totals.deadLettered ?? 0) - countBefore
    if (count > 0) runtime.log.warn('queue.dead-letters', { ...fields, count })
    for (const offset of progress.inDoubt) if (!state.dead.has(offset)) progress.inDoubt.delete(offset)
    failures.retain((offset) => state.dead.has(offset))
    if (!wasBlocked && failures.problem !== undefined)
      runtime.log.warn('queue.dead-letters-blocked', { ...fields, error: failures.problem })
  }

  /** The next jobs that the current redrive policy of an SQS queue no longer dead-letters. */
  #returnedJobs({ state }: LiveQueue): DeadJobResult[] {
    const topic = topicById(this.#parts.view.image, state.queueId.topicId)
    const receivesMax = topic && leaseRulesOf(topic.config, topic.name, state.queueId.group).sqsReceivesMax
    if (receivesMax === undefined) return []
    const offsets = [...state.dead].filter((offset) => hasReceivesLeft(state.job(offset) as Job, receivesMax))
    return offsets.slice(0, LETTERS_MAX).map((offset) => ({ offset, ...(state.job(offset) as Job), fate: 'returned' }))
  }

  /** Copies and finishes the next jobs. */
  async #copy(queue: LiveQueue, progress: Progress, commit: Commit): Promise<void> {
    const { state, deadLetterFailures: failures } = queue
    const { runtime, view, deadLetters } = this.#parts
    const { offsets, pending } = nextJobs(queue, progress, runtime.clock.monotonic())
    if (offsets.length === 0) {
      progress.retryAtMs = runtime.clock.monotonic() + RETRY_MS
      return
    }
    const remaining = new Map(offsets.map((offset) => [offset, { offset, ...(state.job(offset) as Job) }]))
    const jobsAt = (some: readonly number[]) => some.flatMap((offset) => remaining.get(offset) ?? [])
    const journal: LetterJournal = {
      begin: (batch) => commit((current) => beginLetters(current, batch, jobsAt(batch.offsets))),
      async written({ topicId, partition, offsets: copied }, baseOffset) {
        const results = jobsAt(copied).map((job, at): DeadJobResult => {
          const letter = { topicId, partition, offset: baseOffset + at, mayHaveDuplicates: progress.inDoubt.has(job.offset) }
          return { ...job, fate: 'deadLettered', letter }
        })
        await finish(commit, results)
        for (const offset of copied) remaining.delete(offset)
      },
      refused(offset, error) {
        remaining.delete(offset)
        progress.refusedBatch = state.progress?.pendingLetters
        failures.refused(offset, error, runtime.clock.monotonic())
      },
    }
    try {
      await deadLetters.copy({ queueId: state.queueId, leaderEpoch: state.progress?.leaderEpoch, jobs: jobsAt(offsets), pending }, journal)
    } catch (error) {
      for (const offset of remaining.keys()) progress.inDoubt.add(offset)
      throw error
    }
    const config = topicById(view.image, state.queueId.topicId)?.config
    const fate = config !== undefined && isCompacted(config) ? 'compacted' : 'expired'
    const missing = Array.from(remaining.values(), (job): DeadJobResult => ({ ...job, fate }))
    if (missing.length > 0) await finish(commit, missing)
  }
}

function finish(commit: Commit, jobs: readonly DeadJobResult[]): Promise<void> {
  return commit((state, nowMs) => finishDead(state, jobs, nowMs))
}

/** Selects the jobs of the pending batch, or else the oldest jobs that are not in a backoff. */
function nextJobs({ state, deadLetterFailures: failures }: LiveQueue, { refusedBatch }: Progress, nowMs: number) {
  const isDue = (offset: number): boolean => state.dead.has(offset) && !failures.isInBackoff(offset, nowMs)
  const pending = state.progress?.pendingLetters
  if (pending !== refusedBatch && pending?.offsets.every(isDue)) return { offsets: pending.offsets, pending }
  const offsets = [...state.dead]
    .filter(isDue)
    .sort((a, b) => Number(failures.isRefused(a)) - Number(failures.isRefused(b)) || a - b)
    .slice(0, LETTERS_MAX)
    .sort((a, b) => a - b)
  return { offsets, pending: undefined }
}
