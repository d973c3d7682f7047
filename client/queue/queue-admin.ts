/** Queue administration: describe, peek, find, retry, purge, reset and delete. */
import { emptyMessage } from '../../protocol/grpc/empty-message.ts'
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { Filter } from '../../protocol/records/filter.ts'
import { DescribeJobsRequest } from '../../protocol/gen/tidemark/v1/jobs.ts'
import {
  type PeekedJob as WirePeeked,
  type QueuePosition,
  type ResetQueueRequest,
  WorkRequest,
} from '../../protocol/gen/tidemark/v1/queues.ts'
import { fromRecordMessage } from '../../protocol/records/record-message.ts'
import { parseTime, type Time } from '../../protocol/text/times.ts'
import { allOf } from '../../runtime/concurrently.ts'
import { Attempts, change } from '../admin/changes.ts'
import { argumentError, checkObjects } from '../arguments.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { StoredMessage } from '../consumer/messages.ts'
import { checkCall, checkKnown, type KnownOptions } from '../known-options.ts'
import { callLeader, partitionError } from '../leader-calls.ts'
import type { Message } from '../types.ts'
import { DeadLetterAdmin } from './dead-letter-admin.ts'
import { type JobStatus, retryFieldsOf } from './job-client.ts'
import { type FindJobsOptions, type FoundJob, findJobs, type KeyBacklog, largestBacklogs } from './job-finder.ts'
import { checkQueueName } from './settings.ts'
import type { QueueName } from './types.ts'
import { withJson } from '../json-form.ts'
import { exactInteger } from '../consumer/positions.ts'
import { checkSelection, checkWholeNumbers } from '../arguments.ts'

/** The state of a queue in one partition. */
export interface QueueDescription {
  readonly group: string
  readonly topic: string
  readonly partition: number
  /** The number of jobs that can be delivered now, or that are only waiting for dependencies or an earlier job with the same key. */
  readonly ready: number
  /** The part of `ready` that the queue has read, and that is waiting for dependencies. */
  readonly blocked: number
  /** The conditions of the queue's filter. Empty if it has none. */
  readonly filter: readonly string[]
  /** The part of `ready` that has not been tested against the filter yet, and may not become jobs. 0 without a filter. */
  readonly unchecked: number
  /** The number of jobs that are waiting for a retry. */
  readonly delayed: number
  /** The number of jobs that are leased to workers. */
  readonly leased: number
  /** The number of jobs that are currently being copied to the dead-letter topic. */
  readonly dead: number
  /** All records below this offset are finished. */
  readonly startOffset: bigint
  /** The age of the oldest unfinished job in milliseconds. 0: there is none. */
  readonly oldestMs: number
  /** True if an operator has paused the group, so that its workers get no jobs. */
  readonly paused: boolean
  /**
   * The number of jobs that were acknowledged. This and the other totals (`failed` to `overdue`) count from the creation or the last reset
   * of the queue.
   */
  readonly completed: number
  /** The total number of failed attempts: retries, rejections and expired leases. */
  readonly failed: number
  /** The total number of jobs that were copied to the dead-letter topic. */
  readonly deadLettered: number
  /** The total number of unfinished jobs whose records were removed by retention or by a request to delete records. */
  readonly expired: number
  /** The total number of unfinished jobs whose records were removed by compaction. */
  readonly compacted: number
  /** The total number of jobs that `purge` discarded. */
  readonly purged: number
  /** The total number of records that did not match the filter. */
  readonly filtered: number
  /** The total number of jobs that a newer job with the same key replaced, with `ordering: 'latest'`. */
  readonly superseded: number
  /** The total number of jobs that were cancelled. */
  readonly cancelled: number
  /** The total number of jobs that did not run because an earlier job had the same `dedupe` value. */
  readonly duplicates: number
  /** The total number of overdue jobs that were dropped, with `jobs.overdue=drop`. Otherwise they count as `deadLettered`. */
  readonly overdue: number
  /** When a job was last acknowledged, in milliseconds since 1970. 0: never. */
  readonly lastCompletedMs: number
  /** When a job was last dead-lettered, in milliseconds since 1970. 0: never. */
  readonly lastDeadLetterMs: number
  /** Conditions that need an operator's attention, such as jobs that retention will soon delete. */
  readonly warnings: readonly { readonly code: string; readonly message: string }[]
  /** Set if the partition could not be described. */
  readonly error: TidemarkError | undefined
}

