/**
 * Delivers decoded batches from a set of partitions. Used by consumers with and without a group.
 *
 * Records are ordered within a partition. Partitions are served round-robin, one batch at a time, and can be added or removed at any time.
 */
import { readLastOffset, readLeaderEpoch, readRecordCount } from '../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/naming/ids.ts'
import { offsetAsBigInt } from '../../protocol/records/offset-bigint.ts'
import type { RecordScanner } from '../../protocol/records/record-scanner.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { BACKOFF_MAX_MS, cancelled, untilAborted } from '../../protocol/retry.ts'
import { summaryOf } from '../reason.ts'
import { isSchemaMissing, usesContext } from '../serialization.ts'
import type { TopicRef } from '../topic.ts'
import type { Message, PartitionPosition, PositionLike } from '../types.ts'
import { Fetcher } from './fetcher.ts'
import { decodeBatch, type Decoded, joinDecoded, type MessageBatch, type UndecodableHandler, scannerOf } from './messages.ts'
import type { FetchedBatch, PartitionFetch } from './partition-fetch.ts'
import { listOffsets, EARLIEST, LATEST, toReadOffset } from './positions.ts'
import type { ConsumerSettings } from './settings.ts'
import { emptyWithJson, withJson } from '../json-form.ts'

/** Stored batches are joined up to this many records, and to about this size. */
const JOINED_RECORDS_MAX = 500
const JOINED_BYTES = 256 * 1024

/** A decoded batch, with the partition and the raw batch that it came from. */
export interface TakenBatch<K, V> {
  readonly partition: PartitionFetch
  /** The value of `partition.generation` when the batch was taken. A seek increments the generation, which invalidates the batch. */
  readonly generation: number
  readonly batch: MessageBatch<K, V>
  readonly undecodable: Decoded<K, V>['undecodable']
  /** The offset at which the partition continues. Compaction or a filter can leave a gap between the last message and this offset. */
  readonly nextOffset: number
  readonly leaderEpoch: number
  /** The first stored batch, if several were joined. */
  readonly raw: FetchedBatch
}

export interface ReaderOptions<K, V> {
  readonly refOf: (topic: string) => TopicRef<K, V, never, never>
  readonly settings: ConsumerSettings
  readonly signal: AbortSignal | undefined
  /** Called when a partition has a non-retriable error. If this callback is omitted, the error fails the whole reader. */
  readonly failed?: (partition: PartitionFetch, error: TidemarkError) => void
  /** Returns true for errors after which a fetch should be retried even though their code is not retriable. */
  readonly isTransient?: (error: TidemarkError) => boolean
  /** Called before an out-of-range position is reset to `offset`. Fetching continues when the promise resolves. */
  readonly beforeReset?: (partition: PartitionFetch, offset: number) => Promise<void>
}

export interface ReadOptions {
  /** Whether the application can accept a batch from this partition now. Default: always. */
  readonly canAccept?: (partition: PartitionFetch) => boolean
  /** Joins small stored batches that are already fetched. The result must be delivered as a whole, not through `messagesOf`. */
  readonly joins?: boolean
}

interface DecodedBatch<K, V> extends Decoded<K, V> {
  readonly raw: FetchedBatch
}

/** A pending call to `next`. */
interface PendingRead {
  /** Monotonic time at which the call started. */
  readonly sinceMs: number
  readonly canAccept: (partition: PartitionFetch) => boolean
}

export class Reader<K, V> {
  readonly #client: ClusterClient
  readonly #options: ReaderOptions<K, V>
  readonly #fetcher: Fetcher
  /** The partitions being read, in round-robin order. */
  #partitions: PartitionFetch[] = []
  #arrival: PromiseWithResolvers<void> | undefined
  #failure: TidemarkError | undefined
  #isClosed = false
  #isHeld = false
  /** Ends the wait for a schema when the reader closes or fails. */
  readonly #ended = new AbortController()
  readonly #aborted = (): void => this.fail(cancelled(this.#options.signal))
  /** Set while the application is waiting for a batch. */
  #pendingRead: PendingRead | undefined
  /** The scanners of partially delivered batches, kept so that decoding can resume at the next part. */
  readonly #scanners = new WeakMap<Buffer, RecordScanner>()

