/** A durable queue: partition 0 of a topic, and one group of the queue engine. The sessions have already applied ACLs and quotas. */
import type { MessageWork } from '../../../protocol/gen/tidemark/v1/exchange_nodes.ts'
import type { StoredQueue } from '../../../protocol/gen/tidemark/v1/topology.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { peekJobs } from '../../queues/operations/peek-jobs.ts'
import { NO_JOBS, requestOf, routeWork } from '../../queues/operations/jobs.ts'
import { DEFAULT_SETTINGS, type ManagedQueue, type Settings } from '../../queues/operations/managed-queues.ts'
import { purgeQueues } from '../../queues/operations/purge-queues.ts'
import { UNLIMITED_ATTEMPTS } from '../../queues/state/attempts.ts'
import { forOutcomes, nodeContext } from '../../records/node-context.ts'
import { openWriter } from '../../records/operations/open-writer.ts'
import type { TopicWriter, WrittenRecord } from '../../records/topic-writer.ts'
import { type QueueOptions, queueOptionsOf } from '../arguments.ts'
import { argumentsOf } from '../fields.ts'
import { queueNameOf } from '../names.ts'
import type { ExchangeDeps } from '../services.ts'
import { withCopyBudget } from './copy-budget.ts'
import { MessageCounter } from './message-counter.ts'
import { messageOf, priorityIn, recordOf } from './message-records.ts'
import { outcomeOf } from './outcomes.ts'
import {
  type AppendResult,
  type DeadMessage,
  type HomeStore,
  LEASE_MS,
  type LeasedMessage,
  memoryOf,
  NO_WORK,
  type QueuedMessage,
  WORK_BYTES_MAX,
  WORK_MESSAGES_MAX,
} from './store.ts'

export const TOPIC_SETTINGS: Settings = {
  ...DEFAULT_SETTINGS,
  'jobs.retention.ms': 'unlimited',
  // The worker is a node, so an expired lease says nothing about the message.
  'jobs.lease.expiry': 'count',
  // RabbitMQ's limit for a body, and room for the properties.
  'max.message.bytes': '17MiB',
}

const APPEND_RETRY_MS = 60_000

export class DurableStore implements HomeStore {
  readonly #broker: ExchangeDeps
  readonly #queue: StoredQueue
  readonly #options: QueueOptions
  readonly #name: ManagedQueue
  readonly #context: RequestContext
  readonly #counter: MessageCounter
  #writer: TopicWriter | undefined
  #letterWriter: TopicWriter | undefined
  /** The end of the log when the queue last had no unfinished jobs. */
  #drainedOffset = -1

  constructor(broker: ExchangeDeps, queue: StoredQueue, signal: AbortSignal) {
    this.#broker = broker
    this.#queue = queue
    this.#name = queueNameOf(queue.resource)
    this.#context = nodeContext(broker, this.#name.purpose, { signal })
    this.#options = queueOptionsOf(argumentsOf(queue))
    this.#counter = new MessageCounter(broker, this.#context, this.#name, this.#options.lengthMax)
  }

  async writer(isForDeadLetters = false): Promise<TopicWriter> {
    // With `auto_create_topics`, opening a writer would create a deleted topic again.
    this.#context.signal.throwIfAborted()
    if (isForDeadLetters) {
      this.#letterWriter ??= await openWriter(forOutcomes(this.#context), this.#broker, this.#name.topic)
      return this.#letterWriter
    }
    this.#writer ??= await openWriter(this.#context, this.#broker, this.#name.topic)
    return this.#writer
  }

