/**
 * The log reads for a round (a batch of worker requests): scans for new jobs before the coordinator is called, and reads the records of
 * leased jobs afterwards.
 */
import { hash } from 'node:crypto'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { isForOtherGroup, verifiedHistory } from '../../../protocol/jobs/dead-letters.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { murmur2 } from '../../../protocol/records/partitioner.ts'
import type { Timers } from '../../../runtime/runtime.ts'
import type { ReadMemory } from '../../limits/read-memory.ts'
import type { Partition } from '../../partitions/partition.ts'
import { type DecodingFilter, MALFORMED_REASON } from '../../records/decoding-filter.ts'
import { BatchReader } from './batch-reader.ts'
import type { ScannedJob, ScannedRange } from '../state/intake.ts'
import type { JobRequest } from './job-request.ts'
import { failingOptions, optionsOf } from './record-options.ts'
import { scanFiltered } from './filtered-scan.ts'
import { type FoundRecords, RecordReader } from './record-reader.ts'
import type { QueueStatus, RoundPolicy, WorkerResponse } from '../state/round.ts'

/**
 * The minimum number of records per scan when jobs are ordered by key. Many records may be blocked by an unfinished job with the same key,
 * so the scan has to look further to find deliverable ones.
 */
const ORDERED_SCAN_RECORDS = 1000

/** The number of records per scan towards a `scanTarget` while the queue is at its limit of unfinished jobs, and admits few of them. */
const AT_LIMIT_SCAN_RECORDS = 100

/** The number of records per scan while keys take turns, unless the queue is at its limit. */
const TURNS_SCAN_RECORDS = 10_000

/** While jobs have priorities, the scan reads ahead until the queue has this many ready jobs. They need no second read and no marker. */
const PRIORITIZED_READY_MAX = 10_000

export interface ScanDemand {
  readonly requests: readonly JobRequest[]
  /** The number of jobs to lease, over all requests. */
  readonly wantedCount: number
  readonly hasMixedOrdering: boolean
  readonly policy: RoundPolicy | undefined
  readonly filter: DecodingFilter | undefined
  /** The highest priority that an unread record may have. */
  readonly unreadPriority: number
  /** The minimum size of a scan, if recent records were duplicates, overdue or blocked. */
  readonly aheadCount: number
}

export interface Scan extends ScannedRange {
  /** See `FilteredRange.blocked` and `LeaderOptions.authorize`. */
  readonly blocked?: TidemarkError
  /** Explains `blocked` to the workers, if their permissions are the cause. */
  readonly warning?: string
}

export interface LeasedRecords {
  readonly found: FoundRecords
  /** The log batches that contain the jobs leased to requests with `takesBatches`, in offset order. */
  readonly batches: readonly Buffer[]
}

export interface QueueContext {
  readonly name: { readonly topic: string; readonly group: string }
  readonly testClock?: { readonly offsetMs: number } | undefined
}

export class JobReader {
  readonly #partition: Partition
  readonly #group: string
  readonly #testClock: QueueContext['testClock']
  readonly #mayWaitForMemory: () => boolean
  readonly #records: RecordReader
  /** A separate reader for rescanning the backlogs of keys. Those records are at lower offsets than the ones that `#records` has cached. */
  readonly #rescanner: RecordReader
  readonly #batches: BatchReader
  readonly #timers: Pick<Timers, 'nextTurn'>
  #isShortOfMemory = false
  /** The end of the last scan for new jobs. */
  #scannedUpTo = 0

  constructor(
    partition: Partition,
    queue: QueueContext,
    memory: ReadMemory,
    mayWaitForMemory: () => boolean,
    timers: Pick<Timers, 'nextTurn'>,
  ) {
    this.#timers = timers
    this.#partition = partition
    this.#group = queue.name.group
    this.#testClock = queue.testClock
    this.#mayWaitForMemory = mayWaitForMemory
    this.#records = new RecordReader(partition, memory)
    this.#rescanner = new RecordReader(partition, memory)
    this.#batches = new BatchReader(partition, memory)
  }

  /** True if the last `read` had leased jobs to read, but the memory budget allowed reading none of them. */
  get isShortOfMemory(): boolean {
    return this.#isShortOfMemory
  }

