/** Implements `Queue.add` and `Transaction.add`. The jobs that are added at about the same time share one `PrepareJobs` call. */
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import { DEPENDENCIES_MAX } from '../../protocol/jobs/job-headers.ts'
import { formatJobId, queueOfId } from '../../protocol/jobs/job-ids.ts'
import {
  type CheckedJob,
  checkJobOptions,
  HOLD_CACHE_MS,
  type PreparedJobs,
  partitionOfJob,
  planJob,
} from '../../protocol/jobs/job-options.ts'
import { untilAborted } from '../../protocol/retry.ts'
import type { Duration } from '../../protocol/text/units.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import { type EncodedRecord, EXACT_DUE, encodeRecord, withOwnBytes } from '../producer/record-encoding.ts'
import { checkRecords } from '../producer/record-checks.ts'
import type { TopicRef } from '../topic.ts'
import type { TopicInfo } from '../topic-metadata.ts'
import type { OutgoingRecord, Receipt } from '../types.ts'
import type { AddOptions } from './add-types.ts'

const CLOCK_SKEW_MAX_MS = 60_000

/** `PrepareJobs` creates the queue. While jobs are added, it is repeated at this interval, in case the queue was deleted. */
const PREPARE_INTERVAL_MS = 10_000

const KNOWN: KnownOptions<AddOptions<unknown>> = {
  key: true,
  headers: true,
  partition: true,
  delay: true,
  deliverAt: true,
  dedupe: true,
  expires: true,
  after: true,
  ifDependencyFails: true,
  signal: true,
}

/** The options of other job queues, and what replaces them. */
const ALTERNATIVES: Readonly<Record<string, string>> = {
  jobId: 'use dedupe, and the id that add returns',
  deduplication: 'use dedupe',
  priority: 'use one topic per priority, and tm.work',
  attempts: 'use the retry option of work',
  backoff: 'use the retry option of work',
}

export interface AdderHost {
  /** The queue's `deliveryTimeout`, if it has one. */
  readonly deliveryTimeout?: Duration | undefined
  readonly send: (topic: string, record: OutgoingRecord<Buffer, Buffer>, signal: AbortSignal | undefined) => Promise<Receipt>
  /** Makes the client wait for `work` before it closes its producer. */
  readonly keepOpen: (work: Promise<void>) => void
}

export interface BuiltJob {
  readonly token: string
  readonly record: EncodedRecord
}

interface Entry {
  readonly job: CheckedJob
  readonly record: EncodedRecord | Promise<EncodedRecord>
  /** The ids of the earlier jobs in the same transaction. Undefined outside a transaction. */
  readonly unwritten: ReadonlySet<string> | undefined
}

interface Waiting extends Entry {
  /** Called in the order of the `add` calls. */
  readonly proceed: (built: BuiltJob) => void
  readonly reject: (error: TidemarkError) => void
}

/** The jobs that wait for a `PrepareJobs` call. The first ones stay in the list while it is in progress. */
type Lane = Waiting[]

export class JobAdder {
  readonly #client: ClusterClient
  readonly #ref: TopicRef<unknown, unknown>
  readonly #group: string
  readonly #host: AdderHost
  /** Jobs with dependencies wait separately, so that the outage of another queue does not delay the others. */
  readonly #lanes: Readonly<Record<'plain' | 'dependent', Lane>> = { plain: [], dependent: [] }
  /** When (monotonic) each queue was last sent as `unwritten`. */
  readonly #announcedMs = new Map<string, number>()
  /** The topic whose queue `PrepareJobs` has created, and when (monotonic) to repeat the call. */
  #created: { readonly topicId: Buffer; readonly repeatAtMs: number } | undefined
  #lastNowMs = 0

  constructor(client: ClusterClient, ref: TopicRef<unknown, unknown>, group: string, host: AdderHost) {
    this.#client = client
    this.#ref = ref
    this.#group = group
    this.#host = host
  }

