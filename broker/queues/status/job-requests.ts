/** Describes and cancels individual jobs on the coordinator of their queue. Each call makes one attempt; the caller retries. */
import { gapsOf } from '../../../controller/metadata/archives.ts'
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { gapAt } from '../../../protocol/records/offset-gaps.ts'
import { sleep } from '../../../protocol/retry.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import { logRangeOf, recordPortions } from '../../records/read-batches.ts'
import { readLastOffset } from '../../../protocol/records/batch-header.ts'
import { batchAt } from '../batch-at.ts'
import type { QueueCoordinator } from '../coordinator/coordinator.ts'
import { hashOf } from '../leader/job-reader.ts'
import type { LiveQueue } from '../coordinator/live-queue.ts'
import { coversOffset, openAdvanceLease } from '../state/advance-lease.ts'
import { isReserved, type QueueId } from '../state/queue-state.ts'
import { type CauseStatus, type FailureCause } from '../retries/failure-causes.ts'
import {
  cancelJob,
  hasEnded,
  isFinal,
  type JobLookup,
  type JobStatus,
  lookUpJob,
  lostStatus,
  plainStatus,
  sizeOfStatus,
  statusOfOutcome,
} from './job-status.ts'
import type { JobWaiter } from './job-watch.ts'
import type { ResultsLocation } from '../results/result-state.ts'
import type { ResultsTopic, ResultsTopicDeps } from '../results/results-topic.ts'

export type JobRequestsDeps = ResultsTopicDeps & Pick<PartitionServices, 'purgatory'>

/** A response ends before the result that would exceed this size, so that it fits the default message limit of gRPC clients. */
export const RESPONSE_BYTES = 3 * 1024 * 1024

/** How often a wait checks whether a queue that does not exist has been created, or a job has resumed. */
const POLL_MS = 100

export interface JobQuery {
  readonly source: TopicMetadata
  readonly queueId: QueueId
  /** Sorted, without duplicates. */
  readonly offsets: readonly number[]
  readonly omitsResults?: boolean | undefined
  readonly omitsCauses?: boolean | undefined
}

export interface WaitOptions {
  /** The monotonic time until which to wait for one of the jobs to finish. */
  readonly untilMs: number
  readonly signal: AbortSignal
  /** Throws if the request may not continue, for example because a permission was revoked. */
  readonly check: () => void
}

interface Snapshot {
  readonly queue: LiveQueue
  readonly location: ResultsLocation | undefined
  readonly jobs: readonly JobLookup[]
  /** True if one of the jobs has an advance lease or is reserved. */
  readonly isReportDue: boolean
  /** By the offsets of the jobs that dependencies have failed. */
  readonly causes: ReadonlyMap<number, FailureCause>
}

/** Looks up the causes of failed dependent jobs. Omits those that are unavailable. */
export type ExplainCauses = (queue: LiveQueue, causes: Snapshot['causes']) => Promise<ReadonlyMap<number, CauseStatus>>

function isLost({ source, queueId }: JobQuery, offset: number): boolean {
  return gapAt(gapsOf(source, queueId.partition), offset) !== undefined
}

export class JobRequests {
  readonly #broker: JobRequestsDeps
  readonly #coordinator: QueueCoordinator
  readonly #resultsTopic: ResultsTopic
  readonly #explain: ExplainCauses

  constructor(broker: JobRequestsDeps, coordinator: QueueCoordinator, resultsTopic: ResultsTopic, explain: ExplainCauses) {
    this.#explain = explain
    this.#broker = broker
    this.#coordinator = coordinator
    this.#resultsTopic = resultsTopic
  }