  /** Scans the log for new jobs: as many as the requests want, minus the jobs that the coordinator already has ready. */
  async scan(status: QueueStatus, demand: ScanDemand): Promise<Scan> {
    const { requests, hasMixedOrdering, policy, filter } = demand
    const from = Math.max(status.nextOffset, this.#partition.records.logStartOffset)
    const isOrdered = status.hasBacklogs || hasMixedOrdering || usesKeys(policy) || requests.some((request) => request.isOrdered)
    const isLatest = policy?.ordering === 'latest'
    let missingCount = this.#missingCount(status, demand, isOrdered)
    if (missingCount <= 0) return { from, upTo: from, jobs: [] }
    missingCount = Math.max(missingCount, demand.aheadCount)
    if (!isOrdered && filter === undefined && requests.every(({ takesBatches, wanted }) => takesBatches === true || wanted.max === 0)) {
      const { upTo, offsets, needsDecoding } = await this.#batches.ahead(from, missingCount)
      if (!needsDecoding) return { from, upTo, jobs: offsets.map((offset) => ({ offset, key: 0 })) }
    }
    const range = await this.#scanRecords(
      this.#records,
      from,
      missingCount,
      filter,
      isLatest ? withDigest : isOrdered ? withKey : withoutKey,
    )
    this.#scannedUpTo = range.upTo
    return range
  }

