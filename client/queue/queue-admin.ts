/** Administration of queues: how much waits, what comes next, what was given up. */
import { fromErrorDetail } from '../../protocol/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type PeekedJob as WirePeeked, type ResetQueueRequest, WorkRequest } from '../../protocol/gen/tidemark/v1/queues.ts'
import { fromRecordMessage } from '../../protocol/record-message.ts'
import { parseTime, type Time } from '../../protocol/times.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { StoredMessage } from '../consumer/messages.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import { askLeader, refusalOf } from '../leader-calls.ts'
import type { Message } from '../types.ts'
import { DeadLetterAdmin } from './dead-letter-admin.ts'
import type { QueueName } from './types.ts'

/** How a group is doing with one partition that it reads as a queue. */
export interface QueueDescription {
  readonly group: string
  readonly topic: string
  readonly partition: number
  /** Jobs that can be taken now. */
  readonly ready: number
  /** Jobs that wait to be tried again. */
  readonly delayed: number
  /** Jobs that workers have. */
  readonly leased: number
  /** Jobs that were given up, and are about to be set aside. */
  readonly dead: number
  /** Every record before it is done. */
  readonly startOffset: bigint
  /** The age of the oldest unfinished job in milliseconds. 0: there is none. */
  readonly oldestMs: number
  /** An operator has paused the group: its workers get no jobs. */
  readonly paused: boolean
  /** Jobs that were acknowledged. This and the next five totals count from the creation or the last reset of the queue. */
  readonly completed: number
  /** Attempts that failed: retries, rejections and expired leases. */
  readonly failed: number
  /** Jobs that were copied to the dead-letter topic. */
  readonly deadLettered: number
  /** Unfinished jobs that retention, or a request to delete records, removed from the log. */
  readonly expired: number
  /** Unfinished jobs that compaction removed from the log. */
  readonly compacted: number
  /** Jobs that a purge discarded. */
  readonly purged: number
  /** When a job was last acknowledged, in milliseconds since 1970. 0: never. */
  readonly lastCompletedMs: number
  /** When a job was last dead-lettered, in milliseconds since 1970. 0: never. */
  readonly lastDeadLetterMs: number
  /** Conditions that need an operator's attention, such as jobs that retention will soon delete. */
  readonly warnings: readonly { readonly code: string; readonly message: string }[]
  /** Why nothing is known of the partition. */
  readonly error: TidemarkError | undefined
}

/** An unfinished job, as `peek` shows it. */
export interface PeekedJob extends Message<Buffer, Buffer> {
  /** How often it was handed out. */
  readonly attempts: number
  readonly state: 'ready' | 'delayed' | 'leased' | 'dead'
  /** Who has it. Empty: nobody. */
  readonly worker: string
  /** Why it is dead. */
  readonly reason: string
}

/** Where `reset` restarts a queue. `at`: the first record written at or after that time. */
export type QueueResetTarget = 'earliest' | 'latest' | { readonly at: Time } | { readonly offset: bigint | number }

/** The options of `reset`. */
export interface QueueResetOptions {
  /** Default: all. */
  readonly partitions?: readonly number[]
  /** Only returns the offsets. Default false. */
  readonly dryRun?: boolean
  readonly signal?: AbortSignal
}

const KNOWN_RESET: KnownOptions<QueueResetOptions> = { partitions: true, dryRun: true, signal: true }

