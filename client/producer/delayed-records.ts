/**
 * Sends records that have a `delay` or `deliverAt`. The cluster stores them until they are due, so `send` resolves once they are stored.
 *
 * Each topic has one request in flight at a time, and records that arrive meanwhile are batched into the next. A retry carries the same
 * producer id and sequence, so nodes can deduplicate it. A transaction needs neither, because it commits only the acknowledged copy.
 */
import { DELAYED_RECORDS_MAX, type DueTime } from '../../protocol/records/delays.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import type { DelayedRecord } from '../../protocol/gen/tidemark/v1/schedules.ts'
import type { ParticipantSet } from '../../protocol/gen/tidemark/v1/transactions.ts'
import { sequenceAfter } from '../../protocol/records/batch-header.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { untilAborted } from '../../protocol/retry.ts'
import type { EncodedRecord } from './record-encoding.ts'
import { receiptOf, type SendGroup } from './send-group.ts'
import { NOTHING_WRITTEN } from './produce-errors.ts'
import type { ProducerSettings } from './settings.ts'

/** The target size of a request. A request can exceed it by up to one record. */
const REQUEST_BYTES = 1024 * 1024

/** The maximum number of idle topics whose producer ids are cached. */
const IDLE_TOPICS_MAX = 100

/** Errors that a single invalid record can cause for a whole request. The request is then split to isolate that record. */
const RECORD_LEVEL_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'RECORD_TOO_LARGE',
  'INVALID_RECORD',
  'INVALID_TIMESTAMP',
  'UNKNOWN_PARTITION',
])

interface PendingRecord {
  readonly message: DelayedRecord
  readonly due: DueTime
  readonly sizeBytes: number
  readonly group: SendGroup | undefined
  readonly index: number
  readonly createdMs: number
}

interface TopicDelays {
  readonly name: string
  readonly waiting: PendingRecord[]
  isSending: boolean
  producer: { readonly id: number; nextSequence: number } | undefined
  addedCount: number
  settledCount: number
  readonly flushes: { readonly untilCount: number; readonly done: PromiseWithResolvers<void> }[]
}

export interface DelayedRecordsEvents {
  /** Called when records have been stored or have failed, to release their buffer space. */
  settled(bytes: number): void
  /** Called when records passed to `enqueue` fail, because they have no `send` promise to reject. */
  lost(error: TidemarkError, topic: string, recordCount: number): void
}

/** The transaction that the records belong to. */
export interface DelayStaging {
  readonly producer: { readonly producerId: number; readonly epoch: number }
  /** Called with the batches that the commit must list. An exception fails their records. */
  staged(set: ParticipantSet): void
}

export class DelayedRecords {
  readonly #client: ClusterClient
  readonly #settings: ProducerSettings
  readonly #staging: DelayStaging | undefined
  readonly #events: DelayedRecordsEvents
  readonly #topics = new Map<string, TopicDelays>()
  readonly #closed = new AbortController()

  constructor(client: ClusterClient, settings: ProducerSettings, staging: DelayStaging | undefined, events: DelayedRecordsEvents) {
    this.#client = client
    this.#settings = settings
    this.#staging = staging
    this.#events = events
  }

