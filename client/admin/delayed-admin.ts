/** Counts, lists and cancels delayed records that have not been delivered yet. */
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import type {
  CancelDelayedRecordsRequest,
  CancelDelayedRecordsResponse,
  DelayedRecordFilter,
  PendingRecord,
} from '../../protocol/gen/tidemark/v1/schedules.ts'
import { type RecordJson, recordJson } from '../../protocol/json/record-json.ts'
import { fromRecordMessage } from '../../protocol/records/record-message.ts'
import { parseTime, type Time } from '../../protocol/text/times.ts'
import { showNumber } from '../arguments.ts'
import type { AdminCall } from './admin-call.ts'
import { inRequests } from '../transport/transport.ts'
import { Attempts } from './changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkCall, checkKnown } from '../known-options.ts'
import { encodeField } from '../serialization.ts'
import { nameOf, refOf, type TopicName, type WrittenTopic } from '../topic.ts'

/** The maximum number of records per page, and of ids per request, that a node accepts. */
const REQUEST_RECORDS_MAX = 1000

/** The undelivered delayed records of a topic. */
export interface DelayedCount {
  readonly topic: string
  /** The number of records that are not due yet. */
  readonly waiting: number
  /** The number of records that are due but have not been written to the topic yet. */
  readonly due: number
}

/** Selects delayed records. A record must match every field that is set. */
export interface DelayedFilter<K = string | Buffer> {
  /** Matches records with exactly this key. It is encoded with the topic's key codec. */
  readonly key?: K | undefined
  /** Matches records that are due at or after this time. */
  readonly dueFrom?: Time | undefined
  /** Matches records that are due before this time. */
  readonly dueBefore?: Time | undefined
}

/** A delayed record that has not been delivered yet. Times are milliseconds since 1970. */
export interface DelayedRecord {
  /** Identifies the record for `cancel`, and for the `after` option of `list`. */
  readonly id: string
  /** When the record is due. */
  readonly deliverAt: number
  /** The timestamp that the record was sent with. */
  readonly timestamp: number
  /** The target partition. Undefined if the partition will be chosen from the key when the record is due. */
  readonly partition: number | undefined
  /** The bytes of the key. */
  readonly rawKey: Buffer | null
  /** The bytes of the value. */
  readonly raw: Buffer | null
  /** Headers by name. If a name is repeated, the last value is used. */
  readonly headers: ReadonlyMap<string, Buffer | null>
  /** The record as `tidemark delayed list -o jsonl` prints it. `JSON.stringify` calls this. */
  toJSON(): RecordJson & Pick<DelayedRecord, 'id' | 'deliverAt' | 'timestamp' | 'partition'>
}

/** The options of `DelayedAdmin.list`. */
export interface DelayedListOptions<K = string | Buffer> extends DelayedFilter<K>, AdminCall {
  /** The maximum number of records. Default: no limit. */
  readonly limit?: number | undefined
  /** Continues after the record with this id, even if that record no longer exists. */
  readonly after?: string | undefined
}

/** The options of `DelayedAdmin.cancel`. Select the records with exactly one of `ids`, a filter, and `all`. */
export interface DelayedCancelOptions<K = string | Buffer> extends DelayedFilter<K>, AdminCall {
  /**
   * The ids of the records to cancel, as returned by `list`. Records that were already delivered or cancelled are not counted in the
   * result.
   */
  readonly ids?: readonly string[] | undefined
  /** Selects all delayed records of the topic. */
  readonly all?: boolean | undefined
  /** Counts the records without cancelling them. */
  readonly dryRun?: boolean | undefined
  /** The `bounds` of a dry run with the same selection. Records that were sent after that dry run are not cancelled. */
  readonly bounds?: string
}

/** The result of `DelayedAdmin.cancel`. */
export interface DelayedCancelResult {
  /** The number of records that were cancelled, or would be cancelled in a dry run. */
  readonly cancelled: number
  /** The number of selected records that could not be cancelled because their delivery had begun. */
  readonly delivering: number
  /** True if `cancelled` may be too low, because a request was retried after its response was lost. The cancellation itself is complete. */
  readonly lowerBound: boolean
  /** Set by a dry run, once every node supports feature level 9. Pass it as the option `bounds` to cancel only what was counted. */
  readonly bounds?: string
}

const FILTER_OPTIONS = { key: true, dueFrom: true, dueBefore: true, signal: true } as const