  async describe(query: JobQuery, wait: WaitOptions): Promise<JobStatus[]> {
    const keys = new Map<number, number>()
    const leaderEpoch = query.source.partitions[query.queueId.partition]?.leaderEpoch ?? 0
    let [startOffset, endOffset] = [0, 0]
    let hasAwaitedReport = false
    for (;;) {
      wait.check()
      const snapshot = await this.#lookUp(query, keys)
      const { queue, jobs } = snapshot
      const reported = hasAwaitedReport ? undefined : this.#awaitReport(query, snapshot, keys, wait)
      if (reported !== undefined) {
        hasAwaitedReport = true
        await reported
        continue
      }
      const { knownEnd } = queue.watch
      endOffset = Math.max(endOffset, knownEnd.leaderEpoch === leaderEpoch ? knownEnd.offset : 0, queue.state.progress?.nextOffset ?? 0)
      if (jobs.some(({ offset, state }) => state === 'waiting' && offset >= endOffset)) {
        const range = await this.#rangeOf(query)
        // A queue that exists finishes the jobs of deleted records itself.
        if (queue.isGone) startOffset = range.logStartOffset
        endOffset = range.highWatermark
        queue.watch.knownEnd = { leaderEpoch, offset: endOffset }
      }
      const explained = snapshot.causes.size === 0 ? undefined : await this.#explain(queue, snapshot.causes)
      const known = jobs.map((job) => {
        // The job resumes in the background. A caller that has just retried its dependency must not find it failed.
        if (explained?.get(job.offset)?.state === 'retried') return plainStatus(job.offset, 'waiting')
        if (job.state !== 'waiting' || (job.offset >= startOffset && job.offset < endOffset)) return job
        return plainStatus(job.offset, job.offset < startOffset ? 'finished' : 'unknown')
      })
      const isOver = wait.signal.aborted || this.#broker.runtime.clock.monotonic() >= wait.untilMs
      if (isOver || known.some(hasEnded)) return this.#resolve(query, { ...snapshot, jobs: known }, explained)
      await (explained === undefined ? this.#waitForChange(query, queue, keys, wait) : sleep(POLL_MS, this.#broker.runtime.timers))
    }
  }

  /**
   * If it is unknown whether one of the jobs is running, waits for the report on it. A long poll waits briefly for its outcome
   * instead, which also saves asking the leader whether the record exists.
   */
  #awaitReport(
    query: JobQuery,
    { queue, jobs, isReportDue }: Snapshot,
    keys: Map<number, number>,
    wait: WaitOptions,
  ): Promise<void> | undefined {
    if (!isReportDue) return undefined
    const untilMs = this.#broker.runtime.clock.monotonic() + POLL_MS
    if (untilMs < wait.untilMs) return jobs.some(hasEnded) ? undefined : this.#waitForChange(query, queue, keys, { ...wait, untilMs })
    // A round can be waiting for a lookup without causes, which only needs to know whether the jobs have finished.
    return query.omitsCauses === true ? undefined : Promise.resolve(this.#coordinator.reports.recall(queue))
  }

  /** The states of the jobs at these offsets themselves, without following duplicates or causes. */
  async stored(place: Pick<JobQuery, 'source' | 'queueId'>, offsets: readonly number[]): Promise<JobStatus[]> {
    const query = { ...place, offsets: offsets.toSorted((a, b) => a - b), omitsResults: true, omitsCauses: true }
    return this.#resolve(query, await this.#lookUp(query, new Map()))
  }

  /** Resolves with the job's status once its cancellation is committed. Rejects with `UNKNOWN_JOB` in a gap or beyond the log end. */
  async cancel(
    query: JobQuery & { readonly offsets: readonly [number] },
    token: string | undefined,
    sparesRunning = false,
  ): Promise<JobStatus> {
    const { source, queueId } = query
    const [offset] = query.offsets
    if (isLost(query, offset)) {
      const message = `${source.name}-${queueId.partition} has no job ${offset}: ${lostStatus(offset).reason}`
      throw new TidemarkError('UNKNOWN_JOB', message, { outcome: 'failed' })
    }
    const { logStartOffset, highWatermark } = await this.#rangeOf(query)
    if (offset >= highWatermark)
      throw new TidemarkError(
        'UNKNOWN_JOB',
        `${source.name}-${queueId.partition} has no job ${offset}: it ends at offset ${highWatermark}`,
        {
          outcome: 'failed',
        },
      )
    const keys = new Map<number, number>()
    const context = { logStartOffset, keys, token, unfinishedMax: this.#broker.config.queues.unfinished }
    for (;;) {
      const found = await this.#coordinator.change(source.name, queueId, (state, nowMs) => ({
        records: sparesRunning && lookUpJob(state, offset, keys).state === 'running' ? [] : cancelJob(state, offset, { ...context, nowMs }),
        respond: () => (state.isGone ? plainStatus(offset, 'finished') : lookUpJob(state, offset, keys)),
      }))
      if (found.state !== 'archived' && found.state !== 'needs-key') return found
      if (found.state === 'archived') return (await this.#resolve(query, await this.#lookUp(query, keys)))[0] as JobStatus
      await this.#readKeys(query, [offset], keys)
    }
  }

  #rangeOf({ source, queueId }: JobQuery): ReturnType<typeof logRangeOf> {
    return logRangeOf(this.#broker, { topic: source.name, partition: queueId.partition })
  }