  async add(value: unknown, options: AddOptions<unknown>, extra: readonly unknown[]): Promise<string> {
    const entry = this.#entryOf(value, options, extra, undefined)
    const topic = this.#ref.name
    return this.#build(entry, options.signal, async ({ token, record: { key, value: bytes, headers, partition, due } }) => {
      const record = { key, value: bytes, headers, partition, ...(due && { deliverAt: due.atMs, [EXACT_DUE]: due }) }
      const receipt = await this.#host.send(topic, record as OutgoingRecord<Buffer, Buffer>, options.signal)
      return formatJobId({ topic, group: this.#group, partition: partition ?? receipt.partition, token, offset: Number(receipt.offset) })
    })
  }

  /** Builds the record of a job without sending it. `unwritten` has the ids of the transaction's earlier jobs. */
  forTransaction(value: unknown, options: AddOptions<unknown>, extra: readonly unknown[], unwritten: ReadonlySet<string>) {
    const topic = this.#ref.name
    const built = this.#build(this.#entryOf(value, options, extra, unwritten), options.signal, async ({ token, record }) => ({
      id: formatJobId({ topic, group: this.#group, partition: record.partition as number, token }),
      record,
    }))
    return { topic, built, deliveryTimeout: this.#host.deliveryTimeout }
  }