  async append(messages: readonly QueuedMessage[], areDeadLetters = false): Promise<AppendResult[]> {
    const writer = await this.writer(areDeadLetters)
    const bytes = messages.reduce((sum, message) => sum + memoryOf(message), 0)
    return withCopyBudget(this.#broker, bytes, () => this.#write(writer, messages))
  }

  async #write(writer: TopicWriter, messages: readonly QueuedMessage[]): Promise<AppendResult[]> {
    const nowMs = Math.floor(this.#broker.time.now())
    const records = messages.map((message) => recordOf(message, nowMs, priorityIn(this.#options, message)))
    // The batch is shared, so one invalid message must not fail the others.
    const refusals = records.map((record) => writer.deliveryRefusalOf(record))
    if (writer.requiresSchema) for (const [at, record] of records.entries()) refusals[at] ??= await writer.schemaRefusalOf(record)
    const valid = records.filter((_, at) => refusals[at] === undefined)
    const written = (await writer.write(valid, { retryMs: APPEND_RETRY_MS, waitsForBacklog: true })).values()
    return refusals.map((refusal) => refusal ?? (written.next().value as WrittenRecord).error ?? 'stored')
  }

  async work({ worker, settlements, max, waitMs, endsPoll, retires, received }: MessageWork, reserve?: number): Promise<LeasedMessage[]> {
    const request = {
      ...requestOf({ ...this.#name, worker }, 0, { ...NO_JOBS, max, leaseMs: LEASE_MS, attemptsMax: UNLIMITED_ATTEMPTS }, waitMs),
      maxBytes: WORK_BYTES_MAX,
      settlements: settlements.map((settlement) => ({
        offset: settlement.offset,
        attempt: settlement.attempt,
        outcome: outcomeOf(settlement),
      })),
      isLeaving: endsPoll,
      retirement: retires ? { received } : undefined,
      reserve,
    }
    const { jobs, lost } = await routeWork(this.#context, this.#broker, request, 0)
    // The home may have requeued the message because this node is fenced. Its sessions must end before they confirm the acknowledgement.
    if (lost.some(({ outcome }) => outcome.kind === 'done')) await this.#broker.catchUp.requireSync()
    return jobs.map(({ record, attempt, isReserved, isAhead }) => this.#leased(record, attempt, isReserved, isAhead))
  }

  async purge(): Promise<void> {
    const [result] = await purgeQueues(this.#context, this.#broker, { ...this.#name, partitions: [0] })
    if (result?.error !== undefined) throw result.error
  }

  get isDrained(): boolean {
    return this.#drainedOffset === this.#endOffset
  }

  async countReady(): Promise<number> {
    const endOffset = this.#endOffset
    const { ready, held } = await this.#counter.count()
    this.#drainedOffset = ready + held === 0 ? endOffset : -1
    return ready
  }

  async countHeld(): Promise<number> {
    return (await this.#counter.count()).held
  }

  async peek(maxJobs: number): Promise<LeasedMessage[]> {
    const jobs = await peekJobs(this.#context, this.#broker, { ...this.#name, partition: 0, maxJobs, state: 'ready' })
    return jobs.map(({ record, attempts }) => this.#leased(record, attempts))
  }

  async peekDead(fromOffset: number, maxJobs: number): Promise<DeadMessage[]> {
    const jobs = await peekJobs(this.#context, this.#broker, { ...this.#name, partition: 0, maxJobs, state: 'dead', fromOffset })
    return jobs.map(({ record, attempts, worker }) => ({ ...this.#leased(record, attempts), worker }))
  }

  async recover(isGone: (worker: string) => boolean): Promise<void> {
    // A round in progress may still lease messages to a failed node. This request changes nothing, but waits for that round.
    if (!this.isDrained) await this.work({ ...NO_WORK, worker: '_amqp-recovery', retires: true })
    for (let fromOffset = 0; ;) {
      const page = { ...this.#name, partition: 0, maxJobs: WORK_MESSAGES_MAX, state: 'leased', fromOffset }
      const jobs = await peekJobs(this.#context, this.#broker, page)
      if (jobs.length === 0) return
      for (const [worker, own] of Map.groupBy(jobs, (job) => job.worker)) {
        const settlements = own.map(({ offset, attempts }) => ({ offset, attempt: attempts, action: 'requeue' }))
        if (isGone(worker)) await this.work({ ...NO_WORK, worker, settlements })
      }
      fromOffset = Math.max(...jobs.map(({ offset }) => offset)) + 1
    }
  }

  /** The coordinator delays every lookup until the nodes have reported on their reservations. This one finds nothing. */
  async awaitReservations(): Promise<void> {
    const page = { ...this.#name, partition: 0, maxJobs: 1, state: 'leased', fromOffset: this.#endOffset }
    if (!this.isDrained) await peekJobs(this.#context, this.#broker, page)
  }

  get #endOffset(): number {
    return this.#broker.partitions.find(this.#name.topic, 0, undefined).stableOffset
  }

  #leased(record: RecordView, attempt: number, isReserved?: boolean, isAhead?: boolean): LeasedMessage {
    return {
      offset: record.offset,
      attempt,
      isReserved,
      isAhead,
      enqueuedMs: record.timestampMs,
      message: messageOf(record, this.#queue.name),
    }
  }
}