  /** Looks the jobs up in the committed state. Adds the keys that this requires to `keys`. */
  async #lookUp(query: JobQuery, keys: Map<number, number>): Promise<Snapshot> {
    for (;;) {
      const snapshot = await this.#coordinator.inspect(query.queueId, (queue) => ({
        queue,
        location: queue.state.results.location,
        isReportDue: query.offsets.some(
          (at) => coversOffset(openAdvanceLease(queue.state.progress), at) || isReserved(queue.state.job(at)),
        ),
        causes: queue.state.options.causes.of(query.omitsCauses === true ? [] : query.offsets),
        jobs: query.offsets.map((offset) => {
          const job = isLost(query, offset) ? lostStatus(offset) : lookUpJob(queue.state, offset, keys)
          return job.state === 'running' ? { ...job, progress: queue.watch.progressOf(offset) } : job
        }),
      }))
      const missing = snapshot.jobs.filter(({ state }) => state === 'needs-key').map(({ offset }) => offset)
      if (missing.length === 0) return snapshot
      await this.#readKeys(query, missing, keys)
    }
  }

  /** Reads the key hashes of jobs from the queue's topic. A deleted record gets the hash 0, which has no backlog. */
  async #readKeys({ source, queueId }: JobQuery, offsets: readonly number[], keys: Map<number, number>): Promise<void> {
    const selection = { offsets: new Set(offsets) }
    let readUpTo = 0
    for (const offset of offsets) {
      const batch = offset >= readUpTo ? await batchAt(this.#broker, source, queueId.partition, offset) : undefined
      if (batch !== undefined) {
        readUpTo = readLastOffset(batch) + 1
        for await (const records of recordPortions(this.#broker.readMemory, batch, { ...selection, from: offset, upTo: readUpTo }))
          for (const record of records) keys.set(record.offset, hashOf(record.key))
      }
      if (!keys.has(offset)) keys.set(offset, 0)
    }
  }

  /** Reads the archived outcomes, and omits the jobs whose results do not fit into the response. */
  async #resolve(
    { queueId, omitsResults }: JobQuery,
    { jobs, location, causes }: Snapshot,
    explained?: ReadonlyMap<number, CauseStatus>,
  ): Promise<JobStatus[]> {
    const statuses: JobStatus[] = []
    let bytes = 0
    const add = (full: JobStatus): boolean => {
      let status = omitsResults === true ? { ...full, result: null, progress: '', stack: undefined } : full
      const cause = causes.get(full.offset)
      if (cause?.failedMs === full.finishedMs)
        status = { ...status, cause: { ...cause, reason: explained?.get(full.offset)?.reason ?? '' } }
      bytes += sizeOfStatus(status)
      return bytes <= RESPONSE_BYTES && statuses.push(status) > 0
    }
    const archived = new Map<number, number>()
    for (const job of jobs)
      if (job.state === 'archived') archived.set(job.position, job.offset)
      else if (job.state !== 'needs-key' && isFinal(job)) add(job)
    if (location !== undefined && archived.size > 0) {
      await this.#resultsTopic.nameOf(location.topicId)
      for await (const [offset, outcome] of this.#resultsTopic.read(location, queueId, archived))
        if (!add(outcome === undefined ? plainStatus(offset, 'expired') : statusOfOutcome(outcome))) break
    }
    for (const job of jobs) if (job.state !== 'archived' && job.state !== 'needs-key' && !isFinal(job)) add(job)
    return statuses.sort((a, b) => a.offset - b.offset)
  }

  /** Resolves when one of the jobs may have finished, the wait is over, a permission has changed or the shard has closed. */
  #waitForChange({ offsets }: JobQuery, queue: LiveQueue, keys: Map<number, number>, { untilMs, signal }: WaitOptions): Promise<void> {
    const { purgatory, runtime } = this.#broker
    const isSatisfied = (): boolean =>
      offsets.some((offset) => {
        const job = lookUpJob(queue.state, offset, keys)
        return isFinal(job) || job.state === 'needs-key'
      })
    // A job may have finished since the lookup, which waited for a commit.
    if (isSatisfied() || queue.watch.isClosed || signal.aborted) return Promise.resolve()
    const waiter: JobWaiter = { first: offsets[0] ?? 0, last: offsets.at(-1) ?? 0, isSatisfied, parked: new Set() }
    // A queue without state is not in its shard, so no change reaches this instance.
    const deadlineMs = queue.isGone ? Math.min(untilMs, runtime.clock.monotonic() + POLL_MS) : untilMs
    return new Promise((resolve) => {
      const wake = (): void => parked.wake()
      const parked = purgatory.park([waiter], Number.POSITIVE_INFINITY, deadlineMs, () => {
        queue.watch.waiters.delete(waiter)
        signal.removeEventListener('abort', wake)
        resolve()
      })
      queue.watch.waiters.add(waiter)
      signal.addEventListener('abort', wake, { once: true })
    })
  }
}