  #entryOf(value: unknown, options: AddOptions<unknown>, extra: readonly unknown[], unwritten: Entry['unwritten']): Entry {
    try {
      if (extra.length > 0 || typeof options !== 'object')
        throw new TidemarkError('USAGE', 'add takes a value and options; jobs have no name')
      checkKnown(options, KNOWN, 'add', ALTERNATIVES)
      const { key, headers, partition } = options
      const nowMs = this.#client.runtime.clock.now()
      const given = { key, value, headers, partition } as OutgoingRecord<unknown, unknown>
      const job = checkJobOptions(options, nowMs)
      checkRecords(this.#ref, given)
      return { job, record: withOwnBytes([encodeRecord(this.#client, this.#ref, given, nowMs)], [given])[0] as Entry['record'], unwritten }
    } catch (error) {
      throw withOutcome(TidemarkError.from(error), 'failed')
    }
  }

  /** Calls `use` with the job's final record: immediately if the job needs nothing from the cluster, and no earlier job is waiting. */
  #build<Result>(entry: Entry, signal: AbortSignal | undefined, use: (built: BuiltJob) => Promise<Result>): Promise<Result> {
    const lane = this.#lanes[entry.job.after.length > 0 ? 'dependent' : 'plain']
    const info = this.#client.lastKnownTopic(this.#ref.name)
    if (lane.length === 0 && info !== undefined && !(entry.record instanceof Promise) && !this.#needsCall(entry, info)) {
      this.#keepQueue()
      return use(this.#complete(entry, entry.record, info, undefined))
    }
    let isBuilt = false
    const { promise, resolve, reject } = Promise.withResolvers<Result>()
    const proceed = (built: BuiltJob): void => {
      isBuilt = true
      resolve(use(built))
    }
    if (lane.push({ ...entry, proceed, reject }) === 1) this.#host.keepOpen(this.#drain(lane))
    return untilAborted(promise, signal).catch((error: unknown) => {
      // From then on, only `use` knows the outcome of an abort.
      if (isBuilt) return promise
      throw withOutcome(TidemarkError.from(error), 'failed')
    })
  }

  /** Repeats `PrepareJobs` if that is due. Jobs do not wait for it, and the next call makes up for a failure. */
  #keepQueue(): void {
    const nowMs = this.#client.runtime.clock.monotonic()
    if (this.#created === undefined || nowMs < this.#created.repeatAtMs) return
    this.#created = { ...this.#created, repeatAtMs: nowMs + PREPARE_INTERVAL_MS }
    const request = { topic: this.#ref.name, group: this.#group, dependencies: [], unwritten: [], delayMs: 0 }
    this.#client.call('prepareJobs', request).catch(() => {})
  }

  #needsCall({ job, unwritten }: Entry, { topicId }: TopicInfo): boolean {
    if (this.#created?.topicId.equals(topicId) !== true || job.due !== undefined) return true
    const isAnnounced = (id: string): boolean =>
      this.#client.runtime.clock.monotonic() - (this.#announcedMs.get(queueOfId(id)) ?? Number.NEGATIVE_INFINITY) < HOLD_CACHE_MS
    return job.after.some((id) => unwritten?.has(id) !== true || !isAnnounced(id))
  }

  /** Never rejects. */
  async #drain(lane: Lane): Promise<void> {
    // Let the jobs of this event loop turn join the first call.
    await Promise.resolve()
    while (lane.length > 0) {
      let count = 0
      const end = lane.findIndex(({ job }) => (count += job.after.length) > DEPENDENCIES_MAX)
      const entries = lane.slice(0, end < 0 ? lane.length : end)
      const ready = this.#prepare(entries)
      for (const entry of entries)
        try {
          const { info, prepared } = await ready
          entry.proceed(this.#complete(entry, await entry.record, info, prepared))
        } catch (error) {
          entry.reject(withOutcome(TidemarkError.from(error), 'failed'))
        }
      lane.splice(0, entries.length)
    }
  }

  async #prepare(entries: readonly Entry[]): Promise<{ readonly info: TopicInfo; readonly prepared: PreparedJobs | undefined }> {
    const client = this.#client
    const { clock } = client.runtime
    const topic = this.#ref.name
    const known = client.lastKnownTopic(topic) ?? (await client.refresh(topic, true))
    if (!entries.some((entry) => this.#needsCall(entry, known))) {
      this.#keepQueue()
      return { info: known, prepared: undefined }
    }
    const [dependencies, queues] = [new Set<string>(), new Map<string, string>()]
    let delayMs = 0
    for (const { job, unwritten } of entries) {
      if (job.due !== undefined) delayMs = Math.max(1, delayMs, Math.ceil(job.due.atMs - clock.now()))
      for (const id of job.after)
        if (unwritten?.has(id)) queues.set(queueOfId(id), id)
        else dependencies.add(id)
    }
    const request = { topic, group: this.#group, dependencies: [...dependencies], unwritten: [...queues.values()], delayMs }
    const { nowMs, refused, delayed, partitionCount } = await client.call('prepareJobs', request)
    const info = partitionCount === known.partitions.length ? known : await client.refresh(topic)
    const errors = new Map(refused.flatMap(({ id, error }) => (error ? [[id, fromErrorDetail(error, 'failed')] as const] : [])))
    for (const [queue, id] of queues) if (!errors.has(id)) this.#announcedMs.set(queue, clock.monotonic())
    this.#created = { topicId: info.topicId, repeatAtMs: clock.monotonic() + PREPARE_INTERVAL_MS }
    // Jobs with the same delay stay in order if the next call reaches a node whose clock is slightly behind.
    if (nowMs > this.#lastNowMs || nowMs < this.#lastNowMs - CLOCK_SKEW_MAX_MS) this.#lastNowMs = nowMs
    return { info, prepared: { nowMs: this.#lastNowMs, errors, delayed: new Set(delayed) } }
  }

  #complete({ job, unwritten }: Entry, record: EncodedRecord, info: TopicInfo, prepared: PreparedJobs | undefined): BuiltJob {
    const { random } = this.#client.runtime
    const { key, value } = record
    const isTransactional = unwritten !== undefined
    const { token, headers, due } = planJob(job, record, { topic: info.name, random, prepared, isTransactional })
    const partition = partitionOfJob(record, job, token, { partitioner: info.partitioner, count: info.partitions.length, random })
    return { token, record: { ...record, headers, partition, due, sizeBytes: BatchBuilder.sizeBoundBytes(key, value, headers) } }
  }
}

/** The adder of each `Queue`, through which a transaction builds its jobs. */
export const ADDERS: WeakMap<object, JobAdder> = new WeakMap()
