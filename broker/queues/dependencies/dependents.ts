/**
 * Unblocks or fails the dependent jobs of a coordinator's queues. The queue state says only that a job is blocked. Its dependencies are
 * read from its record, and a new coordinator checks them all again.
 */
import { topicById } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type JobHeaders, validJobHeaders } from '../../../protocol/jobs/job-headers.ts'
import { parseJobId } from '../../../protocol/jobs/job-ids.ts'
import type { LiveQueue } from '../coordinator/live-queue.ts'
import { FAILED_DEPENDENT } from '../state/queue-memory.ts'
import type { QueueId } from '../state/queue-state.ts'
import type { QueuePlace } from '../status/job-queries.ts'
import { hasEnded, type JobStatus } from '../status/job-status.ts'
import type { CausingJob } from '../retries/failure-causes.ts'
import { leadsTo } from './dependency-cycles.ts'
import type { DependencyListener, DependencyWaits } from './dependency-waits.ts'
import type { JobResolver } from '../status/job-resolver.ts'
import { DECIDED_JOBS_MAX, unblock, type Verdict } from '../state/option-decisions.ts'
import type { OptionDeps } from '../coordinator/option-services.ts'
import { isBlocked, type StoredOptions } from '../state/option-state.ts'
import { queuesOf, hasStoredToken } from '../leader/record-options.ts'
import type { ResultHolds } from './result-holds.ts'
import { recordsAt } from '../status/token-search.ts'

const RETRY_MS = 500

/**
 * A queue watches this many dependencies for each job that it may track, oldest jobs first. The other jobs take turns with one more, because
 * an older job can depend on a newer one that was delayed or in a concurrent transaction.
 */
const WAITS_PER_JOB = 2

/** A turn includes a whole long poll. */
const TURN_MS = 12_000

/** A duplicate that keeps a job waiting for this long is checked for a cycle, and again whenever the wait has doubled. */
const SLOW_MS = 5000

const OWN_QUEUE = ''

type WaitKind = 'lasting' | 'turn'

interface Watch {
  readonly queue: LiveQueue
  readonly verdicts: Verdict[]
  isRunning: boolean
  /** Monotonic. */
  retryAtMs: number
  readonly waitCounts: Record<WaitKind, number>
  /** The job that had the last turn. */
  turnOffset: number
  /** The dependencies whose last lookup has failed, and `OWN_QUEUE` if the last run has. */
  readonly failing: Set<string>
  /** The searches for cycles run one at a time. */
  lastSearch: Promise<void>
}

