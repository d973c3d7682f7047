/**
 * Unblocks or fails the dependent jobs of a coordinator's queues. The queue state says only that a job is blocked. Its dependencies are
 * read from its record, and a new coordinator checks them all again.
 */
import { topicById } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type JobHeaders, parseJobHeaders, tokenOf } from '../../../protocol/job-headers.ts'
import { parseJobId } from '../../../protocol/job-ids.ts'
import type { LiveQueue } from '../live-queue.ts'
import type { QueueId } from '../queue-state.ts'
import type { QueuePlace } from '../results/job-queries.ts'
import { hasEnded, type JobStatus } from '../results/job-status.ts'
import type { DependencyListener, DependencyWaits } from './dependency-waits.ts'
import { DECIDED_JOBS_MAX, unblock, type Verdict } from './option-decisions.ts'
import type { OptionDeps } from './option-services.ts'
import { isBlocked, type StoredOptions } from './option-state.ts'
import { queuesOf } from './record-options.ts'
import type { ResultHolds } from './result-holds.ts'
import { recordsAt } from './token-search.ts'

const RETRY_MS = 500

/** A queue watches this many dependencies for each job that it may track. The checks of newer jobs wait. */
const WAITS_PER_JOB = 2

interface Watch {
  readonly queue: LiveQueue
  readonly verdicts: Verdict[]
  isRunning: boolean
  /** Monotonic. */
  retryAtMs: number
  waitCount: number
  /** The highest offset that has been watched. An older job is watched even at the limit, because the others may depend on it. */
  highestOffset: number
}

export interface DependentsParts {
  readonly waits: DependencyWaits
  readonly holds: ResultHolds
  readonly wakeLeader: (queueId: QueueId) => void
}

export class Dependents {
  readonly #broker: OptionDeps
  readonly #parts: DependentsParts
  readonly #watches = new WeakMap<LiveQueue, Watch>()

  constructor(broker: OptionDeps, parts: DependentsParts) {
    this.#broker = broker
    this.#parts = parts
  }

  /** Starts to watch the queue's new blocked jobs, and stores the verdicts. */
  tick(queue: LiveQueue): void {
    const watch = this.#watches.get(queue) ?? { queue, verdicts: [], isRunning: false, retryAtMs: 0, waitCount: 0, highestOffset: 0 }
    this.#watches.set(queue, watch)
    const hasWork = watch.verdicts.length + queue.state.options.unwatched.size > 0
    if (hasWork && !watch.isRunning && this.#broker.runtime.clock.monotonic() >= watch.retryAtMs) void this.#run(watch)
  }

  /** Never rejects. */
  async #run(watch: Watch): Promise<void> {
    const { view, runtime, queues } = this.#broker
    const { queue, verdicts } = watch
    const { queueId } = queue.state
    watch.isRunning = true
    try {
      for (let hasMore = true; hasMore && !queue.watch.isClosed; hasMore ||= verdicts.length > 0) {
        const source = topicById(view.image, queueId.topicId)
        if (source === undefined) return
        if (verdicts.length > 0) {
          const count = await queues.coordinator.change(source.name, queueId, (state, nowMs) => {
            const some = verdicts.slice(0, DECIDED_JOBS_MAX)
            return { records: unblock(state, some, nowMs), respond: () => some.length }
          })
          verdicts.splice(0, count)
          this.#parts.wakeLeader(queueId)
        }
        hasMore = await this.#watchMore(watch, { source, queueId })
      }
      queue.dependencyFailures.succeeded()
    } catch (error) {
      queue.dependencyFailures.failed(TidemarkError.from(error), runtime.clock.monotonic())
      watch.retryAtMs = runtime.clock.monotonic() + RETRY_MS
    } finally {
      watch.isRunning = false
    }
  }

  /** Reads the records of the unwatched jobs. Returns false if there are none, or if the limit is reached. */
  async #watchMore(watch: Watch, place: QueuePlace): Promise<boolean> {
    const { state } = watch.queue
    const { unwatched } = state.options
    const waitsMax = WAITS_PER_JOB * this.#broker.config.queues.unfinished
    const hasRoom = (offset: number): boolean => watch.waitCount < waitsMax || offset < watch.highestOffset
    const jobs = new Map(
      unwatched
        .values()
        .filter(hasRoom)
        .map((offset) => [offset, state.job(offset)?.options as StoredOptions]),
    )
    watch.queue.hasTooManyDependencies = jobs.size < unwatched.size
    if (jobs.size === 0) return false
    const take = (offset: number, options: StoredOptions): boolean => state.job(offset)?.options === options && unwatched.delete(offset)
    for await (const records of recordsAt(this.#broker, place, [...jobs.keys()]))
      for (const { offset, headers } of records) {
        const options = jobs.get(offset) as StoredOptions
        if (!hasRoom(offset)) return true
        // The offset has another record if the partition has lost the job's.
        const parsed = (tokenOf(headers, place.source.name) ?? '') === options.token && parseJobHeaders(headers, place.source.name)
        if (!parsed || parsed.after.length === 0) continue
        for (const dependency of queuesOf(parsed.after)) await this.#parts.holds.place(dependency, place.queueId, 0)
        if (take(offset, options)) this.#watchJob(watch, place, { offset, options }, parsed)
      }
    for (const [offset, options] of jobs)
      if (take(offset, options))
        watch.verdicts.push({ offset, options, reason: 'its record was deleted while it was waiting for its dependencies' })
    return true
  }

  #watchJob(watch: Watch, place: QueuePlace, job: Omit<Verdict, 'reason'>, { after, runsAfterFailure }: JobHeaders): void {
    const { queue } = watch
    const { waits } = this.#parts
    const open = new Set(after)
    const close = (id: string): void => {
      open.delete(id)
      watch.waitCount--
      waits.remove(id, listener)
    }
    const listener: DependencyListener = {
      polled: (id, result) => {
        const current = queue.state.job(job.offset)
        if (queue.watch.isClosed || current?.options !== job.options || !isBlocked(current)) return open.forEach(close)
        if (TidemarkError.is(result)) {
          // The cause is not reported, because it describes another queue.
          const error = new TidemarkError('UNAVAILABLE', `cannot look up a dependency of the job at offset ${job.offset}`)
          return queue.dependencyFailures.failed(error, this.#broker.runtime.clock.monotonic())
        }
        queue.dependencyFailures.succeeded()
        if (result === undefined || !(hasEnded(result) || isSameJob(id, result, place, job.offset))) return
        const reason = result.state === 'completed' || runsAfterFailure ? undefined : `its dependency ${id} did not complete`
        if (reason === undefined) close(id)
        else open.forEach(close)
        if (open.size > 0) return
        watch.verdicts.push({ ...job, reason })
        this.tick(queue)
      },
    }
    watch.waitCount += open.size
    watch.highestOffset = Math.max(watch.highestOffset, job.offset)
    for (const id of open) waits.add(id, listener)
  }
}

/** Whether the dependency has turned out to be a duplicate of the job that waits for it. */
function isSameJob(id: string, { duplicateOf }: JobStatus, { source, queueId }: QueuePlace, offset: number): boolean {
  if (duplicateOf?.offset !== offset || duplicateOf.partition !== queueId.partition) return false
  const { topic, group } = parseJobId(id)
  return topic === source.name && group === queueId.group
}
