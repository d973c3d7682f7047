/**
 * Reading: a long poll over any number of partitions.
 *
 * It is answered at once when there are enough bytes, or as many as the limits let through, when a partition has an error, and when the
 * request does not want to wait. Else it parks until the commit that satisfies it, and reads again. Partitions are served in the order of
 * the request.
 *
 * Batches are never cut. The first one is returned even when it is larger than the limits, so that no record can block a consumer.
 */
import { readBatchSize, readLastOffset } from '../../../protocol/batch-header.ts'
import { totalBytes } from '../../../protocol/buffers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Broker } from '../../broker.ts'
import type { Partition } from '../../partitions/partition.ts'
import { givenUp, leadershipUnknown } from '../../partitions/partition-errors.ts'
import type { ParkedFetch } from '../../partitions/purgatory.ts'
import type { ResponseShare } from '../../limits/response-memory.ts'
import type { RequestContext } from '../../access/request-context.ts'

/**
 * How many bytes of batches a client gets that does not say how much it takes. gRPC clients refuse messages of more than 4 MiB unless they
 * are told otherwise.
 */
const PLAIN_ANSWER_BYTES = 3 * 1024 * 1024

/** How many partitions one request may name. A client with more sends several requests. */
export const FETCH_PARTITIONS_MAX = 10_000

export interface FetchPartition {
  readonly topic: string
  /** Undefined: the topic of that name, whichever it is. */
  readonly topicId: string | undefined
  readonly partition: number
  /** Undefined: not checked. */
  readonly leaderEpoch: number | undefined
  /** The leader epoch of the batch read last, which ended just before `offset`. Undefined: not checked. */
  readonly lastEpoch: number | undefined
  readonly offset: number
  /** 0: only the limit of the whole request counts. */
  readonly maxBytes: number
  /** The client got damaged records from `offset` before. They are read from the disk this time, and not from memory. */
  readonly isSuspect: boolean
}

/** A partition of which nothing is known but its name. */
export function fetchPartition(topic: string, partition: number, offset: number): FetchPartition {
  return { topic, topicId: undefined, partition, leaderEpoch: undefined, lastEpoch: undefined, offset, maxBytes: 0, isSuspect: false }
}

export interface FetchRequest {
  readonly maxWaitMs: number
  readonly minBytes: number
  /** 0: as much as any gRPC client takes. */
  readonly maxBytes: number
  readonly partitions: readonly FetchPartition[]
}

export interface FetchResult {
  readonly topic: string
  readonly partition: number
  readonly error: TidemarkError | undefined
  readonly highWatermark: number
  readonly logStartOffset: number
  readonly batches: readonly Buffer[]
}

export interface FetchAnswer {
  readonly results: FetchResult[]
  /** Bytes of batches. They belong to the `ResponseShare` of the caller until the caller releases them. */
  readonly bytes: number
}

/** A fetch under way. */
export interface PendingFetch {
  /** Forgets the fetch. `done` is not called any more. */
  cancel(): void
}

/**
 * Starts a fetch; calls `done` once, perhaps before it returns. Throws while the node does not serve. The bytes of the answer are taken
 * from `memory`; whoever sends the answer releases them.
 */
export function fetch(
  context: RequestContext,
  broker: Broker,
  memory: ResponseShare,
  request: FetchRequest,
  done: (answer: FetchAnswer) => void,
): PendingFetch {
  broker.checkServing()
  const operation = new FetchOperation(context, broker, memory, request, done)
  operation.start()
  return operation
}

class FetchOperation implements PendingFetch {
  readonly #context: RequestContext
  readonly #broker: Broker
  readonly #memory: ResponseShare
  readonly #request: FetchRequest
  readonly #done: (answer: FetchAnswer) => void
  readonly #deadlineMs: number
  readonly #maxBytes: number
  readonly #minBytes: number
  #parked: ParkedFetch | undefined
  /** What the quota of the caller lets through now; 0: nothing, not even a first batch. */
  #quotaBytes = Number.POSITIVE_INFINITY
  #isOver = false

  constructor(context: RequestContext, broker: Broker, memory: ResponseShare, request: FetchRequest, done: (answer: FetchAnswer) => void) {
    const { limits } = broker.config
    this.#context = context
    this.#broker = broker
    this.#memory = memory
    this.#request = request
    this.#done = done
    this.#maxBytes = Math.min(request.maxBytes || PLAIN_ANSWER_BYTES, limits.fetchBytesMax)
    this.#minBytes = Math.min(Math.max(1, request.minBytes), this.#maxBytes)
    this.#deadlineMs = broker.runtime.clock.monotonic() + Math.min(request.maxWaitMs, limits.fetchMaxWaitMs)
  }

