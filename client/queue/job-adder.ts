/** Implements `Queue.add` and `Transaction.add`. The jobs that are added at about the same time share their calls to the cluster. */
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import { formatCustomId, RESERVED_IDS_MAX } from '../../protocol/jobs/custom-ids.ts'
import { DEPENDENCIES_MAX } from '../../protocol/jobs/job-headers.ts'
import { formatJobId, queueOfId } from '../../protocol/jobs/job-ids.ts'
import {
  type CheckedJob,
  checkJobOptions,
  HOLD_CACHE_MS,
  type PreparedJobs,
  partitionOfJob,
  planJob,
  publicIdOf,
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

/** The key of an option that replaces the present as the timestamp of a job in a transaction. */
export const ADDED_AT: unique symbol = Symbol('added at')

const KNOWN: KnownOptions<AddOptions<unknown>> = {
  key: true,
  headers: true,
  partition: true,
  id: true,
  priority: true,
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
  jobId: 'use id',
  deduplication: 'use dedupe',
  attempts: 'use the retry option of work',
  backoff: 'use the retry option of work',
}

export function checkAddOptions(options: AddOptions): void {
  checkKnown(options, KNOWN, 'add', ALTERNATIVES)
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
  /** True if another job has the custom id, so that the record must not be written. */
  readonly isTaken?: boolean
}

interface Entry {
  readonly job: CheckedJob
  readonly record: EncodedRecord | Promise<EncodedRecord>
  /** The generated ids of the earlier jobs in the same transaction, by these and by their custom ids. Undefined outside a transaction. */
  readonly unwritten: ReadonlyMap<string, string> | undefined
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
  /** True if the node's clock can be advanced, so that only the node knows when a job expires. */
  #isTestNode = false

  constructor(client: ClusterClient, ref: TopicRef<unknown, unknown>, group: string, host: AdderHost) {
    this.#client = client
    this.#ref = ref
    this.#group = group
    this.#host = host
  }

  get target(): { readonly topic: TopicRef<unknown, unknown>; readonly group: string } {
    return { topic: this.#ref, group: this.#group }
  }

  async add(value: unknown, options: AddOptions<unknown>, extra: readonly unknown[]): Promise<string> {
    const entry = this.#entryOf(value, options, extra, undefined)
    const topic = this.#ref.name
    return this.#build(entry, options.signal, async ({ token, isTaken, record: { key, value: bytes, headers, partition, due } }) => {
      const { customId } = entry.job
      if (isTaken === true) return formatCustomId({ topic, group: this.#group }, customId as string)
      const record = { key, value: bytes, headers, partition, ...(due && { deliverAt: due.atMs, [EXACT_DUE]: due }) }
      const receipt = await this.#host.send(topic, record as OutgoingRecord<Buffer, Buffer>, options.signal)
      const job = { topic, group: this.#group, partition: partition ?? receipt.partition, token, offset: Number(receipt.offset) }
      return publicIdOf(job, customId)
    })
  }

  /** Builds the record of a job without sending it. See `Entry` for `unwritten`. */
  forTransaction(value: unknown, options: AddOptions<unknown>, extra: readonly unknown[], unwritten: ReadonlyMap<string, string>) {
    const topic = this.#ref.name
    const entry = this.#entryOf(value, options, extra, unwritten)
    const built = this.#build(entry, options.signal, async ({ token, record, isTaken }) => {
      const job = { topic, group: this.#group, partition: record.partition as number, token }
      const id = publicIdOf(job, entry.job.customId)
      if (isTaken === true || unwritten.has(id)) return { id, record: { ...record, isOmitted: true } }
      return { id, generatedId: formatJobId(job), record }
    })
    return { topic, built, deliveryTimeout: this.#host.deliveryTimeout }
  }

  #entryOf(value: unknown, options: AddOptions<unknown>, extra: readonly unknown[], unwritten: Entry['unwritten']): Entry {
    try {
      if (extra.length > 0 || typeof options !== 'object')
        throw new TidemarkError('USAGE', 'add takes a value and options; jobs have no name')
      checkAddOptions(options)
      const { key, headers, partition, [ADDED_AT]: addedMs } = options as AddOptions<unknown> & { readonly [ADDED_AT]?: number }
      const nowMs = this.#client.runtime.clock.now()
      const given = { key, value, headers, partition } as OutgoingRecord<unknown, unknown>
      const checked = checkJobOptions(options, { topic: this.#ref.name, group: this.#group }, nowMs)
      const job = unwritten === undefined ? checked : { ...checked, after: checked.after.map((id) => unwritten.get(id) ?? id) }
      checkRecords(this.#ref, given)
      return {
        job,
        record: withOwnBytes([encodeRecord(this.#client, this.#ref, given, addedMs ?? nowMs)], [given])[0] as Entry['record'],
        unwritten,
      }
    } catch (error) {
      throw withOutcome(TidemarkError.from(error), 'failed')
    }
  }

  /** Calls `use` with the job's final record: immediately if the job needs nothing from the cluster, and no earlier job is waiting. */
  #build<Result>(entry: Entry, signal: AbortSignal | undefined, use: (built: BuiltJob) => Promise<Result>): Promise<Result> {
    const lane = this.#lanes[entry.job.after.length > 0 ? 'dependent' : 'plain']
    const info = this.#client.lastKnownTopic(this.#ref.name)
    const isFirst = lane.length === 0 && entry.job.customId === undefined
    if (isFirst && info !== undefined && !(entry.record instanceof Promise) && !this.#needsCall(entry, info)) {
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
    if (this.#isTestNode && job.expiresFromNow) return true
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
      const end = lane.findIndex(({ job }, at) => (count += job.after.length) > DEPENDENCIES_MAX || at === RESERVED_IDS_MAX)
      const entries = lane.slice(0, end < 0 ? lane.length : end)
      const ready = this.#prepare(entries)
      const built = new Map<Waiting, BuiltJob>()
      for (const entry of entries)
        try {
          const { info, prepared } = await ready
          built.set(entry, this.#complete(entry, await entry.record, info, prepared))
        } catch (error) {
          entry.reject(withOutcome(TidemarkError.from(error), 'failed'))
        }
      await this.#reserveIds(built)
      for (const [entry, job] of built) entry.proceed(job)
      lane.splice(0, entries.length)
    }
  }

  /** Marks the jobs whose custom ids are taken. If the call fails, rejects and removes all jobs with such ids. */
  async #reserveIds(built: Map<Waiting, BuiltJob>): Promise<void> {
    const custom = [...built].filter(([{ job }]) => job.customId !== undefined)
    if (custom.length === 0) return
    const jobs = custom.map(([{ job }, { token, record }]) => ({
      id: job.customId as string,
      token,
      partition: record.partition as number,
    }))
    try {
      const { taken } = await this.#client.call('reserveJobIds', { topic: this.#ref.name, group: this.#group, jobs })
      for (const [entry, job] of taken.map((index) => custom[index] as [Waiting, BuiltJob])) built.set(entry, { ...job, isTaken: true })
    } catch (error) {
      for (const [entry] of custom) if (built.delete(entry)) entry.reject(withOutcome(TidemarkError.from(error), 'failed'))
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
    const { nowMs, refused, generatedIds, advancedMs, partitionCount } = await client.call('prepareJobs', request)
    const info = partitionCount === known.partitions.length ? known : await client.refresh(topic)
    const errors = new Map(refused.flatMap(({ id, error }) => (error ? [[id, fromErrorDetail(error, 'failed')] as const] : [])))
    for (const [queue, id] of queues) if (!errors.has(id)) this.#announcedMs.set(queue, clock.monotonic())
    this.#created = { topicId: info.topicId, repeatAtMs: clock.monotonic() + PREPARE_INTERVAL_MS }
    // Jobs with the same delay stay in order if the next call reaches a node whose clock is slightly behind.
    if (nowMs > this.#lastNowMs || nowMs < this.#lastNowMs - CLOCK_SKEW_MAX_MS) this.#lastNowMs = nowMs
    this.#isTestNode = advancedMs !== undefined
    return { info, prepared: { nowMs: this.#lastNowMs, errors, generatedIds: new Map(Object.entries(generatedIds)), advancedMs } }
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
