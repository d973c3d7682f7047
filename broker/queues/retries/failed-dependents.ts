/**
 * Resumes the jobs that a dependency has failed, once the job that failed first is retried.
 *
 * A job does not know its dependents, so their coordinators poll the retry count of its queue partition, and look the causes up when that
 * changes. No notification can be lost, and all levels of a flow resume together. Each job then waits for its own dependencies again.
 */
import { topicById } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { parseJobId, partitionOfId } from '../../../protocol/jobs/job-ids.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import { chunksOf, nextTurn } from '../../../runtime/turns.ts'
import type { FailingTasks } from '../../limits/failing-tasks.ts'
import type { LiveQueue } from '../coordinator/live-queue.ts'
import type { JobResolver } from '../status/job-resolver.ts'
import { DECIDED_JOBS_MAX } from '../state/option-decisions.ts'
import type { OptionDeps } from '../coordinator/option-services.ts'
import { queueKey } from '../state/queue-records.ts'
import { type QueueId, type QueueState } from '../state/queue-state.ts'
import type { QueuePlace } from '../status/job-queries.ts'
import type { JobRequests } from '../status/job-requests.ts'
import { hasEnded, type JobStatus } from '../status/job-status.ts'
import { type CauseStatus, type CausingJob, type FailureCause, type FailureCauses } from './failure-causes.ts'
import type { JobRetries } from './job-retries.ts'

const POLL_MS = 1000
const RETRY_MS = 200

/** How often all causes are looked up, in order to forget those that can no longer be retried. */
const SWEEP_MS = 600_000

const CONCURRENT_LOOKUPS = 16

/** The times are monotonic. */
interface Watch {
  /** Infinite while a pass is running. */
  nextMs: number
  sweepMs: number
  retryCounts: ReadonlyMap<string, number>
}

export interface FailedDependentsParts {
  readonly jobs: JobRequests
  readonly resolver: JobResolver
  readonly retries: JobRetries
  readonly retryCountOf: (queueId: QueueId) => Promise<number>
  readonly failingTasks: FailingTasks
}

export class FailedDependents {
  readonly #broker: OptionDeps
  readonly #parts: FailedDependentsParts
  readonly #watches = new WeakMap<LiveQueue, Watch>()
  /** The recent polls by `sourceOf`, which all queues of this node share. */
  #polls = { untilMs: 0, counts: new Map<string, Promise<number>>() }

  constructor(broker: OptionDeps, parts: FailedDependentsParts) {
    this.#broker = broker
    this.#parts = parts
  }

  tick(queue: LiveQueue): void {
    const nowMs = this.#broker.runtime.clock.monotonic()
    const watch = this.#watches.get(queue) ?? { nextMs: 0, sweepMs: nowMs + SWEEP_MS, retryCounts: new Map() }
    this.#watches.set(queue, watch)
    if (nowMs >= watch.nextMs) void this.#pass(queue, watch)
  }

  /** Implements `ExplainCauses`. A job whose cause turns out to be retried does not wait for the next poll. */
  async explain(queue: LiveQueue, causes: ReadonlyMap<number, FailureCause>): Promise<ReadonlyMap<number, CauseStatus>> {
    const statuses = await this.#lookUp(causes, () => {})
    const watch = this.#watches.get(queue)
    for (const [offset, { state }] of statuses) {
      if (state !== 'retried') continue
      queue.state.options.causes.unchecked.add(offset)
      if (watch !== undefined && Number.isFinite(watch.nextMs)) watch.nextMs = 0
    }
    return statuses
  }