  start(): void {
    if (this.#request.partitions.length > FETCH_PARTITIONS_MAX) {
      this.#answerRefused(
        new TidemarkError(
          'LIMIT_EXCEEDED',
          `${this.#request.partitions.length} partitions in one fetch, at most ${FETCH_PARTITIONS_MAX} are allowed`,
        ),
      )
      return
    }
    this.#readWhenRoom()
  }

  cancel(): void {
    this.#isOver = true
    if (this.#parked !== undefined) this.#broker.purgatory.remove(this.#parked)
    this.#parked = undefined
  }

  #readWhenRoom(): void {
    this.#memory.whenRoom(() => {
      if (!this.#isOver && !this.#waitForQuota()) this.#read(0, [], 0)
    })
  }

  /** Whether the fetch waits until its caller may read again. When its time is up before, it is answered without batches. */
  #waitForQuota(): boolean {
    const { quotas, runtime, purgatory, isStopping } = this.#broker
    this.#quotaBytes = quotas.readableBytes(this.#context)
    if (this.#quotaBytes > 0 || isStopping) return false
    const nowMs = runtime.clock.monotonic()
    if (nowMs >= this.#deadlineMs || purgatory.isFull) return false
    quotas.heldUp()
    this.#park([], Number.POSITIVE_INFINITY, Math.min(nowMs + quotas.waitMs('consumer_byte_rate', this.#context), this.#deadlineMs))
    return true
  }

  /**
   * Reads the partitions from `first` on. Stays synchronous as long as the tail cache has the records. A read from disk continues later.
   */
  #read(first: number, results: FetchResult[], bytesBefore: number): void {
    const { partitions } = this.#request
    const maxBytes = Math.min(this.#maxBytes, this.#memory.answerBytesMax, this.#quotaBytes)
    let bytes = bytesBefore
    for (let index = first; index < partitions.length; index++) {
      const entry = partitions[index] as FetchPartition
      const budgetBytes = Math.min(maxBytes - bytes, entry.maxBytes || maxBytes)
      const isFirst = bytes === 0 && this.#quotaBytes > 0
      const result = this.#readCached(entry, budgetBytes, isFirst)
      if (result === undefined) {
        void this.#readLate(entry, budgetBytes, isFirst).then((late) => this.#resume(index, late, results, bytes))
        return
      }
      results.push(result)
      bytes += totalBytes(result.batches)
    }
    this.#finish(results, bytes)
  }

  #resume(index: number, late: FetchResult, results: FetchResult[], bytesBefore: number): void {
    if (this.#isOver) return
    results.push(late)
    this.#read(index + 1, results, bytesBefore + totalBytes(late.batches))
  }

  /** Undefined: the answer needs the disk, or the controller. */
  #readCached(entry: FetchPartition, budgetBytes: number, isFirst: boolean): FetchResult | undefined {
    try {
      // Also when a fetch was parked: its caller may have lost the right meanwhile.
      this.#context.access.check('read', 'topic', entry.topic)
      const partition = this.#broker.partitions.find(entry.topic, entry.partition, entry.topicId)
      partition.checkLeadership(entry.leaderEpoch)
      partition.checkWatermarkKnown()
      if (isBeyondEnd(partition, entry)) return undefined
      partition.log.checkOffset(entry.offset)
      checkContinues(partition, entry)
      if (entry.offset >= partition.highWatermark || (budgetBytes <= 0 && !isFirst)) return resultOf(partition, [])
      const batches = entry.isSuspect ? undefined : partition.log.readCached(entry.offset, budgetBytes, partition.highWatermark)
      return batches === undefined ? undefined : resultOf(partition, withinBudget(batches, budgetBytes, isFirst))
    } catch (error) {
      return failedResult(entry, TidemarkError.from(error))
    }
  }

  #readLate(entry: FetchPartition, budgetBytes: number, isFirst: boolean): Promise<FetchResult> {
    const partition = this.#broker.partitions.find(entry.topic, entry.partition, entry.topicId)
    return isBeyondEnd(partition, entry) ? this.#makeSureOfEnd(entry) : this.#readFromDisk(entry, budgetBytes, isFirst)
  }

  /**
   * A leader that is cut off lacks what its successor has committed. Before it says that an offset is beyond the end, it makes sure that it
   * still leads.
   */
  async #makeSureOfEnd(entry: FetchPartition): Promise<FetchResult> {
    try {
      const isPresent = await this.#broker.catchUp.present()
      const partition = this.#broker.partitions.find(entry.topic, entry.partition, entry.topicId)
      partition.checkLeadership(entry.leaderEpoch)
      partition.checkWatermarkKnown()
      if (!isPresent) throw leadershipUnknown(partition.name, this.#broker.config.nodeId)
      partition.log.checkOffset(entry.offset)
      return resultOf(partition, [])
    } catch (error) {
      return failedResult(entry, TidemarkError.from(error))
    }
  }

  async #readFromDisk(entry: FetchPartition, budgetBytes: number, isFirst: boolean): Promise<FetchResult> {
    // The budget of the answer is taken before the disk works, so that many cold reads at once stay within bounds.
    this.#memory.take(budgetBytes)
    try {
      const partition = this.#broker.partitions.find(entry.topic, entry.partition, entry.topicId)
      const batches = await partition.log.read(entry.offset, budgetBytes, partition.highWatermark, entry.isSuspect)
      this.#broker.counters.coldReadCount++
      return resultOf(partition, withinBudget(batches, budgetBytes, isFirst))
    } catch (caught) {
      const error = TidemarkError.from(caught)
      const isGivenUp = error.code === 'CORRUPT_LOG' && this.#broker.damage()?.isGivenUp(entry) === true
      return failedResult(entry, isGivenUp ? givenUp(`${entry.topic}-${entry.partition}`) : error)
    } finally {
      this.#memory.release(budgetBytes)
    }
  }

  #finish(results: FetchResult[], bytes: number): void {
    const isDue =
      bytes >= this.#minBytes ||
      results.length === 0 ||
      results.some(({ error }) => error !== undefined) ||
      (bytes > 0 && results.some((result, index) => isCutShort(result, this.#request.partitions[index] as FetchPartition)))
    if (isDue || this.#broker.runtime.clock.monotonic() >= this.#deadlineMs || this.#broker.isStopping) {
      this.#answer(results, bytes)
      return
    }
    try {
      const places = this.#request.partitions.map((entry) => this.#broker.partitions.find(entry.topic, entry.partition, entry.topicId))
      // While one partition was read from disk, another may have committed records that were not there when it was read.
      if (places.some((partition, index) => partition.highWatermark !== results[index]?.highWatermark)) {
        this.#readWhenRoom()
        return
      }
      this.#park(places, this.#minBytes - bytes, this.#deadlineMs)
    } catch (error) {
      this.#answerRefused(TidemarkError.from(error))
    }
  }

  /** A function of its own: a callback made in `#finish` would keep the results alive as long as the fetch is parked. */
  #park(places: readonly Partition[], missingBytes: number, untilMs: number): void {
    this.#parked = this.#broker.purgatory.park(places, missingBytes, untilMs, () => {
      this.#parked = undefined
      this.#readWhenRoom()
    })
  }

  #answer(results: FetchResult[], bytes: number): void {
    this.#isOver = true
    this.#memory.take(bytes)
    this.#broker.counters.fetchedBytes += bytes
    this.#broker.quotas.count('consumer_byte_rate', this.#context, bytes)
    this.#done({ results, bytes })
  }

  #answerRefused(error: TidemarkError): void {
    const [first] = this.#request.partitions
    this.#answer(first === undefined ? [] : [failedResult(first, error)], 0)
  }
}