  constructor(client: ClusterClient, options: ReaderOptions<K, V>) {
    this.#client = client
    this.#options = options
    this.#fetcher = new Fetcher(client, options.settings, {
      arrived: () => this.wake(),
      isRetriable: (error) => error.retriable || options.isTransient?.(error) === true,
      outOfRange: (partition, error) => void this.#outOfRange(partition, error),
      failed: (partition, error) => {
        if (options.failed !== undefined) options.failed(partition, error)
        else this.fail(new TidemarkError(error.code, `${partition.topic}-${partition.partition}: ${error.message}`, { cause: error }))
      },
    })
    options.signal?.addEventListener('abort', this.#aborted, { once: true })
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  get failure(): TidemarkError | undefined {
    return this.#failure
  }

  get isHeld(): boolean {
    return this.#isHeld
  }

  get partitions(): readonly PartitionFetch[] {
    return this.#partitions
  }

  add(partition: PartitionFetch): void {
    this.#partitions.push(partition)
    this.#fetcher.add(partition)
  }

  /** Stops reading the partition. Discards its prefetched batches and invalidates the batches already taken from it. */
  remove(partition: PartitionFetch): void {
    this.#partitions = this.#partitions.filter((candidate) => candidate !== partition)
    this.#fetcher.remove(partition)
  }

  /** Returns the read state of a partition. Throws `UNKNOWN_PARTITION` if this reader does not read it. */
  find({ topic, partition }: TopicPartition): PartitionFetch {
    const found = this.#partitions.find((candidate) => candidate.topic === topic && candidate.partition === partition)
    if (found === undefined) throw new TidemarkError('UNKNOWN_PARTITION', `this consumer does not read ${topic}-${partition}`)
    return found
  }

  /**
   * Returns the next batch from a partition for which `canAccept` is true. Returns undefined once the reader is closed, or if no batch is
   * available and `isDone` returns true. Throws if the reader has failed.
   */
  async next(isDone: () => boolean, { canAccept = () => true, joins = false }: ReadOptions = {}): Promise<TakenBatch<K, V> | undefined> {
    this.#pendingRead = { sinceMs: this.#client.runtime.clock.monotonic(), canAccept }
    try {
      for (;;) {
        if (this.#failure !== undefined) throw this.#failure
        if (this.#isClosed) return undefined
        const partition = this.#nextPartition(canAccept)
        if (partition !== undefined) {
          const taken = await this.#take(partition, joins)
          if (taken !== undefined) return taken
          continue
        }
        if (isDone()) return undefined
        // Let the fetcher exceed its memory budget only if the application could accept a partition that has no buffered data. While all
        // handlers are busy, it accepts none.
        if (this.#partitions.some((candidate) => candidate.buffered.length === 0 && canAccept(candidate))) this.#fetcher.starve()
        this.#arrival ??= Promise.withResolvers<void>()
        await this.#arrival.promise
      }
    } finally {
      this.#pendingRead = undefined
    }
  }

  /**
   * Yields the messages of a batch, and stops if the batch is invalidated, for example by a seek. If delivery is suspended by `pause` or
   * `hold`, returns the remaining messages to the prefetch buffer.
   */
  *messagesOf(taken: TakenBatch<K, V>): ReturnType<typeof nextOffsetsOf<K, V>> {
    const { partition, raw } = taken
    for (const next of nextOffsetsOf(taken)) {
      if (!this.isCurrent(taken)) return
      if (partition.isPaused || this.#isHeld) {
        this.#fetcher.putBack(raw, partition, Number(next.message.offset))
        return
      }
      partition.withinBatch = next.nextOffset === taken.nextOffset ? undefined : next.nextOffset
      yield next
    }
  }

  /** Whether the batch is still valid. A close, abort, seek or lost partition invalidates it, even in the middle of the batch. */
  isCurrent({ partition, generation }: Pick<TakenBatch<K, V>, 'partition' | 'generation'>): boolean {
    return !this.#isClosed && this.#failure?.code !== 'CANCELLED' && partition.generation === generation
  }

  /** Wakes a pending call to `next`. */
  wake(): void {
    const arrival = this.#arrival
    this.#arrival = undefined
    arrival?.resolve()
  }

  /** Fails the reader: `next` throws from now on. If this is called several times, the first error is kept. */
  fail(error: TidemarkError): void {
    this.#failure ??= error
    this.#ended.abort(error)
    this.wake()
  }

  /**
   * Moves the read position and discards prefetched batches. Throws `UNKNOWN_PARTITION` if the partition is not being read, or `USAGE` for
   * an invalid offset.
   */
  seek({ topic, partition, offset }: PositionLike): void {
    const found = this.find({ topic, partition })
    this.#fetcher.seek(found, toReadOffset(offset))
    found.deliveredOffset = 0
    this.wake()
  }

  /** Pauses these partitions, by default all. Throws `UNKNOWN_PARTITION`. */
  pause(partitions?: readonly TopicPartition[]): void {
    for (const partition of this.#select(partitions)) partition.isPaused = true
  }

  resume(partitions?: readonly TopicPartition[]): void {
    for (const partition of this.#select(partitions)) {
      partition.isPaused = false
      partition.progressMs = this.#client.runtime.clock.monotonic()
    }
    this.#fetcher.schedule()
    this.wake()
  }

  /** Suspends or resumes all fetching and delivery, independently of `pause` and `resume`. */
  hold(isHeld: boolean): void {
    this.#isHeld = isHeld
    const nowMs = this.#client.runtime.clock.monotonic()
    for (const partition of this.#partitions) partition.progressMs = nowMs
    this.#fetcher.hold(isHeld)
    this.wake()
  }

  positions(): PartitionPosition[] {
    return this.#partitions.map(({ topic, partition, nextOffset }) => withJson({ topic, partition, offset: BigInt(nextOffset) }))
  }

  /**
   * Returns a `STALLED` error for the first lagging partition that has delivered nothing for the stall timeout while the application was
   * waiting.
   */
  stalled(): TidemarkError | undefined {
    if (this.#pendingRead === undefined) return undefined
    const { sinceMs, canAccept } = this.#pendingRead
    const { stallTimeoutMs } = this.#options.settings
    const nowMs = this.#client.runtime.clock.monotonic()
    for (const partition of this.#partitions) {
      const { topic, position, highWatermark, endOffset, isPaused, failureCount } = partition
      const isBehind = position < Math.min(highWatermark, endOffset) || failureCount > 0
      if (!isBehind || isPaused || this.#isHeld || !canAccept(partition)) partition.progressMs = nowMs
      if (nowMs - Math.max(partition.progressMs, sinceMs) <= stallTimeoutMs) continue
      const where = `${topic}-${partition.partition} is stalled at offset ${position} of ${highWatermark}`
      const lastError = partition.schemaRetry?.error ?? (failureCount > 0 ? partition.lastError : undefined)
      const reason = lastError !== undefined ? `; last error: ${lastError.message} (${lastError.code})` : ''
      return new TidemarkError('STALLED', `${where}: no records for ${stallTimeoutMs} ms${reason}`, { cause: lastError })
    }
    return undefined
  }

  /** Redirects fetches to the leaders in the current metadata. A former leader may hang instead of returning an error. */
  followLeaders(): void {
    this.#fetcher.followLeaders()
  }

  close(): void {
    this.#isClosed = true
    this.#ended.abort()
    this.#options.signal?.removeEventListener('abort', this.#aborted)
    this.#fetcher.close()
    this.wake()
  }

  /** Picks the next eligible partition that has a batch, and moves it to the end of the round-robin order. */
  #nextPartition(canAccept: (partition: PartitionFetch) => boolean): PartitionFetch | undefined {
    if (this.#isHeld) return undefined
    const at = this.#partitions.findIndex(
      (partition) => partition.buffered.length > 0 && !partition.isPaused && partition.schemaRetry?.isDue !== false && canAccept(partition),
    )
    if (at < 0) return undefined
    if (at === this.#partitions.length - 1) return this.#partitions[at]
    const [partition] = this.#partitions.splice(at, 1)
    if (partition !== undefined) this.#partitions.push(partition)
    return partition
  }

  #select(partitions: readonly TopicPartition[] | undefined): readonly PartitionFetch[] {
    return partitions === undefined ? this.#partitions : partitions.map((candidate) => this.find(candidate))
  }

  /**
   * Removes the partition's next batch from the buffer and decodes it. Returns undefined if the batch was invalidated or its partition was
   * paused in the meantime, or if the batch is corrupt and is being refetched, or if a schema is missing.
   */
  async #take(partition: PartitionFetch, joins: boolean): Promise<TakenBatch<K, V> | undefined> {
    const { topic, generation } = partition
    const raw = partition.buffered.shift()
    if (raw === undefined) throw new TidemarkError('INTERNAL', 'the selected partition has no buffered batch')
    this.#fetcher.release(raw, partition)
    const decoded = await this.#decode(partition, raw).catch((error: TidemarkError) => {
      if (generation !== partition.generation) return
      if (isSchemaMissing(error)) this.#retryLater(partition, raw, error)
      else if (error.code !== 'CANCELLED' || !this.#ended.signal.aborted) this.#fetcher.refetchCorrupt(partition, raw.from, error)
    })
    const mayJoin = joins && decoded !== undefined && decoded.restOffset === undefined && partition.buffered.length > 0
    const ahead = mayJoin ? await this.#decodeAhead(partition, raw, decoded) : []
    if (this.#client.slice.isSpent()) await this.#client.slice.next()
    if (decoded === undefined || !this.isCurrent({ partition, generation })) return undefined
    if (partition.isPaused || this.#isHeld) {
      this.#fetcher.putBack(raw, partition, raw.from)
      return undefined
    }
    // A reset of the position may have discarded some of them.
    const joined = ahead.filter((next, at) => partition.buffered[at] === next.raw)
    for (const next of partition.buffered.splice(0, joined.length)) this.#fetcher.release(next, partition)
    const { messages, undecodable, restOffset } = joined.length === 0 ? decoded : joinDecoded([decoded, ...joined])
    const { buffer: last } = joined.at(-1)?.raw ?? raw
    if (restOffset !== undefined) {
      this.#fetcher.putBack(raw, partition, restOffset)
      // Keep this partition first, to limit the number of partially decompressed batches.
      this.#partitions.sort((a, b) => Number(b === partition) - Number(a === partition))
    }
    const lastOffset = restOffset === undefined ? readLastOffset(last) : restOffset - 1
    partition.advancePast(lastOffset)
    partition.progressMs = this.#client.runtime.clock.monotonic()
    const batch = emptyWithJson<MessageBatch<K, V>>()
    batch.topic = topic
    batch.partition = partition.partition
    batch.messages = messages
    batch.highWatermark = offsetAsBigInt(partition.highWatermark)
    const nextOffset = Math.min(lastOffset + 1, partition.endOffset)
    return { partition, generation, batch, undecodable, nextOffset, leaderEpoch: readLeaderEpoch(last), raw }
  }

  /**
   * Decodes the buffered batches that can be joined to `first`, and leaves them in the buffer. Stops before one that cannot be decoded
   * completely. Its error is handled when it is taken, after the earlier messages have been delivered.
   */
  async #decodeAhead(partition: PartitionFetch, first: FetchedBatch, decodedFirst: Decoded<K, V>): Promise<DecodedBatch<K, V>[]> {
    const ahead: DecodedBatch<K, V>[] = []
    let [recordCount, bytes, previous] = [readRecordCount(first.buffer), 0, decodedFirst]
    for (const raw of partition.buffered) {
      recordCount += readRecordCount(raw.buffer)
      if (recordCount > JOINED_RECORDS_MAX) break
      for (const message of previous.messages) bytes += (message.rawKey?.length ?? 0) + (message.raw?.length ?? 0)
      if (bytes + raw.buffer.length > JOINED_BYTES) break
      const decoded = await this.#decode(partition, raw).catch(() => undefined)
      if (decoded === undefined || decoded.restOffset !== undefined) break
      ahead.push({ raw, ...decoded })
      previous = decoded
    }
    return ahead
  }

  /** Returns a batch whose schema is missing to the buffer. The other partitions continue during the backoff. */
  #retryLater(partition: PartitionFetch, raw: FetchedBatch, error: TidemarkError): void {
    const { warnings, runtime } = this.#client
    const retry = { error, isDue: false }
    partition.schemaRetry = retry
    this.#fetcher.putBack(raw, partition, raw.from)
    warnings.warn('TIDEMARK_RETRYING', `topic ${partition.topic}`, `cannot decode a record yet, and keeps trying: ${summaryOf(error)}`)
    runtime.timers.after(BACKOFF_MAX_MS, () => {
      retry.isDue = true
      this.wake()
    })
  }

  /** Decodes the next part of a batch. */
  async #decode(partition: PartitionFetch, raw: FetchedBatch): Promise<Decoded<K, V>> {
    const { checkCrc, onDecodeError, filter, group } = this.#options.settings
    const ref = this.#options.refOf(partition.topic)
    let scanner = this.#scanners.get(raw.buffer)
    if (scanner !== undefined) this.#scanners.delete(raw.buffer)
    try {
      if (scanner?.isBefore(raw.from) !== true) scanner = scannerOf(raw.buffer, checkCrc)
      const options = { from: raw.from, end: partition.endOffset, onDecodeError, filter, group, slice: this.#client.slice }
      const decoding = decodeBatch(this.#client, ref, partition.partition, scanner, options)
      const decoded = await (usesContext(ref.key) || usesContext(ref.value) ? untilAborted(decoding, this.#ended.signal) : decoding)
      if (decoded.restOffset !== undefined) this.#scanners.set(raw.buffer, scanner)
      return decoded
    } catch (error) {
      throw unreadable(partition, raw, error, scanner?.oversizedOffset)
    }
  }

  async #outOfRange(partition: PartitionFetch, error: TidemarkError): Promise<void> {
    const policy = this.#options.settings.onOutOfRange
    if (policy === 'error') {
      this.fail(error)
      return
    }
    const { generation } = partition
    const isCurrent = (): boolean => generation === partition.generation
    partition.isWaiting = true
    try {
      const lookup = { topic: partition.topic, partition: partition.partition, uncommitted: this.#options.settings.isUncommitted }
      const [offset = 0] = await listOffsets(this.#client, [lookup], policy === 'earliest' ? EARLIEST : LATEST, this.#options.signal)
      // The log was truncated below offsets that were already delivered. Fail instead of resetting, because the position would move
      // backwards.
      if (isCurrent() && offset < partition.deliveredOffset) throw error
      if (isCurrent()) await this.#options.beforeReset?.(partition, offset)
      if (isCurrent()) this.#fetcher.readFrom(partition, offset)
    } catch (caught) {
      const failure = TidemarkError.from(caught)
      if (isCurrent() && !failure.retriable) this.fail(failure)
      // After a retriable failure, the next fetch is out of range again and retries the reset. Count the failure, so that `stalled` reports
      // a reset that never succeeds.
      partition.failureCount++
    }
    partition.isWaiting = false
    this.#fetcher.schedule()
    this.wake()
  }
}

/**
 * Builds the error for an unreadable batch or an oversized record. It includes the partition, the offset, and the next offset from which
 * reading can continue.
 */
function unreadable(
  { topic, partition }: PartitionFetch,
  { buffer, from }: FetchedBatch,
  caught: unknown,
  oversizedOffset?: number,
): TidemarkError {
  const error = TidemarkError.from(caught)
  if (error.offset !== undefined) return error
  if (oversizedOffset !== undefined) {
    const offset = BigInt(oversizedOffset)
    const record = { topic, partition, offset, nextOffset: offset + 1n }
    return new TidemarkError(error.code, `${topic}-${partition}: ${error.message}`, { cause: error, record })
  }
  const next = readLastOffset(buffer) + 1
  const range = `offset ${from} to ${next - 1}`
  const detail = `${topic}-${partition} cannot be read from ${range}: ${error.message}; start at offset ${next} to skip this batch`
  const record = { topic, partition, offset: BigInt(from), nextOffset: BigInt(next) }
  return new TidemarkError(error.code, detail, { cause: error, record })
}

/** Pairs each message with the offset to commit after it. For the last message, that is the end of the batch. */
export function* nextOffsetsOf<K, V>({
  batch,
  nextOffset,
}: TakenBatch<K, V>): Generator<{ readonly message: Message<K, V>; readonly nextOffset: number }> {
  const { messages } = batch
  const last = messages.at(-1)
  for (const message of messages) yield { message, nextOffset: message === last ? nextOffset : Number(message.offset) + 1 }
}

/** A run of decoded messages or a single undecodable record, with the offset at which the partition continues. */
export type Portion<K, V> = { readonly nextOffset: number } & (
  | { readonly batch: MessageBatch<K, V>; readonly handleUndecodable?: undefined }
  | { readonly batch?: undefined; readonly handleUndecodable: UndecodableHandler }
)

/** Splits a batch at the records that cannot be decoded. */
export function portionsOf<K, V>(taken: TakenBatch<K, V>): Iterable<Portion<K, V>> {
  const { batch, undecodable, nextOffset } = taken
  return undecodable.size === 0 ? [{ batch, nextOffset }] : splitAtUndecodable(taken)
}

function* splitAtUndecodable<K, V>(taken: TakenBatch<K, V>): Generator<Portion<K, V>> {
  const { batch, undecodable } = taken
  let messages: Message<K, V>[] = []
  for (const { message, nextOffset } of nextOffsetsOf(taken)) {
    const handleUndecodable = undecodable.get(message)
    if (handleUndecodable === undefined) {
      messages.push(message)
      continue
    }
    if (messages.length > 0) yield { batch: withJson({ ...batch, messages }), nextOffset: Number(message.offset) }
    messages = []
    yield { handleUndecodable, nextOffset }
  }
  if (messages.length > 0) yield { batch: withJson({ ...batch, messages }), nextOffset: taken.nextOffset }
}
