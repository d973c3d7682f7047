/** Lists the unfinished jobs of a queue with their records, on the partition leader, without leasing them. */
import type { KeptJob } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { PeekJobsRequest } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { isForOtherGroup } from '../../../protocol/jobs/dead-letters.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { NODE_ACCESS } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { Partition } from '../../partitions/partition.ts'
import { DecodingFilter } from '../../records/decoding-filter.ts'
import { callCoordinator } from '../coordinator/coordinator-client.ts'
import { callShared } from '../coordinator/shared-calls.ts'
import { scanFiltered } from '../leader/filtered-scan.ts'
import { hashOf } from '../leader/job-reader.ts'
import { RecordReader } from '../leader/record-reader.ts'
import type { DescribeQueuesDeps } from './describe-queues.ts'

const PEEKED_MAX = 1000

/** Maximum size of the peeked records. Fits into the default message limit of gRPC clients. */
export const PEEKED_BYTES = 3 * 1024 * 1024

export interface PeekedJob extends Readonly<KeptJob> {
  readonly record: RecordView
}

export interface JobPage {
  readonly jobs: readonly PeekedJob[]
  /** Where the next page begins. Undefined on the last one. */
  readonly nextOffset: number | undefined
  /** True if the page has fewer jobs than requested because of the read memory, the size of the records or the queue's filter. */
  readonly isCut: boolean
}

/** Returns the oldest unfinished jobs. */
export async function peekJobs(context: RequestContext, broker: DescribeQueuesDeps, request: PeekJobsRequest): Promise<PeekedJob[]> {
  const { state } = request
  if (state !== undefined && !['any', 'blocked', 'dead', 'delayed', 'leased', 'ready', 'unread'].includes(state))
    throw invalidRequest('state must be any, blocked, dead, delayed, leased, ready or unread')
  using pages = new JobPages(context, broker, request)
  const bytesMax = Math.min(PEEKED_BYTES, broker.quotas.readableBytes(context))
  const max = Math.min(request.maxJobs || 10, PEEKED_MAX)
  const peeked: PeekedJob[] = []
  let bytes = 0
  let size = max
  for (let from: number | undefined = request.fromOffset ?? 0; from !== undefined && peeked.length < max;) {
    const page = await pages.read(from, size, peeked.length === 0)
    from = page.isCut ? undefined : page.nextOffset
    for (const job of page.jobs.slice(0, max - peeked.length)) {
      if (peeked.length > 0 && bytes + bytesOf(job.record) > bytesMax) {
        from = undefined
        break
      }
      peeked.push(job)
      bytes += bytesOf(job.record)
    }
    // Long runs of deleted or finished records are passed quickly.
    size = page.jobs.length === 0 ? PEEKED_MAX : max - peeked.length
  }
  broker.quotas.count('consumer_byte_rate', context, bytes)
  return peeked
}

export function bytesOf({ key, value }: Pick<RecordView, 'key' | 'value'>): number {
  return 100 + (key?.length ?? 0) + (value?.length ?? 0)
}

/** Combines the coordinator's state with the log, one range of offsets at a time. */
export class JobPages implements Disposable {
  readonly #context: RequestContext
  readonly #broker: DescribeQueuesDeps
  readonly #request: Omit<PeekJobsRequest, 'maxJobs'>
  readonly #partition: Partition
  readonly #leaderEpoch: number
  readonly #reader: RecordReader
  #filter: DecodingFilter | undefined

  /** Throws unless the caller may read the jobs, and this node leads the partition. */
  constructor(context: RequestContext, broker: DescribeQueuesDeps, request: Omit<PeekJobsRequest, 'maxJobs'>) {
    broker.checkServing()
    context.access.check('describe', 'group', request.group)
    context.access.check('read', 'topic', request.topic)
    this.#partition = broker.partitions.find(request.topic, request.partition, undefined)
    this.#partition.checkLeadership(undefined)
    this.#partition.checkWatermarkKnown()
    const overQuota = broker.quotas.refusal(context, 'consumer_byte_rate')
    if (overQuota !== undefined) throw overQuota
    this.#context = context
    this.#broker = broker
    this.#request = request
    this.#leaderEpoch = this.#partition.leaderEpoch
    this.#reader = new RecordReader(this.#partition, broker.readMemory)
  }