function isBeyondEnd({ log }: Partition, { offset }: FetchPartition): boolean {
  return offset > log.logEndOffset
}

/** The records before the offset must be those that the consumer has read. A log that lost its end and grew again has others there. */
function checkContinues({ log, name }: Partition, { offset, lastEpoch }: FetchPartition): void {
  if (lastEpoch === undefined || offset <= log.logStartOffset) return
  const { endOffset } = log.epochEnd(lastEpoch)
  if (endOffset >= offset && lastEpoch <= log.leaderEpochs.latest) return
  throw new TidemarkError(
    'LOG_TRUNCATED',
    `what was read of ${name} up to offset ${offset} in leader epoch ${lastEpoch} is not in it any more: they part at ${Math.min(endOffset, offset)}`,
  )
}

/** Only the first batch of an answer may pass the budget. */
function withinBudget(batches: Buffer[], budgetBytes: number, isFirst: boolean): Buffer[] {
  return !isFirst && totalBytes(batches) > budgetBytes ? [] : batches
}

/**
 * True when there is more to read than the answer has. Batches are never cut, so what the limits let through may stay below `minBytes` for
 * ever. Such a fetch must not be parked.
 */
function isCutShort({ batches, highWatermark }: FetchResult, { offset }: FetchPartition): boolean {
  const last = batches.at(-1)
  if (last === undefined) return offset < highWatermark
  let at = 0
  while (at + readBatchSize(last, at) < last.length) at += readBatchSize(last, at)
  return readLastOffset(last, at) + 1 < highWatermark
}

function resultOf(partition: Partition, batches: readonly Buffer[]): FetchResult {
  return {
    topic: partition.topic,
    partition: partition.partition,
    error: undefined,
    highWatermark: partition.highWatermark,
    logStartOffset: partition.log.logStartOffset,
    batches,
  }
}

function failedResult(entry: FetchPartition, error: TidemarkError): FetchResult {
  return { topic: entry.topic, partition: entry.partition, error, highWatermark: 0, logStartOffset: 0, batches: [] }
}