/** Administration of queues: `tidemark.admin.queues`. */
export class QueueAdmin {
  /** What was given up. */
  readonly deadLetters: DeadLetterAdmin
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
    this.deadLetters = new DeadLetterAdmin(client)
  }

  /** Describes queues by partition: all of them, or those of a topic or a group. */
  async describe({
    topic = '',
    group = '',
    signal,
  }: Partial<QueueName> & { readonly signal?: AbortSignal } = {}): Promise<QueueDescription[]> {
    const { queues } = await this.#client.call('describeQueues', { topic, group }, { signal })
    return queues.map(({ oldestAgeMs, startOffset, error, ...queue }) => ({
      ...queue,
      startOffset: BigInt(startOffset),
      oldestMs: oldestAgeMs,
      error: fromErrorDetail(error),
    }))
  }

  /** Shows the oldest unfinished jobs of a partition, and changes nothing. */
  async peek(
    { topic, group }: QueueName,
    partition: number,
    { max = 10, signal }: { readonly max?: number; readonly signal?: AbortSignal } = {},
  ): Promise<PeekedJob[]> {
    const { jobs } = await askLeader(this.#client, { topic, partition }, { signal }, async (connection, options) => {
      const answer = await connection.call('peekJobs', { group, topic, partition, maxJobs: max }, options)
      if (answer.error !== undefined) throw refusalOf(answer.error)
      return answer
    })
    return jobs.map((job) => peekedOf(topic, partition, job))
  }

  /** Ends the pauses of jobs that wait to be tried again: what kept them from being done is mended. */
  async retryNow(name: QueueName, { signal }: { readonly signal?: AbortSignal } = {}): Promise<void> {
    const partitions = await this.describe({ ...name, ...(signal && { signal }) })
    const waiting = partitions.filter(({ delayed }) => delayed > 0)
    await Promise.all(waiting.map(({ partition }) => this.#retryNow(name, partition, signal)))
  }

  async #retryNow({ topic, group }: QueueName, partition: number, signal: AbortSignal | undefined): Promise<void> {
    const request = WorkRequest.fromPartial({ topic, group, partition, worker: 'retry-now', retryNow: true })
    await askLeader(this.#client, { topic, partition }, { signal }, async (connection, options) => {
      const { error } = await connection.call('work', request, options)
      if (error !== undefined) throw refusalOf(error)
    })
  }

  /** Makes an end of all jobs that wait: they count as done. Returns how many there were. */
  async purge(
    { topic, group }: QueueName,
    options: { readonly partitions?: readonly number[]; readonly signal?: AbortSignal } = {},
  ): Promise<number> {
    const { partitions = [], signal } = options
    const answer = await this.#client.call('purgeQueues', { topic, group, partitions: [...partitions] }, { signal })
    for (const { error } of answer.partitions) if (error !== undefined) throw fromErrorDetail(error)
    return answer.partitions.reduce((sum, { purged }) => sum + purged, 0)
  }

  /**
   * Restarts the queue: every record from `target` on is a new job, and earlier ones count as finished. Attempts and totals start at 0.
   * Rejects with `NON_EMPTY_GROUP` while jobs are leased. Returns the new offsets.
   */
  async reset(
    { topic, group }: QueueName,
    target: QueueResetTarget,
    options: QueueResetOptions = {},
  ): Promise<{ readonly partition: number; readonly offset: bigint }[]> {
    checkKnown(options, KNOWN_RESET, 'the reset of a queue')
    const { partitions = [], dryRun = false, signal } = options
    if (options.partitions?.length === 0) return []
    const request = { topic, group, partitions: [...partitions], dryRun, target: targetOf(target, this.#client.runtime.clock.now()) }
    const response = await this.#client.call('resetQueue', request, { signal })
    return response.partitions.map(({ partition, offset }) => ({ partition, offset: BigInt(offset) }))
  }

  /** Deletes the state of the queue, but not its records or dead letters. Rejects with `NON_EMPTY_GROUP` while it has workers. */
  async delete({ topic, group }: QueueName, { signal }: { readonly signal?: AbortSignal } = {}): Promise<void> {
    await this.#client.call('deleteQueue', { topic, group }, { signal })
  }
}

function targetOf(target: QueueResetTarget, nowMs: number): ResetQueueRequest['target'] {
  if (target === 'earliest' || target === 'latest') return { $case: target, value: true }
  const isObject = typeof target === 'object' && target !== null
  if (isObject && 'at' in target) return { $case: 'timestampMs', value: parseTime(target.at, nowMs) }
  const offset = isObject ? Number(target.offset) : Number.NaN
  if (Number.isSafeInteger(offset) && offset >= 0) return { $case: 'offset', value: offset }
  throw new TidemarkError('USAGE', "the target of a reset is 'earliest', 'latest', { at } or { offset } with an offset of 0 or more")
}

function peekedOf(topic: string, partition: number, { offset, record, attempts, state, worker, reason }: WirePeeked): PeekedJob {
  const view = { offset, ...fromRecordMessage(record) }
  const message = new StoredMessage<Buffer, Buffer>(topic, partition, view, view.key, view.value)
  return Object.assign(message, { attempts, state: state as PeekedJob['state'], worker, reason })
}