  /** Returns about `max` jobs from `fromOffset` on. With `isFirst`, waits for memory, and throws the error of a blocked filter. */
  async read(fromOffset: number, max: number, isFirst: boolean): Promise<JobPage> {
    const { state } = this.#request
    const includesUnread = state === undefined || ['any', 'ready', 'unread'].includes(state)
    const { jobs: listed, nextOffset = 0, backlogs } = await this.#peek(fromOffset, max, includesUnread)
    const listedUpTo = listed.length < max ? Number.POSITIVE_INFINITY : (listed.at(-1) as KeptJob).offset + 1
    const unreadOffset = includesUnread ? Math.min(nextOffset, ...backlogs.map(({ offset }) => offset)) : Number.POSITIVE_INFINITY
    const tracked = listed.filter(({ offset }) => offset < unreadOffset)
    const { records, upTo } = await this.#reader.at(
      tracked.map(({ offset }) => offset),
      PEEKED_BYTES,
      isFirst,
    )
    const jobs = tracked.flatMap((job) => (records.has(job.offset) ? { ...job, record: records.get(job.offset) as RecordView } : []))
    if (Number.isFinite(upTo)) return { jobs, nextOffset: upTo, isCut: true }
    if (tracked.length === max || !includesUnread)
      return { jobs, nextOffset: tracked.length === max ? listedUpTo : undefined, isCut: false }
    const from = Math.max(fromOffset, unreadOffset, this.#partition.records.logStartOffset)
    const unread = await this.#readUnread(from, listedUpTo, max - tracked.length, isFirst && jobs.length === 0)
    const byOffset = new Map(listed.map((job) => [job.offset, job]))
    const backlogOffsets = new Map(backlogs.map(({ key, offset }) => [key, offset]))
    for (const record of unread.records) {
      const { offset } = record
      const isUnread = offset >= nextOffset || offset >= (backlogOffsets.get(hashOf(record.key)) ?? nextOffset)
      const job = byOffset.get(offset) ?? (isUnread ? { offset, attempts: 0, state: 'ready', worker: '', reason: '' } : undefined)
      if (job !== undefined && job.state !== 'skipped') jobs.push({ ...job, record })
    }
    return { jobs, nextOffset: unread.upTo < this.#partition.stableOffset ? unread.upTo : undefined, isCut: unread.isCut }
  }

  [Symbol.dispose](): void {
    this.#reader.close()
  }

  get #queueId() {
    return { group: this.#request.group, topicId: this.#partition.topicId, partition: this.#request.partition }
  }

  async #peek(fromOffset: number, maxJobs: number, listsSkipped: boolean) {
    const { topic, state } = this.#request
    const request = { ...this.#queueId, maxJobs, fromOffset, state, listsSkipped }
    const options = { caller: { access: this.#context.access }, permissions: [['read', 'topic', topic]] } as const
    const response = await callCoordinator(this.#broker, this.#queueId, 'QueueCoordinator/Peek', request, options)
    const jobs = response.jobs.filter(({ offset }) => offset < this.#partition.stableOffset)
    // Either a newer leader has scanned the other jobs, or their records were lost.
    if (jobs.length < response.jobs.length) {
      await this.#broker.catchUp.requireSync()
      this.#partition.checkLeadership(this.#leaderEpoch)
    }
    return { ...response, jobs }
  }

  /** Reads at most `count` of the records that match the queue's filter. */
  async #readUnread(from: number, endOffset: number, count: number, isFirst: boolean) {
    const { group, topic } = this.#request
    const [broker, reader] = [this.#broker, this.#reader]
    const isCut = (found: number, upTo: number): boolean => found < count && upTo < Math.min(endOffset, this.#partition.stableOffset)
    this.#filter ??= new DecodingFilter(broker, (await callShared(broker, { ...this.#queueId, topic }, {})).filter, { access: NODE_ACCESS })
    if (this.#filter.isEmpty) {
      const { records, upTo } = await reader.ahead(from, count, isFirst, endOffset)
      if (!records.some((record) => isForOtherGroup(record, group))) return { records, upTo, isCut: isCut(records.length, upTo) }
    }
    const scan = { group, filter: this.#filter, from, endOffset, count, timers: broker.runtime.timers, mayContinue: () => true }
    const { matches, blocked, ...range } = await scanFiltered(reader, { ...scan, convert: ({ offset }) => offset })
    if (blocked !== undefined && isFirst && matches.length === 0) throw blocked
    const found = await reader.at(matches, PEEKED_BYTES, isFirst)
    const [records, upTo] = [[...found.records.values()].sort((a, b) => a.offset - b.offset), Math.min(range.upTo, found.upTo)]
    return { records, upTo, isCut: isCut(records.length, upTo) }
  }
}
