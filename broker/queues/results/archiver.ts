/**
 * Moves the outcomes of a coordinator's queues from the state log to their results topics, and drops the index entries of expired ones.
 *
 * Outcomes are removed from the state only after their copies are durable. A step that is interrupted in between is repeated without
 * writing second copies (`pending-step.ts`).
 */
import { topicById } from '../../../controller/metadata/lookup.ts'
import type { MetadataView } from '../../../controller/feed/metadata-view.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import type { Shard } from '../../coordinator/shard.ts'
import type { LiveQueue } from '../coordinator/live-queue.ts'
import { queueKey } from '../state/queue-records.ts'
import type { QueueRecord, QueueState } from '../state/queue-state.ts'
import { dropExpiredPages, indexStep, nextStep, relocate } from './archive-decisions.ts'
import { beginStep, type PendingStep, pendingStep } from './pending-step.ts'
import type { ResultsLocation } from './result-state.ts'
import type { ResultsTopic } from './results-topic.ts'

type QueueShard = Shard<LiveQueue, QueueRecord>

/** Outcomes are collected for this long, or up to this size, because sorting many at a time gives the index long runs. */
const COLLECT_MS = 1000
const COLLECT_BYTES = 1024 * 1024

const RETRY_MS = 1000

/** Maximum number of queues that are archived concurrently. */
const CONCURRENT_MAX = 16

/** A queue with this many bytes of unarchived outcomes leases no more jobs. */
const QUEUE_BYTES_MAX = 16 * 1024 * 1024

/** With this many bytes of unarchived outcomes, the node refuses further results. Jobs that were already leased can get it there. */
const NODE_BYTES_MAX = 256 * 1024 * 1024

export interface ArchiverParts {
  readonly runtime: Pick<Runtime, 'clock' | 'log'>
  readonly view: MetadataView
  readonly resultsTopic: ResultsTopic
  /** How often to check whether retention has deleted archived outcomes. */
  readonly retentionCheckMs: number
  readonly shards: () => readonly QueueShard[]
}

/** The times are monotonic. */
interface Schedule {
  isRunning: boolean
  archiveAtMs: number
  expireAtMs: number
}

/** One run of the archiver on a queue. */
interface Run {
  readonly shard: QueueShard
  readonly key: string
  readonly queue: LiveQueue
  /** The offsets of the outcomes that were refused in a batch with others. Writing them one by one shows which of them are the cause. */
  readonly suspects: Set<number>
}

export function isArchiveBehind({ results }: QueueState): boolean {
  return results.unarchivedBytes >= QUEUE_BYTES_MAX
}

export class Archiver {
  readonly #parts: ArchiverParts
  readonly #schedules = new WeakMap<LiveQueue, Schedule>()
  /** The unarchived bytes of each shard at its last tick, plus the results that it has accepted since. */
  readonly #shardBytes = new WeakMap<QueueShard, number>()
  #runningCount = 0

  constructor(parts: ArchiverParts) {
    this.#parts = parts
  }

  /** Accounts for the results in a round. Throws `BUSY` if the node holds too many. */
  admit(shard: QueueShard, bytes: number): void {
    const total = this.#parts.shards().reduce((sum, one) => sum + (this.#shardBytes.get(one) ?? 0), 0)
    if (total >= NODE_BYTES_MAX)
      throw new TidemarkError('BUSY', `the queue coordinator holds ${total} bytes of results that are not in their results topics yet`, {
        retryAfterMs: RETRY_MS,
        outcome: 'failed',
      })
    this.#shardBytes.set(shard, (this.#shardBytes.get(shard) ?? 0) + bytes)
  }

  tick(shard: QueueShard): void {
    const nowMs = this.#parts.runtime.clock.monotonic()
    let bytes = 0
    for (const queue of shard.busy) {
      const { location, unarchivedBytes, pages } = queue.state.results
      if (location === undefined || this.#parts.view.image.restorableTopics.has(queue.state.queueId.topicId)) continue
      bytes += unarchivedBytes
      // Do not create a results topic yet for a queue that has only cancellations, because its group name may be mistyped.
      if (queue.state.progress?.isProvisional === true && pages.size === 0 && unarchivedBytes < COLLECT_BYTES) continue
      const schedule = this.#schedules.get(queue) ?? { isRunning: false, archiveAtMs: 0, expireAtMs: 0 }
      this.#schedules.set(queue, schedule)
      if (schedule.isRunning || this.#runningCount >= CONCURRENT_MAX) continue
      const key = queueKey(queue.state.queueId)
      const isLarge = unarchivedBytes >= COLLECT_BYTES && queue.resultFailures.isEmpty
      if (pages.size > 0 && nowMs >= schedule.expireAtMs) void this.#run(schedule, () => this.#expire(shard, key, queue, schedule))
      else if (unarchivedBytes > 0 && (isLarge || nowMs >= schedule.archiveAtMs))
        void this.#run(schedule, () => this.#archive(shard, key, queue, schedule))
    }
    this.#shardBytes.set(shard, bytes)
  }

  async #run(schedule: Schedule, task: () => Promise<void>): Promise<void> {
    schedule.isRunning = true
    this.#runningCount++
    await task()
    schedule.isRunning = false
    this.#runningCount--
  }

  /** Never rejects. */
  async #archive(shard: QueueShard, key: string, queue: LiveQueue, schedule: Schedule): Promise<void> {
    const { clock, log } = this.#parts.runtime
    const { state, resultFailures: failures } = queue
    const wasBlocked = failures.problem !== undefined
    try {
      const run = { shard, key, queue, suspects: new Set<number>() }
      let hasMore = true
      while (hasMore) hasMore = await this.#archiveStep(run)
      failures.succeeded()
      schedule.archiveAtMs = clock.monotonic() + COLLECT_MS
    } catch (caught) {
      const error = TidemarkError.from(caught)
      log.debug('queue.results-unwritten', { ...state.queueId, error: error.message })
      failures.failed(error, clock.monotonic())
      schedule.archiveAtMs = clock.monotonic() + RETRY_MS
    }
    failures.retain((offset) => state.results.unarchived(offset) !== undefined)
    if (!wasBlocked && failures.problem !== undefined) log.warn('queue.results-unwritten', { ...state.queueId, error: failures.problem })
  }