  /** Never rejects. One unavailable queue does not delay the jobs that depend on others. */
  async #pass(queue: LiveQueue, watch: Watch): Promise<void> {
    const { view, runtime } = this.#broker
    const { queueId, options } = queue.state
    const source = topicById(view.image, queueId.topicId)
    if (source === undefined) return
    const errors: unknown[] = []
    const onError = (error: unknown): void => void errors.push(error)
    const isSweep = runtime.clock.monotonic() >= watch.sweepMs
    watch.nextMs = Number.POSITIVE_INFINITY
    if (isSweep) watch.sweepMs = runtime.clock.monotonic() + SWEEP_MS
    watch.retryCounts = await this.#poll(options.causes, isSweep ? new Map() : watch.retryCounts, onError)
    for (const offsets of chunksOf([...options.causes.unchecked], DECIDED_JOBS_MAX)) {
      if (!queue.watch.isClosed) await this.#check(queue.state, { source, queueId }, offsets, isSweep, onError).catch(onError)
      await nextTurn(runtime.timers)
    }
    watch.nextMs = runtime.clock.monotonic() + (errors.length === 0 && options.causes.unchecked.size > 0 ? RETRY_MS : POLL_MS)
    const [{ group, partition }, key] = [queueId, queueKey(queueId)]
    const isCurrent = (): boolean => !queue.watch.isClosed && options.causes.size > 0
    const subject = { name: `queue ${group} of ${source.name}-${partition}`, key, topic: source.name, group, isCurrent }
    // The message is not reported, because it can describe another queue.
    if (errors.length === 0) this.#parts.failingTasks.succeeded('job-resumption', key)
    else this.#parts.failingTasks.failed('job-resumption', subject, new TidemarkError(TidemarkError.from(errors[0]).code))
  }

  /** Marks the jobs as unchecked whose causes are in a partition with new retries, and returns the counts. */
  async #poll(causes: FailureCauses, before: Watch['retryCounts'], onError: (error: unknown) => void): Promise<Watch['retryCounts']> {
    const nowMs = this.#broker.runtime.clock.monotonic()
    if (nowMs >= this.#polls.untilMs) this.#polls = { untilMs: nowMs + POLL_MS / 2, counts: new Map() }
    const counts = new Map<string, number>()
    await mapConcurrently([...causes.bySource], CONCURRENT_LOOKUPS, async ([key, offsets]) => {
      const cause = causes.get(offsets.values().next().value ?? -1)
      if (cause === undefined) return
      const poll = this.#polls.counts.get(key) ?? this.#retryCountOf(cause)
      this.#polls.counts.set(key, poll)
      await poll.then((count) => counts.set(key, count), onError)
      if (counts.has(key) && counts.get(key) !== before.get(key)) for (const offset of offsets) causes.unchecked.add(offset)
    })
    return counts
  }

  async #check(
    state: QueueState,
    place: QueuePlace,
    offsets: number[],
    isSweep: boolean,
    onError: (error: unknown) => void,
  ): Promise<void> {
    const { causes } = state.options
    const checked = causes.of(offsets)
    const statuses = await this.#lookUp(checked, onError)
    const inState = (wanted: CauseStatus['state']): number[] => offsets.filter((offset) => statuses.get(offset)?.state === wanted)
    // A job stays unchecked until its dead letter is written.
    const resumed = inState('retried').filter((offset) => !state.dead.has(offset))
    const stored = resumed.length === 0 ? [] : await this.#parts.jobs.stored(place, resumed)
    const failures = stored.filter((job) => job.state === 'failed' && job.finishedMs === checked.get(job.offset)?.failedMs)
    await this.#parts.retries.retry(place, failures, true)
    // The resumed jobs that still have their causes were refused, for example because an operator has dropped their dead letters.
    const isUnchanged = (offset: number): boolean => causes.get(offset) === checked.get(offset)
    const obsolete = [...resumed, ...(isSweep ? inState('gone') : [])]
    if (obsolete.some(isUnchanged))
      await this.#broker.queues.coordinator.change(place.source.name, place.queueId, (current) => ({
        records: current === state ? causes.tombstones(place.queueId, obsolete.filter(isUnchanged)) : [],
        respond: () => undefined,
      }))
    for (const offset of offsets)
      if (isUnchanged(offset) && (!checked.has(offset) || (statuses.get(offset)?.state ?? 'retried') !== 'retried'))
        causes.unchecked.delete(offset)
  }

  /** Omits the causes that cannot be looked up. */
  async #lookUp(causes: ReadonlyMap<number, FailureCause>, onError: (error: unknown) => void): Promise<Map<number, CauseStatus>> {
    const statuses = new Map<number, CauseStatus>()
    const groups = Map.groupBy(causes, ([, { id, partition }]) => `${partitionOfId(id)} ${partition}`)
    const lookUpGroup = async (some: readonly (readonly [number, FailureCause])[]): Promise<void> => {
      const first = some[0]?.[1] as FailureCause
      const { topic, group, partition } = parseJobId(first.id)
      const byId = { ids: [...new Set(some.map(([, { id }]) => id))] }
      const jobs = await this.#parts.resolver.describeNow({ topic, group, partition }, { offsets: [], byId }).catch(noneIfDeleted)
      // The jobs of a queue that was reset or deleted are waiting too, but it has no retries.
      const hasRetries = jobs.some(({ state }) => state !== 'failed') && (await this.#retryCountOf(first)) > 0
      const found = new Map(jobs.map((job) => [job.id, job]))
      for (const [offset, cause] of some) statuses.set(offset, statusOfCause(cause, found.get(cause.id), hasRetries))
    }
    await mapConcurrently([...groups.values()], CONCURRENT_LOOKUPS, (some) => lookUpGroup(some).catch(onError))
    return statuses
  }

  async #retryCountOf({ id, partition }: CausingJob): Promise<number> {
    const { topic, group } = parseJobId(id)
    const topicId = this.#broker.view.image.topics.get(topic)?.topicId
    return topicId === undefined ? 0 : this.#parts.retryCountOf({ group, topicId, partition })
  }
}

/** A redrive resumes no jobs, because applications that redrive may add the dependent jobs again themselves. */
function statusOfCause(cause: FailureCause, job: JobStatus | undefined, hasRetries: boolean): CauseStatus {
  if (job === undefined || (job.duplicateOf ?? job).offset !== cause.offset) return { state: 'gone', reason: '' }
  if (job.state === 'failed') return { state: 'failed', reason: job.reason }
  return { state: hasRetries && (job.state === 'completed' || !hasEnded(job)) ? 'retried' : 'gone', reason: '' }
}

function noneIfDeleted(error: unknown): readonly JobStatus[] {
  const { code } = TidemarkError.from(error)
  if (code === 'UNKNOWN_TOPIC' || code === 'UNKNOWN_PARTITION') return []
  throw error
}