/** An unfinished job, as `peek` shows it. */
export interface PeekedJob extends Message<Buffer, Buffer>, Pick<JobStatus, 'nextAttemptAt' | 'errors'> {
  /** How many times the job has been delivered. */
  readonly attempts: number
  readonly state: 'ready' | 'delayed' | 'leased' | 'dead'
  /** The worker that holds the lease. Empty if the job is not leased. */
  readonly worker: string
  /** The failure reason of a dead job. */
  readonly reason: string
}

/** Where `reset` restarts a queue. `at`: the first record written at or after that time. `positions`: such as the result of a dry run. */
export type QueueResetTarget =
  | 'earliest'
  | 'latest'
  | { readonly at: Time }
  | { readonly offset: bigint | number }
  | { readonly positions: readonly { readonly partition: number; readonly offset: bigint | number }[] }

/** The options of `reset`. */
export interface QueueResetOptions {
  /** The partitions to reset. Default: all. */
  readonly partitions?: readonly number[]
  /** Returns the offsets without changing the queue. Default false. */
  readonly dryRun?: boolean
  readonly signal?: AbortSignal
}

const KNOWN_RESET: KnownOptions<QueueResetOptions> = { partitions: true, dryRun: true, signal: true }

/** Administration of queues: `tidemark.admin.queues`. */
export class QueueAdmin {
  /** Lists, redrives and drops dead letters. */
  readonly deadLetters: DeadLetterAdmin
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
    this.deadLetters = new DeadLetterAdmin(client)
  }

  /** Describes queues by partition: all of them, or those of a topic or a group. */
  async describe(options: Partial<QueueName> & { readonly signal?: AbortSignal } = {}): Promise<QueueDescription[]> {
    checkKnown(options, { topic: true, group: true, signal: true }, 'queues.describe')
    const { topic = '', group = '', signal } = options
    const { queues } = await this.#client.call('describeQueues', { topic, group }, { signal })
    return queues.map(({ oldestAgeMs, startOffset, error, ...queue }) =>
      withJson({
        ...queue,
        startOffset: BigInt(startOffset),
        oldestMs: oldestAgeMs,
        error: fromErrorDetail(error),
      }),
    )
  }

  /** Returns the oldest unfinished jobs of a partition without leasing them. */
  async peek(
    queue: QueueName,
    partition: number,
    options: { readonly max?: number; readonly signal?: AbortSignal } = {},
  ): Promise<PeekedJob[]> {
    checkKnown(options, { max: true, signal: true }, 'queues.peek')
    checkWholeNumbers({ partition })
    const { max = 10, signal } = options
    const { topic, group } = checkQueueName(queue)
    const { jobs } = await callLeader(this.#client, { topic, partition }, { signal }, async (connection, options) => {
      const response = await connection.call('peekJobs', { group, topic, partition, maxJobs: max }, options)
      if (response.error !== undefined) throw partitionError(response.error)
      return response
    })
    const offsets = jobs.filter(({ attempts, state }) => attempts > (state === 'leased' ? 1 : 0)).map(({ offset }) => offset)
    const request = { ...emptyMessage(DescribeJobsRequest), group, topic, partition, offsets, omitsResults: true, omitsCauses: true }
    const statuses = offsets.length === 0 ? [] : (await this.#client.call('describeJobs', request, { signal })).jobs
    const retries = new Map(statuses.map((status) => [status.offset, retryFieldsOf(status)]))
    return jobs.map((job) => Object.assign(peekedOf(topic, partition, job), retries.get(job.offset)))
  }

  /** Returns the waiting, delayed, running and failed jobs of a key. It reads the records of all unfinished jobs of the queues. */
  async find(options: FindJobsOptions): Promise<FoundJob[]> {
    checkKnown(options, { key: true, topic: true, group: true, signal: true }, 'queues.find')
    const { key, ...selection } = options
    if (typeof key !== 'string' && !ArrayBuffer.isView(key)) throw argumentError('the key', key, 'a string or bytes')
    const queues = new Map((await this.describe(selection)).map(({ topic, group }) => [`${topic} ${group}`, { topic, group }]))
    return findJobs(this.#client, [...queues.values()], options, options.topic === undefined)
  }

  /** Returns the `max` keys (default 20) with the most unfinished jobs, largest first. It reads the records of all unfinished jobs. */
  async backlogsByKey(queue: QueueName, options: { readonly max?: number; readonly signal?: AbortSignal } = {}): Promise<KeyBacklog[]> {
    checkKnown(options, { max: true, signal: true }, 'queues.backlogsByKey')
    const { max = 20, signal } = options
    checkWholeNumbers({ max })
    return largestBacklogs(this.#client, checkQueueName(queue), max, signal)
  }

  /** Ends the backoff of all delayed jobs, and a pause after `RateLimited`. Use it after fixing the cause of their failure. */
  async retryNow(queue: QueueName, options: { readonly signal?: AbortSignal } = {}): Promise<void> {
    checkCall(options, 'queues.retryNow')
    const name = checkQueueName(queue)
    const { signal } = options
    const attempts = new Attempts({ signal })
    await attempts.run(async () => {
      const partitions = await this.describe({ ...name, ...(signal && { signal }) })
      const isPaused = partitions.some(({ warnings }) => warnings.some(({ code }) => code === 'QUEUE_RATE_LIMITED'))
      const retries = partitions
        .filter(({ delayed }) => isPaused || delayed > 0)
        .map(({ partition }) => this.#retryNow(name, partition, attempts))
      // The outcome is known only when the requests for all partitions have ended.
      await allOf(retries)
    })
  }

  async #retryNow({ topic, group }: QueueName, partition: number, attempts: Attempts): Promise<void> {
    const request: WorkRequest = { ...emptyMessage(WorkRequest), topic, group, partition, worker: 'retry-now', retryNow: true }
    await callLeader(this.#client, { topic, partition }, attempts, (connection, options) =>
      attempts.record(async () => {
        const { error } = await connection.call('work', request, options)
        if (error !== undefined) throw partitionError(error)
      }),
    )
  }

  /** Discards all waiting jobs, and returns their number. Leased jobs are not affected. With `freeDedupe`, the jobs can be added again. */
  async purge(
    queue: QueueName,
    options: { readonly partitions?: readonly number[]; readonly freeDedupe?: boolean; readonly signal?: AbortSignal } = {},
  ): Promise<number> {
    checkKnown(options, { partitions: true, freeDedupe: true, signal: true }, 'queues.purge')
    checkSelection(options.partitions, 'partitions')
    const { topic, group } = checkQueueName(queue)
    const { partitions = [], signal } = options
    const attempts = new Attempts({ signal })
    const request = { topic, group, partitions: [...partitions], freeDedupe: options.freeDedupe }
    const response = await attempts.run(() => this.#client.call('purgeQueues', request, attempts))
    attempts.throwIfAny(response.partitions)
    return response.partitions.reduce((sum, { purged }) => sum + purged, 0)
  }

  /**
   * Discards all waiting and leased jobs, and cancels the topic's delayed records. If another queue, a webhook, a route or a consumer
   * group reads the topic, the delayed records are kept instead. Consumers without a group are not detected.
   */
  async purgeCompletely(
    queue: QueueName,
    options: { readonly freeDedupe?: boolean; readonly signal?: AbortSignal } = {},
  ): Promise<Readonly<Record<'purged' | 'delayedCancelled' | 'delayedKept', number>>> {
    checkKnown(options, { freeDedupe: true, signal: true }, 'queues.purgeCompletely')
    const { topic, group } = checkQueueName(queue)
    const request = { topic, group, partitions: [], complete: true, freeDedupe: options.freeDedupe }
    const { partitions, delayedCancelled = 0, delayedKept = 0 } = await change(this.#client, 'purgeQueues', request, options)
    return { purged: partitions.reduce((sum, { purged }) => sum + purged, 0), delayedCancelled, delayedKept }
  }

  /**
   * Restarts the queue: every record from `target` on is a new job, and earlier records count as finished. Attempt counts and totals are
   * reset to 0. Returns the new start offset of each partition. Rejects with `NON_EMPTY_GROUP` while jobs are leased.
   */
  async reset(
    queue: QueueName,
    target: QueueResetTarget,
    options: QueueResetOptions = {},
  ): Promise<{ readonly partition: number; readonly offset: bigint }[]> {
    const { topic, group } = checkQueueName(queue)
    checkKnown(options, KNOWN_RESET, 'a queue reset')
    const { partitions = [], dryRun = false, signal } = options
    if (options.partitions?.length === 0) return []
    const request = { topic, group, partitions: [...partitions], dryRun, target: targetOf(target, this.#client.runtime.clock.now()) }
    const response = dryRun
      ? await this.#client.call('resetQueue', request, { signal })
      : await change(this.#client, 'resetQueue', request, { signal })
    return response.partitions.map(({ partition, offset }) => withJson({ partition, offset: BigInt(offset) }))
  }

  /**
   * Replaces the filter of a queue, which need not exist yet. `[]` removes the filter. The new filter applies to the records that the queue
   * has not read yet. Rejects with `NON_EMPTY_GROUP` while the queue has workers.
   */
  async setFilter(queue: QueueName, filter: string | readonly string[], options: { readonly signal?: AbortSignal } = {}): Promise<void> {
    checkCall(options, 'queues.setFilter')
    const { topic, group } = checkQueueName(queue)
    if (filter === undefined || filter === null)
      throw new TidemarkError('USAGE', 'setFilter requires a filter; pass [] to remove the filter')
    const target = { $case: 'filter' as const, value: { conditions: [...Filter.from(filter).conditions] } }
    const request = { topic, group, partitions: [], dryRun: false, target }
    await change(this.#client, 'resetQueue', request, options)
  }

  /** Deletes the state of the queue, but not its records or dead letters. Rejects with `NON_EMPTY_GROUP` while it has workers. */
  async delete(queue: QueueName, options: { readonly signal?: AbortSignal } = {}): Promise<void> {
    checkCall(options, 'queues.delete')
    const { topic, group } = checkQueueName(queue)
    await change(this.#client, 'deleteQueue', { topic, group }, { ...options, notFound: 'GROUP_ID_NOT_FOUND' })
  }
}

function targetOf(target: QueueResetTarget, nowMs: number): ResetQueueRequest['target'] {
  if (target === 'earliest' || target === 'latest') return { $case: target, value: true }
  const isObject = typeof target === 'object' && target !== null
  if (isObject && 'at' in target) return { $case: 'timestampMs', value: parseTime(target.at, nowMs) }
  if (isObject && 'positions' in target) {
    checkObjects(target.positions, '`positions`')
    return { $case: 'positions', value: { partitions: target.positions.map(positionOf) } }
  }
  return { $case: 'offset', value: offsetOf(isObject ? target.offset : Number.NaN) }
}

function positionOf({ partition, offset }: { readonly partition: number; readonly offset: bigint | number }): QueuePosition {
  // A missing number would be sent as 0.
  if (!Number.isInteger(partition)) throw new TidemarkError('USAGE', 'each of the `positions` needs a partition')
  return { partition, offset: offsetOf(offset) }
}

function offsetOf(given: bigint | number): number {
  const offset = exactInteger(given)
  if (Number.isSafeInteger(offset) && offset >= 0) return offset
  throw new TidemarkError('USAGE', "the target of a reset must be 'earliest', 'latest', { at } or { offset } with an offset of 0 or more")
}

function peekedOf(topic: string, partition: number, { offset, record, attempts, state, worker, reason }: WirePeeked): PeekedJob {
  const view = { offset, ...fromRecordMessage(record) }
  const message = new StoredMessage<Buffer, Buffer>(topic, partition, view, view.key, view.value)
  return Object.assign(message, { attempts, state: state as PeekedJob['state'], worker, reason })
}