  /** Returns whether another step should follow at once. */
  async #archiveStep(run: Run): Promise<boolean> {
    const { shard, key, suspects } = run
    const { state, resultFailures: failures } = run.queue
    const { view, resultsTopic, runtime } = this.#parts
    const source = topicById(view.image, state.queueId.topicId)
    // The queue of a deleted topic is about to be removed.
    if (source === undefined) return false
    if ((await resultsTopic.nameOf(state.results.location?.topicId ?? '')) === undefined) {
      const target = await resultsTopic.locate(source, state.queueId)
      await changeUntilDone(shard, key, (current) => relocate(current, target))
    }
    const nowMs = runtime.clock.monotonic()
    // Read through `change`, which waits until the selected outcomes are committed.
    const { pending, step, location } = await shard.change(key, ({ state: current }) => ({
      records: [],
      respond: () => ({
        pending: pendingStep(current),
        step: nextStep(current, (offset) => failures.isInBackoff(offset, nowMs)),
        location: current.results.location,
      }),
    }))
    if (location === undefined) return false
    if (pending !== undefined) {
      await this.#complete(run, location, pending)
      return true
    }
    const { slots, outcomes } = step
    if (slots.size === 0) return false
    const planned = resultsTopic.plan(location, state.queueId, outcomes, (offset) => suspects.has(offset) || failures.isRefused(offset))
    await resultsTopic.withStamps(location, planned, async (batches) => {
      if (batches.length > 0)
        await shard.change(key, ({ state: current }) => ({
          records: beginStep(current, { slots, batches }),
          respond: () => {},
          isProgress: true,
        }))
      return this.#complete(run, location, { slots, batches })
    })
    const hasSuspects = outcomes.some(({ offset }) => suspects.has(offset))
    return hasSuspects || planned.flat().length < outcomes.length || state.results.unarchivedBytes >= COLLECT_BYTES
  }

  /** Writes the batches of a step that has begun, and indexes their outcomes. Returns whether all were written. */
  async #complete({ shard, key, queue, suspects }: Run, location: ResultsLocation, { slots, batches }: PendingStep): Promise<boolean> {
    const { resultsTopic, runtime } = this.#parts
    const results = await resultsTopic.write(location, queue.state.queueId, batches)
    const positions: (number | undefined)[] = []
    for (const [index, { members }] of batches.entries()) {
      const result = results[index]
      for (const [at, { offset }] of members.entries()) {
        positions.push(typeof result === 'number' ? result + at : undefined)
        suspects.delete(offset)
        if (typeof result !== 'object') continue
        if (members.length > 1) suspects.add(offset)
        else queue.resultFailures.refused(offset, result, runtime.clock.monotonic())
      }
    }
    const step = { slots, outcomes: batches.flatMap(({ members }) => members) }
    await changeUntilDone(shard, key, (current) => indexStep(current, step, positions))
    return !positions.includes(undefined)
  }

  /** Never rejects. */
  async #expire(shard: QueueShard, key: string, { state }: LiveQueue, schedule: Schedule): Promise<void> {
    const { runtime, resultsTopic, retentionCheckMs } = this.#parts
    const { location } = state.results
    schedule.expireAtMs = runtime.clock.monotonic() + retentionCheckMs
    if (location === undefined) return
    try {
      const logStartOffset = await resultsTopic.startOf(location)
      await changeUntilDone(shard, key, (current) => (current === state ? dropExpiredPages(current, logStartOffset) : []))
    } catch (error) {
      runtime.log.debug('queue.unwritten', { ...state.queueId, error: TidemarkError.from(error).message })
    }
  }
}

async function changeUntilDone(shard: QueueShard, key: string, decide: (state: QueueState) => readonly QueueRecord[]): Promise<void> {
  let hasChanged = true
  while (hasChanged)
    hasChanged = await shard.change(key, ({ state }) => {
      const records = decide(state)
      return { records, respond: () => records.length > 0, isProgress: true }
    })
}