  add(topicName: string, record: EncodedRecord, due: DueTime, group: SendGroup | undefined, index: number): void {
    const topic = this.#topicOf(topicName)
    const createdMs = this.#client.runtime.clock.monotonic()
    topic.waiting.push({ message: messageOf(record), due, sizeBytes: record.sizeBytes, group, index, createdMs })
    topic.addedCount++
    if (topic.isSending) return
    topic.isSending = true
    // Defer sending, to batch all records added in this event loop turn.
    queueMicrotask(() => void this.#sendAll(topic))
  }

  /** Resolves when all currently buffered records are stored or have failed. Rejects with `CANCELLED` if `signal` aborts. */
  async flushed(signal: AbortSignal | undefined): Promise<void> {
    const busy = [...this.#topics.values()].filter(({ addedCount, settledCount }) => settledCount < addedCount)
    const flushes = busy.map(({ addedCount, flushes }) => {
      const done = Promise.withResolvers<void>()
      flushes.push({ untilCount: addedCount, done })
      return done.promise
    })
    if (flushes.length > 0) await untilAborted(Promise.all(flushes), signal)
  }

  /** Fails all unacknowledged records. */
  close(error: TidemarkError): void {
    this.#closed.abort(error)
  }

  #topicOf(name: string): TopicDelays {
    let topic = this.#topics.get(name)
    if (topic === undefined) {
      topic = { name, waiting: [], isSending: false, producer: undefined, addedCount: 0, settledCount: 0, flushes: [] }
      this.#topics.set(name, topic)
    }
    return topic
  }

  /** Sends the waiting records of a topic, one request at a time, until none are left. Never rejects. */
  async #sendAll(topic: TopicDelays): Promise<void> {
    while (topic.waiting.length > 0) {
      const records: PendingRecord[] = []
      const aborted: PendingRecord[] = []
      for (const record of topic.waiting.splice(0, countOfRequest(topic.waiting))) {
        const abortable = record.group?.abortable
        if (abortable?.isAborted) aborted.push(record)
        else records.push(record)
        if (abortable !== undefined) abortable.hasDelayedRequest = true
      }
      if (records.length > 0) await this.#send(topic, records)
      // Flushes count the settled records, so these must not be counted before older ones.
      if (aborted.length > 0) this.#settled(topic, aborted)
    }
    topic.isSending = false
    if (this.#topics.size > IDLE_TOPICS_MAX) this.#topics.delete(topic.name)
  }

  /** Sends these records in one request and reports the result to the `send` calls that await them. Never rejects. */
  async #send(topic: TopicDelays, records: readonly PendingRecord[]): Promise<void> {
    let attemptCount = 0
    try {
      if (this.#closed.signal.aborted) throw this.#closed.signal.reason
      const { dueMs } = await this.#request(topic, records, () => attemptCount++)
      for (const [at, { group, index }] of records.entries()) {
        const timestamp = dueMs[at] as number
        group?.succeed(index, receiptOf(topic.name, -1, -1n, timestamp, timestamp))
      }
      this.#settled(topic, records)
    } catch (caught) {
      const cause = TidemarkError.from(this.#closed.signal.aborted ? this.#closed.signal.reason : caught)
      const isUnwritten = attemptCount === 0 || (attemptCount === 1 && NOTHING_WRITTEN.has(cause.code))
      // The request may have been stored, so the next expected sequence number is unknown. Continue with a new producer id.
      if (!isUnwritten) topic.producer = undefined
      if (isUnwritten && records.length > 1 && RECORD_LEVEL_ERRORS.has(cause.code)) {
        const half = records.length >> 1
        await this.#send(topic, records.slice(0, half))
        await this.#send(topic, records.slice(half))
        return
      }
      const error = new TidemarkError(cause.code, cause.message, { cause, outcome: isUnwritten ? 'failed' : 'indeterminate' })
      for (const { group } of records) group?.fail(error)
      const enqueuedCount = records.filter(({ group }) => group === undefined).length
      if (enqueuedCount > 0) this.#events.lost(error, topic.name, enqueuedCount)
      this.#settled(topic, records)
    }
  }

  /** Retries until the records are stored or their delivery timeout expires. Returns their due times. */
  async #request(
    topic: TopicDelays,
    records: readonly PendingRecord[],
    attempted: () => void,
  ): Promise<{ readonly dueMs: readonly number[] }> {
    const { clock } = this.#client.runtime
    const { signal } = this.#closed
    const remainingMs = (): number =>
      Math.max(1, (records[0] as PendingRecord).createdMs + this.#settings.deliveryTimeoutMs - clock.monotonic())
    const content = { topic: topic.name, topicId: Buffer.alloc(0), records: records.map(({ message }) => message) }
    const onAttempt = (): void => {
      attempted()
      // Send the remaining delay, because a delay counts from the call of `send`, but the node counts from the arrival of the request.
      // Network latency varies, so the message also carries `originalDelayMs`, which lets the node keep records with the same delay in
      // order.
      for (const { message, due } of records)
        message.due =
          due.delayMs !== undefined
            ? { $case: 'delayMs', value: Math.max(0, Math.round(due.atMs - clock.now())) }
            : { $case: 'deliverAtMs', value: due.atMs }
    }
    if (this.#staging !== undefined) {
      const { producerId, epoch } = this.#staging.producer
      const control = { signal, timeoutMs: remainingMs(), onAttempt }
      const staged = await this.#client.call('stageDelayedRecords', { ...content, producerId, epoch }, control)
      this.#staging.staged({
        group: '',
        topic: topic.name,
        topicId: staged.topicId,
        partitions: [],
        delayedBatches: [...staged.batches],
        runs: [],
      })
      return staged
    }
    const producer = (topic.producer ??= {
      id: (await this.#client.call('initProducer', {}, { signal, timeoutMs: remainingMs(), isLookup: true })).producerId,
      nextSequence: 0,
    })
    const request = { ...content, producerId: producer.id, baseSequence: producer.nextSequence }
    const response = await this.#client.call('delayRecords', request, { signal, timeoutMs: remainingMs(), onAttempt })
    producer.nextSequence = sequenceAfter(producer.nextSequence, records.length)
    return response
  }

  #settled(topic: TopicDelays, records: readonly PendingRecord[]): void {
    topic.settledCount += records.length
    while (topic.flushes[0] !== undefined && topic.flushes[0].untilCount <= topic.settledCount) topic.flushes.shift()?.done.resolve()
    this.#events.settled(records.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0))
  }
}

/** Converts a record to its gRPC message. Copies the buffers, because the application may modify them after `send` returns. */
function messageOf({ key, value, headers, timestampMs, partition, due }: EncodedRecord): DelayedRecord {
  const copy = (bytes: Buffer | null): Buffer | undefined => (bytes === null ? undefined : Buffer.from(bytes))
  const record = {
    timestampMs,
    key: copy(key),
    value: copy(value),
    headers: headers.map(([name, bytes]) => ({ name, value: copy(bytes) })),
  }
  return { record, partition, due: undefined, originalDelayMs: due?.delayMs }
}

function countOfRequest(waiting: readonly PendingRecord[]): number {
  let bytes = 0
  const last = waiting.findIndex(({ sizeBytes }, at) => (bytes += sizeBytes) >= REQUEST_BYTES || at + 1 === DELAYED_RECORDS_MAX)
  return last < 0 ? waiting.length : last + 1
}