  #missingCount(status: QueueStatus, { wantedCount, policy, unreadPriority }: ScanDemand, isOrdered: boolean): number {
    if (wantedCount === 0 || status.isFull || status.isRechecking === true) return 0
    if (policy?.scanTarget !== undefined) {
      if (status.nextOffset < this.#scannedUpTo) return Math.max(AT_LIMIT_SCAN_RECORDS, policy.ordering === 'latest' ? 0 : wantedCount)
      return policy.ordering === 'latest' ? ORDERED_SCAN_RECORDS : TURNS_SCAN_RECORDS
    }
    const readsAhead = unreadPriority > (status.nextPriority ?? 0) || status.aheadOffset !== undefined
    if (readsAhead && status.readyCount < PRIORITIZED_READY_MAX && status.nextOffset >= this.#scannedUpTo)
      return Math.max(ORDERED_SCAN_RECORDS, wantedCount)
    if (status.hasMore && status.needsScan !== true) return wantedCount - status.readyCount
    return isOrdered ? Math.max(ORDERED_SCAN_RECORDS, wantedCount) : wantedCount
  }

  /** Scans the records that the coordinator needs to refill the backlog of a key, or for a recheck. */
  async rescan(offset: number, filter: DecodingFilter | undefined, needsDigests: boolean): Promise<Scan> {
    const start = Math.max(offset, this.#partition.records.logStartOffset)
    const range = await this.#scanRecords(this.#rescanner, start, ORDERED_SCAN_RECORDS, filter, needsDigests ? withDigest : withKey)
    // Allow the rescanner's cache to be evicted, because `#records` may be waiting for that memory.
    this.#rescanner.idle()
    return range
  }

  /** Scans some of the records from `from` to `endOffset` (exclusive), which the queue has not reached yet. */
  async scanAhead(from: number, endOffset: number, filter: DecodingFilter | undefined, policy: RoundPolicy): Promise<Scan> {
    const keyed = usesKeys(policy) ? withKey : withoutKey
    const range = await this.#scanRecords(this.#rescanner, from, ORDERED_SCAN_RECORDS, filter, keyed, endOffset)
    this.#rescanner.idle()
    return range
  }

  /** Scans all records from `from` to `endOffset` (exclusive) that are committed and retained. */
  async scanAll(from: number, endOffset: number): Promise<Scan> {
    const { name, records, stableOffset } = this.#partition
    const jobs: ScannedJob[] = []
    let upTo = Math.max(from, records.logStartOffset)
    while (upTo < Math.min(endOffset, stableOffset)) {
      const range = await this.#scanRecords(this.#records, upTo, endOffset - upTo, undefined, withoutKey)
      if (range.upTo === upTo)
        throw new TidemarkError('BUSY', `cannot read job ${upTo} of ${name}: limits.read_memory is exhausted`, { retryAfterMs: 100 })
      jobs.push(...range.jobs)
      upTo = range.upTo
    }
    return { from, upTo, jobs }
  }

  async #scanRecords(
    reader: RecordReader,
    from: number,
    count: number,
    filter: DecodingFilter | undefined,
    keyed: (record: RecordView) => ScannedJob,
    endOffset?: number,
  ): Promise<Scan> {
    const convert = (record: RecordView, isMalformed = false): ScannedJob => {
      // The job never runs, so it needs no key. With one, it could wait for other jobs or supersede them.
      if (isMalformed) return { ...withoutKey(record), options: failingOptions(record, this.#partition.topic, MALFORMED_REASON) }
      const options = record.headers.length === 0 ? undefined : optionsOf(record, this.#partition, this.#testClock?.offsetMs)
      return options === undefined ? keyed(record) : { ...keyed(record), options }
    }
    if (filter === undefined) {
      const { upTo, records } = await reader.ahead(from, count, this.#mayWaitForMemory(), endOffset)
      if (!records.some((record) => isForOtherGroup(record, this.#group)))
        return { from, upTo, jobs: records.map((record) => convert(record)) }
    }
    const scan = { group: this.#group, filter, from, endOffset, count, convert, mayContinue: this.#mayWaitForMemory, timers: this.#timers }
    const { matches, ...range } = await scanFiltered(reader, scan)
    return { from, jobs: matches, ...range }
  }

  /** Reads the records of the leased jobs. `responses` has one entry for each request. */
  async read(requests: readonly JobRequest[], responses: readonly WorkerResponse[]): Promise<LeasedRecords> {
    const offsetsFor = (takesBatches: boolean): number[] =>
      requests
        .flatMap((request, at) => ((request.takesBatches ?? false) === takesBatches ? (responses[at]?.leased ?? []) : []))
        .map(({ offset }) => offset)
        .sort((a, b) => a - b)
    const [recordOffsets, batchOffsets] = [offsetsFor(false), offsetsFor(true)]
    this.#checkCommitted(Math.max(recordOffsets.at(-1) ?? -1, batchOffsets.at(-1) ?? -1))
    const maxBytes = requests.reduce((sum, request) => sum + request.maxBytes, 0)
    let found = await this.#records.at(recordOffsets, maxBytes, this.#mayWaitForMemory())
    const from = responses.find(({ leased }, at) => leased.length > 0 && requests[at]?.takesBatches !== true)?.leased[0]?.offset ?? 0
    // The most urgent job comes first in its response, so older jobs must not use up the memory for its record.
    if (from >= found.upTo && from > (recordOffsets[0] as number))
      found = { ...(await this.#records.at(recordOffsets.slice(recordOffsets.indexOf(from)), maxBytes, this.#mayWaitForMemory())), from }
    this.#isShortOfMemory = found.records.size === 0 && Number.isFinite(found.upTo)
    return { found, batches: batchOffsets.length === 0 ? [] : await this.#batches.at(batchOffsets) }
  }

  /** Makes a read that is waiting for memory return without records. */
  stopWaiting(): void {
    this.#records.stopWaiting()
    this.#rescanner.stopWaiting()
  }

  /** Signals that the results are no longer used. The node may then evict the cached records. */
  idle(): void {
    this.#records.idle()
    this.#rescanner.idle()
  }

  /** Drops the cached records and frees their memory. */
  clear(): void {
    this.#records.close()
    this.#rescanner.close()
  }

  /**
   * Throws a retriable error if a leased offset is not below this node's last stable offset. The coordinator may redeliver a job that another
   * leader scanned. This node may not have that record yet, or may have lost leadership, and must not report the record as deleted.
   */
  #checkCommitted(offset: number): void {
    const { name, stableOffset } = this.#partition
    if (offset < stableOffset) return
    const message = `cannot deliver job ${offset} of ${name} yet: the last stable offset on this node is ${stableOffset}`
    throw new TidemarkError('OFFSET_NOT_AVAILABLE', message, { retryAfterMs: 100 })
  }
}

function usesKeys(policy: RoundPolicy | undefined): boolean {
  return policy !== undefined && (policy.perKey > 0 || policy.scanTarget !== undefined)
}

function withoutKey({ offset }: RecordView): ScannedJob {
  return { offset, key: 0 }
}

function withKey({ offset, key }: RecordView): ScannedJob {
  return { offset, key: hashOf(key) }
}

/** The digest is the first 132 bits of the key's SHA-256 hash, so nobody can construct a key that supersedes another. */
export function withDigest(record: RecordView): ScannedJob {
  const { offset, key } = record
  const job = { offset, key: hashOf(key), digest: key === null ? undefined : hash('sha256', key, 'base64').slice(0, 22) }
  const { first, redriven } = verifiedHistory(record)
  if (redriven === 0) return job
  // An unknown original, such as one in a deleted topic of the same name, is older than every record.
  const originalOffset = Number(first?.split('-')[1])
  return { ...job, redriveDistance: offset - (originalOffset <= offset ? originalOffset : -1) }
}

/** Hashes a record key for ordering by key. 0 is reserved for records without a key, which are not ordered. */
export function hashOf(key: Buffer | null): number {
  return key === null ? 0 : murmur2(key) || 1
}
