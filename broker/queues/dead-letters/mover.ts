/**
 * Moves the failed jobs of a coordinator's queues to their dead-letter topics, and then marks them as finished. A job whose letter is
 * refused stays in its queue, and is retried without delaying the others.
 */
import { topicById } from '../../../controller/metadata/lookup.ts'
import type { MetadataView } from '../../../controller/metadata-view.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { leaseRulesOf } from '../../../protocol/jobs/queue-rules.ts'
import { isCompacted } from '../../../protocol/settings/topic-config.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import { type CopyResults, type DeadLetterWriter, LETTERS_MAX } from './writer.ts'
import type { DeadJobResult } from '../state/finish-jobs.ts'
import type { LiveQueue } from '../coordinator/live-queue.ts'
import type { Job } from '../state/queue-state.ts'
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

/** Commits that the jobs are finished. */
type Finish = (jobs: readonly DeadJobResult[]) => Promise<void>

interface Progress {
  isRunning: boolean
  /** Monotonic. */
  retryAtMs: number
  /** The jobs that are copied but not marked as finished yet. If that fails, they must not be copied again. */
  unrecorded: DeadJobResult[]
  /** The offsets of the jobs that a failed attempt or an earlier coordinator may have copied already. */
  readonly inDoubt: Set<number>
}

export class DeadLetterMover {
  readonly #parts: DeadLetterMoverParts
  readonly #progress = new WeakMap<LiveQueue, Progress>()
  #runningCount = 0

  constructor(parts: DeadLetterMoverParts) {
    this.#parts = parts
  }

  /** Starts to move the queue's failed jobs, unless that is in progress or must wait. */
  tick(queue: LiveQueue, finish: Finish): void {
    const progress = this.#progress.get(queue) ?? { isRunning: false, retryAtMs: 0, unrecorded: [], inDoubt: new Set(queue.state.dead) }
    this.#progress.set(queue, progress)
    if (progress.isRunning || this.#runningCount >= CONCURRENT_MAX || this.#parts.runtime.clock.monotonic() < progress.retryAtMs) return
    void this.#move(queue, progress, finish)
  }

  /** Never rejects. */
  async #move(queue: LiveQueue, progress: Progress, finish: Finish): Promise<void> {
    const { state, deadLetterFailures: failures } = queue
    const { runtime, view } = this.#parts
    const fields = { ...state.queueId, topic: view.image.topicNamesById.get(state.queueId.topicId) }
    const wasBlocked = failures.problem !== undefined
    progress.isRunning = true
    this.#runningCount++
    try {
      if (progress.unrecorded.length === 0) progress.unrecorded = this.#returnedJobs(queue)
      const copyError = progress.unrecorded.length === 0 ? await this.#copy(queue, progress) : undefined
      const count = progress.unrecorded.filter(({ fate }) => fate === 'deadLettered').length
      if (progress.unrecorded.length > 0) await finish(progress.unrecorded)
      progress.unrecorded = []
      if (count > 0) runtime.log.warn('queue.dead-letters', { ...fields, count })
      if (copyError !== undefined) throw copyError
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

  /** Copies the next jobs, and sets `progress.unrecorded`. Resolves with the error if the attempt has ended early. */
  async #copy({ state, deadLetterFailures: failures }: LiveQueue, progress: Progress): Promise<TidemarkError | undefined> {
    const { runtime, view, deadLetters } = this.#parts
    const nowMs = runtime.clock.monotonic()
    const offsets = [...state.dead]
      .filter((offset) => !failures.isInBackoff(offset, nowMs))
      .sort((a, b) => Number(failures.isRefused(a)) - Number(failures.isRefused(b)) || a - b)
      .slice(0, LETTERS_MAX)
      .sort((a, b) => a - b)
    if (offsets.length === 0) {
      progress.retryAtMs = nowMs + RETRY_MS
      return undefined
    }
    const jobs = offsets.map((offset) => ({ offset, ...(state.job(offset) as Job) }))
    const results: CopyResults = new Map()
    const copying = deadLetters.copy({ queueId: state.queueId, leaderEpoch: state.progress?.leaderEpoch, jobs }, results)
    const error = await copying.then(
      () => undefined,
      (caught: unknown) => TidemarkError.from(caught),
    )
    const config = topicById(view.image, state.queueId.topicId)?.config
    const missing = config !== undefined && isCompacted(config) ? 'compacted' : 'expired'
    for (const job of jobs) {
      const result = results.get(job.offset)
      const mayHaveDuplicates = progress.inDoubt.has(job.offset)
      if (TidemarkError.is(result)) failures.refused(job.offset, result, runtime.clock.monotonic())
      else if (result !== undefined) progress.unrecorded.push({ ...job, fate: 'deadLettered', letter: { ...result, mayHaveDuplicates } })
      else if (error === undefined) progress.unrecorded.push({ ...job, fate: missing })
      else progress.inDoubt.add(job.offset)
    }
    return error
  }
}