export interface DependentsParts {
  readonly waits: DependencyWaits
  readonly resolver: JobResolver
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
    const watch: Watch = this.#watches.get(queue) ?? {
      queue,
      verdicts: [],
      isRunning: false,
      retryAtMs: 0,
      waitCounts: { lasting: 0, turn: 0 },
      turnOffset: -1,
      failing: new Set(),
      lastSearch: Promise.resolve(),
    }
    this.#watches.set(queue, watch)
    const hasWork = watch.verdicts.length + queue.state.options.unwatched.size > 0
    if (hasWork && !watch.isRunning && this.#broker.runtime.clock.monotonic() >= watch.retryAtMs) void this.#run(watch)
  }

  /** Never rejects. */
  async #run(watch: Watch): Promise<void> {
    const { view, runtime } = this.#broker
    const { queue, verdicts } = watch
    const { queueId } = queue.state
    watch.isRunning = true
    try {
      for (let hasMore = true; hasMore && !queue.watch.isClosed; hasMore ||= verdicts.length > 0) {
        const source = topicById(view.image, queueId.topicId)
        if (source === undefined) return
        if (verdicts.length > 0) await this.#store(verdicts, { source, queueId })
        hasMore = await this.#watchMore(watch, { source, queueId })
      }
      this.#report(watch, OWN_QUEUE, undefined)
    } catch (error) {
      this.#report(watch, OWN_QUEUE, TidemarkError.from(error))
      watch.retryAtMs = runtime.clock.monotonic() + RETRY_MS
    } finally {
      watch.isRunning = false
    }
  }

  /** Commits and removes the first verdicts. */
  async #store(verdicts: Verdict[], { source, queueId }: QueuePlace): Promise<void> {
    const { config, queues } = this.#broker
    const some = verdicts.slice(0, DECIDED_JOBS_MAX)
    await queues.coordinator.change(source.name, queueId, (state, nowMs) => {
      const causesMax = queues.coordinator.capacity(config.queues.unfinished, state.options.causes.size, FAILED_DEPENDENT)
      return { records: unblock(state, some, nowMs, causesMax), respond: () => undefined }
    })
    verdicts.splice(0, some.length)
    this.#parts.wakeLeader(queueId)
  }

  /** Reads the records of the unwatched jobs. Returns false if there are none, or if the limit is reached. */
  async #watchMore(watch: Watch, place: QueuePlace): Promise<boolean> {
    const { state } = watch.queue
    const { unwatched } = state.options
    const { unfinished } = this.#broker.config.queues
    const isTurn = watch.waitCounts.lasting >= WAITS_PER_JOB * unfinished
    const hasRoom = (): boolean => (isTurn ? watch.waitCounts.turn < unfinished : watch.waitCounts.lasting < WAITS_PER_JOB * unfinished)
    watch.queue.hasTooManyDependencies = isTurn
    if (unwatched.size === 0 || !hasRoom()) return false
    const later = isTurn ? [...unwatched].filter((offset) => offset > watch.turnOffset) : []
    const jobs = new Map(
      Array.from(later.length > 0 ? later : unwatched, (offset) => [offset, state.job(offset)?.options as StoredOptions]),
    )
    const take = (offset: number, options: StoredOptions): boolean => state.job(offset)?.options === options && unwatched.delete(offset)
    for await (const records of recordsAt(this.#broker, place, [...jobs.keys()]))
      for (const record of records) {
        const { offset } = record
        const options = jobs.get(offset) as StoredOptions
        if (!hasRoom()) return true
        const parsed = validJobHeaders(record.headers, place.source.name)
        // The offset has another record if the partition has lost the job's.
        if (!parsed?.after.length || !hasStoredToken(parsed, record.timestampMs, options.token)) continue
        for (const dependency of queuesOf(parsed.after)) await this.#parts.holds.place(dependency, place.queueId, 0)
        if (isTurn) watch.turnOffset = offset
        jobs.delete(offset)
        if (take(offset, options)) this.#watchJob(watch, { ...place, offset, options }, parsed, isTurn ? 'turn' : 'lasting')
      }
    for (const [offset, options] of jobs)
      if (take(offset, options))
        watch.verdicts.push({ offset, options, reason: 'its record was deleted while it was waiting for its dependencies' })
    return true
  }

  #watchJob(watch: Watch, job: QueuePlace & Omit<Verdict, 'reason'>, { after, runsAfterFailure }: JobHeaders, kind: WaitKind): void {
    const { queue } = watch
    const { offset, options } = job
    const { waits, resolver } = this.#parts
    const { clock } = this.#broker.runtime
    const startedMs = clock.monotonic()
    /** The unfinished dependencies, each with the earliest time (monotonic) of its next search for a cycle. */
    const open = new Map<string, number>()
    const failures = new ToleratedFailures()
    const waitFor = (ids: readonly string[]): void => {
      for (const id of ids) open.set(id, clock.monotonic() + SLOW_MS)
      watch.waitCounts[kind] += open.size
      for (const id of open.keys()) waits.add(id, listener)
      if (open.size === 0) decide(undefined)
    }
    const close = (id: string): void => {
      open.delete(id)
      watch.waitCounts[kind]--
      this.#report(watch, id, undefined)
      waits.remove(id, listener)
    }
    const isCurrent = (): boolean =>
      !queue.watch.isClosed && queue.state.job(offset)?.options === options && isBlocked(queue.state.job(offset))
    const decide = (reason: string | undefined, cause?: CausingJob): void => {
      open.keys().forEach(close)
      watch.verdicts.push({ offset, options, reason, cause })
      this.tick(queue)
    }
    const searchCycle = async (id: string): Promise<void> => {
      // A search that fails is repeated like one that finds nothing.
      if (isCurrent() && (await leadsTo(this.#broker, resolver, id, job).catch(() => false)))
        decide(`its dependency ${id} is a duplicate of this job or of one that waits for it, which forms a cycle`)
      else if (open.has(id)) open.set(id, 2 * clock.monotonic() - startedMs)
    }
    const listener: DependencyListener = {
      polled: (id, result) => {
        if (!isCurrent()) return open.keys().forEach(close)
        const status = TidemarkError.is(result) ? undefined : result
        // The cause is not reported, because it describes another queue.
        const error =
          status === result ? undefined : new TidemarkError('UNAVAILABLE', `cannot look up a dependency of the job at offset ${offset}`)
        this.#report(watch, id, error)
        if (status !== undefined && hasEnded(status)) {
          close(id)
          failures.ended(id, status)
          if (status.state !== 'completed' && !runsAfterFailure) decide(failureReason(id, status), causeOf(id, status))
          else if (open.size === 0) waitFor(failures.takeUnconfirmed())
          return
        }
        if (status?.duplicateOf !== undefined && status.state === 'waiting' && clock.monotonic() >= (open.get(id) as number)) {
          open.set(id, Number.POSITIVE_INFINITY)
          watch.lastSearch = watch.lastSearch.then(() => searchCycle(id))
        }
        if (kind === 'lasting' || clock.monotonic() < startedMs + TURN_MS) return
        open.keys().forEach(close)
        queue.state.options.unwatched.add(offset)
      },
    }
    waitFor(after)
  }

  /** Records the result of a lookup. The success of one must not hide that another keeps failing. */
  #report({ queue, failing }: Watch, subject: string, error: TidemarkError | undefined): void {
    if (error !== undefined) {
      failing.add(subject)
      queue.dependencyFailures.failed(error, this.#broker.runtime.clock.monotonic())
    } else if (failing.delete(subject) && failing.size === 0) queue.dependencyFailures.succeeded()
  }
}

/** The failed dependencies of a job that runs anyway. They can be retried while it waits for others, so they are looked up again at the end. */
class ToleratedFailures {
  #failedMs: Map<string, number> | undefined
  #hasChanged = false

  ended(id: string, { state, finishedMs }: JobStatus): void {
    this.#hasChanged ||= this.#failedMs?.get(id) !== finishedMs
    if (state === 'failed') (this.#failedMs ??= new Map()).set(id, finishedMs)
    else this.#failedMs?.delete(id)
  }

  /** Empty once a whole round of lookups has found the same failures. */
  takeUnconfirmed(): string[] {
    const ids = this.#hasChanged ? [...(this.#failedMs?.keys() ?? [])] : []
    this.#hasChanged = false
    return ids
  }
}

function causeOf(id: string, { state, cause, duplicateOf, offset }: JobStatus): CausingJob | undefined {
  if (state !== 'failed') return undefined
  const position = cause ?? duplicateOf ?? { partition: parseJobId(id).partition, offset }
  return { id: cause?.id ?? id, partition: position.partition, offset: position.offset }
}

function failureReason(id: string, status: JobStatus | undefined): string {
  if (status?.state === 'expired')
    return `the outcome of its dependency ${id} has expired; raise retention.ms of that queue's results topic`
  // An id without an offset becomes unknown when its outcome expires.
  const mayHaveExpired = status?.state === 'unknown' && parseJobId(id).offset === undefined
  return `its dependency ${id} did not complete${mayHaveExpired ? ', or its outcome has expired' : ''}`
}