/** Administration of delayed records: `tidemark.admin.delayed`. */
export class DelayedAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Counts the delayed records of a topic. Requires `describe` on it. */
  count(topic: TopicName, options?: AdminCall): Promise<DelayedCount>
  /** Counts the delayed records of every topic that has any and that the caller may describe. Sorted by topic name. */
  count(topic?: undefined, options?: AdminCall): Promise<DelayedCount[]>
  async count(topic?: TopicName, options: AdminCall = {}): Promise<DelayedCount | DelayedCount[]> {
    checkCall(options, 'delayed.count')
    const name = topic === undefined ? '' : nameOf(topic)
    if (topic !== undefined && name === '') throw usage('the topic name is empty: omit it to count the records of all topics')
    const { topics } = await this.#client.call('countDelayedRecords', { topic: name }, options)
    return topic === undefined ? topics : (topics[0] as DelayedCount)
  }

  /** Iterates over the delayed records of a topic in due order, fetching one page at a time. Requires `read` on the topic. */
  async *list<K = string | Buffer>(
    topic: WrittenTopic<K, never>,
    options: DelayedListOptions<NoInfer<K>> = {},
  ): AsyncGenerator<DelayedRecord, void, undefined> {
    checkKnown(options, { ...FILTER_OPTIONS, limit: true, after: true }, 'delayed.list()')
    const { limit, after, signal } = options
    if (limit !== undefined && !(Number.isSafeInteger(limit) && limit > 0))
      throw usage(`limit is ${showNumber(limit)}, expected a whole number above 0`)
    const filter = await this.#encodeFilter(topic, options)
    let remaining = limit ?? Number.POSITIVE_INFINITY
    let cursor = after ?? ''
    do {
      const request = { topic: nameOf(topic), filter, cursor, limit: Math.min(remaining, REQUEST_RECORDS_MAX) }
      const { records, nextCursor } = await this.#client.call('listDelayedRecords', request, { signal })
      yield* records.map(recordOf)
      remaining -= records.length
      cursor = nextCursor
    } while (cursor !== '' && remaining > 0)
  }

  /**
   * Cancels delayed records, and resolves when the cancellation is durable. A cancelled record is never delivered. Requires the `delete`
   * permission on the topic.
   *
   * A large selection is cancelled in several requests. If the call fails with the outcome `indeterminate`, only some of the records may
   * have been cancelled, so repeat the call.
   */
  async cancel<K = string | Buffer>(
    topic: WrittenTopic<K, never>,
    options: DelayedCancelOptions<NoInfer<K>>,
  ): Promise<DelayedCancelResult> {
    checkKnown(options, { ...FILTER_OPTIONS, ids: true, all: true, dryRun: true, bounds: true }, 'delayed.cancel()')
    const { ids, all = false, dryRun = false, signal } = options
    const filter = await this.#encodeFilter(topic, options)
    const hasFilter = Object.values(filter).some((value) => value !== undefined)
    if ([ids !== undefined, hasFilter, all].filter(Boolean).length !== 1)
      throw usage('select the delayed records to cancel with exactly one of `ids`, a filter (`key`, `dueFrom`, `dueBefore`), and `all`')
    const total = { cancelled: 0, delivering: 0, lowerBound: false }
    let { bounds } = options
    try {
      for (const batch of ids === undefined ? [[]] : inRequests([...new Set(ids)], REQUEST_RECORDS_MAX)) {
        let cursor = ''
        do {
          const step = await this.#cancelStep({ topic: nameOf(topic), ids: batch, filter, all, dryRun, cursor, bounds }, signal)
          total.cancelled += step.cancelled
          total.delivering += step.delivering
          total.lowerBound ||= step.lowerBound
          cursor = step.nextCursor
          if (dryRun) bounds = step.bounds
        } while (cursor !== '')
      }
    } catch (error) {
      throw !dryRun && (total.cancelled > 0 || total.lowerBound) ? withOutcome(TidemarkError.from(error), 'indeterminate') : error
    }
    return { ...total, ...(dryRun && bounds !== undefined && { bounds }) }
  }

  async #cancelStep(request: CancelDelayedRecordsRequest, signal: AbortSignal | undefined): Promise<CancelDelayedRecordsResponse> {
    if (request.dryRun) return this.#client.call('cancelDelayedRecords', request, { signal })
    const attempts = new Attempts({ signal })
    const response = await attempts.run(() => this.#client.call('cancelDelayedRecords', request, attempts))
    return { ...response, lowerBound: response.lowerBound || attempts.count > 1 }
  }

  async #encodeFilter<K>(topic: WrittenTopic<K, never>, { key, dueFrom, dueBefore }: DelayedFilter<K>): Promise<DelayedRecordFilter> {
    if (key === null) throw usage('the key of a filter is null: omit it to match every key')
    const ref = refOf(key === undefined ? nameOf(topic) : topic)
    const nowMs = this.#client.runtime.clock.now()
    const msOf = (time: Time | undefined): number | undefined => (time === undefined ? undefined : parseTime(time, nowMs))
    const encoded = await encodeField(ref.key, key, this.#client, ref.name, 'key', true)
    return { key: encoded ?? undefined, dueFromMs: msOf(dueFrom), dueBeforeMs: msOf(dueBefore) }
  }
}

function recordOf({ id, dueMs, partition, record }: PendingRecord): DelayedRecord {
  const content = fromRecordMessage(record)
  const fields = { id, deliverAt: dueMs, timestamp: content.timestampMs, partition }
  const toJSON = (): ReturnType<DelayedRecord['toJSON']> => ({ ...fields, ...recordJson(content) })
  return { ...fields, rawKey: content.key, raw: content.value, headers: new Map(content.headers), toJSON }
}

function usage(message: string): TidemarkError {
  return new TidemarkError('USAGE', message, { outcome: 'failed' })
}
