/**
 * Reads partitions and gives out what came, batch by batch. Consumers with and without a group share it.
 *
 * Records of a partition come in order. Partitions take turns, a batch each. They may be added and removed at any time.
 */
import { readLastOffset, readLeaderEpoch } from '../../protocol/batch-header.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/ids.ts'
import type { RecordScanner } from '../../protocol/record-scanner.ts'
import { createDeferred, type Deferred } from '../../runtime/deferred.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { cancelled } from '../../protocol/retry.ts'
import type { TopicRef } from '../topic.ts'
import type { Message, PartitionPosition } from '../types.ts'
import { Fetcher } from './fetcher.ts'
import { decodeBatch, type Decoded, type MessageBatch, type PutAside, scannerOf } from './messages.ts'
import type { FetchedBatch, PartitionFetch } from './partition-fetch.ts'
import { askOffsets, EARLIEST, LATEST, toOffset } from './positions.ts'
import type { ConsumerSettings } from './settings.ts'

/** A decoded batch, and where it came from. */
export interface Taken<K, V> {
  readonly partition: PartitionFetch
  /** Of the partition, when the batch was taken. */
  readonly generation: number
  readonly batch: MessageBatch<K, V>
  readonly undecodable: Decoded<K, V>['undecodable']
  /** Where the partition continues after the batch. If records were compacted away, that is further than its last record. */
  readonly nextOffset: number
  readonly leaderEpoch: number
  readonly raw: FetchedBatch
}

export interface ReaderOptions<K, V> {
  readonly refOf: (topic: string) => TopicRef<K, V, never, never>
  readonly settings: ConsumerSettings
  readonly signal: AbortSignal | undefined
  /** Called for a partition that cannot be read. Without it, such a partition fails the reader. */
  readonly failed?: (partition: PartitionFetch, error: TidemarkError) => void
  /** Accepts errors after which a fetch is retried although their code is not retriable. */
  readonly isTransient?: (error: TidemarkError) => boolean
  /** The position of a partition was deleted. It is read from `offset` once this resolves. */
  readonly jumping?: (partition: PartitionFetch, offset: number) => Promise<void>
}

/** A call of `next` that waits for a batch. */
interface Asking {
  /** Monotonic. */
  readonly sinceMs: number
  /** Whether the application would take a batch of this partition now. */
  readonly isWanted: (partition: PartitionFetch) => boolean
}

export class Reader<K, V> {
  readonly #client: ClusterClient
  readonly #options: ReaderOptions<K, V>
  readonly #fetcher: Fetcher
  /** In the order in which they take turns. */
  #partitions: PartitionFetch[] = []
  #arrival: Deferred<void> | undefined
  #failure: TidemarkError | undefined
  #isClosed = false
  #isHeld = false
  readonly #aborted = (): void => this.fail(cancelled(this.#options.signal))
  /** Undefined while the application does not wait for a batch. */
  #asking: Asking | undefined
  /** The scanners of batches that were delivered in part, so that the next part continues where they are. */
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

  /** Drops what was read ahead of the partition. Batches that were taken from it are not current any more. */
  remove(partition: PartitionFetch): void {
    this.#partitions = this.#partitions.filter((one) => one !== partition)
    this.#fetcher.remove(partition)
  }

  /** Throws `UNKNOWN_PARTITION`. */
  find({ topic, partition }: TopicPartition): PartitionFetch {
    const found = this.#partitions.find((one) => one.topic === topic && one.partition === partition)
    if (found === undefined) throw new TidemarkError('UNKNOWN_PARTITION', `this consumer does not read ${topic}-${partition}`)
    return found
  }

  /**
   * The next batch of a partition that `isWanted`. Undefined once the reader is closed, or once nothing is left to take and `isDone`.
   * Throws what ended reading.
   */
  async next(isDone: () => boolean, isWanted: (partition: PartitionFetch) => boolean = () => true): Promise<Taken<K, V> | undefined> {
    this.#asking = { sinceMs: this.#client.runtime.clock.monotonic(), isWanted }
    try {
      for (;;) {
        if (this.#failure !== undefined) throw this.#failure
        if (this.#isClosed) return undefined
        const partition = this.#nextPartition(isWanted)
        if (partition !== undefined) {
          const taken = await this.#take(partition)
          if (taken !== undefined) return taken
          continue
        }
        if (isDone()) return undefined
        // While all handlers are at work no partition is wanted, and nothing more need be fetched.
        if (this.#partitions.some((one) => one.buffered.length === 0 && isWanted(one))) this.#fetcher.starve()
        this.#arrival ??= createDeferred<void>()
        await this.#arrival.promise
      }
    } finally {
      this.#asking = undefined
    }
  }

  /**
   * The messages of a batch one by one. Stops early when the batch is not current any more. If its partition is paused or the reader is
   * held, the rest comes later.
   */
  *messagesOf(taken: Taken<K, V>): ReturnType<typeof nextOffsetsOf<K, V>> {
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

  /** Whether the batch still counts. Closing, a seek and the loss of the partition take effect at once, not at the end of the batch. */
  isCurrent({ partition, generation }: Taken<K, V>): boolean {
    return !this.#isClosed && partition.generation === generation
  }

  /** A call of `next` that waits looks again. */
  wake(): void {
    const arrival = this.#arrival
    this.#arrival = undefined
    arrival?.resolve()
  }

  /** `next` throws this error from now on. */
  fail(error: TidemarkError): void {
    this.#failure ??= error
    this.wake()
  }

  /** Continues from `offset` and drops what was read ahead. Throws `UNKNOWN_PARTITION`, `USAGE`. */
  seek({ topic, partition, offset }: PartitionPosition): void {
    const found = this.find({ topic, partition })
    this.#fetcher.seek(found, toOffset(offset))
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

  /** While the reader is held it reads nothing and gives nothing out, whichever partitions are paused or resumed. */
  hold(isHeld: boolean): void {
    this.#isHeld = isHeld
    const nowMs = this.#client.runtime.clock.monotonic()
    for (const partition of this.#partitions) partition.progressMs = nowMs
    this.#fetcher.hold(isHeld)
    this.wake()
  }

  positions(): PartitionPosition[] {
    return this.#partitions.map(({ topic, partition, nextOffset }) => ({ topic, partition, offset: BigInt(nextOffset) }))
  }

  /** The first partition that has more to read but brings nothing, although the application waits for it, as an error. */
  stalled(): TidemarkError | undefined {
    if (this.#asking === undefined) return undefined
    const { sinceMs, isWanted } = this.#asking
    const { stallTimeoutMs } = this.#options.settings
    const nowMs = this.#client.runtime.clock.monotonic()
    for (const partition of this.#partitions) {
      const { topic, position, highWatermark, endOffset, isPaused, failureCount, lastError } = partition
      const isBehind = position < Math.min(highWatermark, endOffset) || failureCount > 0
      if (!isBehind || isPaused || this.#isHeld || !isWanted(partition)) partition.progressMs = nowMs
      if (nowMs - Math.max(partition.progressMs, sinceMs) <= stallTimeoutMs) continue
      const where = `${topic}-${partition.partition} stands at offset ${position} of ${highWatermark}`
      const reason = failureCount > 0 && lastError !== undefined ? `; last: ${lastError.message} (${lastError.code})` : ''
      return new TidemarkError('STALLED', `${where} and nothing came for ${stallTimeoutMs} ms${reason}`, { cause: lastError })
    }
    return undefined
  }

  /** Fetches from the leaders that the metadata names now. A node that led before may be silent, and say nothing of its successor. */
  followLeaders(): void {
    this.#fetcher.followLeaders()
  }

  close(): void {
    this.#isClosed = true
    this.#options.signal?.removeEventListener('abort', this.#aborted)
    this.#fetcher.close()
    this.wake()
  }

  /** The partition whose turn it is, among those that are wanted and have a batch. It goes to the end of the line. */
  #nextPartition(isWanted: (partition: PartitionFetch) => boolean): PartitionFetch | undefined {
    if (this.#isHeld) return undefined
    const at = this.#partitions.findIndex((partition) => partition.buffered.length > 0 && !partition.isPaused && isWanted(partition))
    if (at < 0) return undefined
    const [partition] = this.#partitions.splice(at, 1)
    if (partition !== undefined) this.#partitions.push(partition)
    return partition
  }

  #select(partitions: readonly TopicPartition[] | undefined): readonly PartitionFetch[] {
    return partitions === undefined ? this.#partitions : partitions.map((one) => this.find(one))
  }

  /** Undefined when the batch is not current any more, or came damaged and is fetched once more. */
  async #take(partition: PartitionFetch): Promise<Taken<K, V> | undefined> {
    const { topic, generation } = partition
    const raw = partition.buffered.shift()
    if (raw === undefined) throw new TidemarkError('INTERNAL', 'a partition with data has none')
    this.#fetcher.took(raw, partition)
    const decoded = await this.#decode(partition, raw).catch((error: unknown) => {
      if (generation === partition.generation) this.#fetcher.askAgain(partition, raw.from, error)
    })
    if (decoded === undefined || generation !== partition.generation) return undefined
    const { messages, undecodable, restOffset } = decoded
    if (restOffset !== undefined) {
      this.#fetcher.putBack(raw, partition, restOffset)
      // The partition keeps its turn, so that few batches are partly decompressed at a time.
      this.#partitions.sort((a, b) => Number(b === partition) - Number(a === partition))
    }
    const lastOffset = restOffset === undefined ? readLastOffset(raw.buffer) : restOffset - 1
    partition.took(lastOffset)
    partition.progressMs = this.#client.runtime.clock.monotonic()
    const batch = { topic, partition: partition.partition, messages, highWatermark: BigInt(partition.highWatermark) }
    const nextOffset = Math.min(lastOffset + 1, partition.endOffset)
    return { partition, generation, batch, undecodable, nextOffset, leaderEpoch: readLeaderEpoch(raw.buffer), raw }
  }

  /** Decodes the next part of a batch. */
  async #decode(partition: PartitionFetch, raw: FetchedBatch): Promise<Decoded<K, V>> {
    const { checkCrc, onDecodeError } = this.#options.settings
    const ref = this.#options.refOf(partition.topic)
    let scanner = this.#scanners.get(raw.buffer)
    this.#scanners.delete(raw.buffer)
    try {
      if (scanner?.isBefore(raw.from) !== true) scanner = scannerOf(raw.buffer, checkCrc)
      const decoded = await decodeBatch(ref, partition.partition, scanner, { from: raw.from, end: partition.endOffset, onDecodeError })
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
      const [offset = 0] = await askOffsets(this.#client, [partition], policy === 'earliest' ? EARLIEST : LATEST, this.#options.signal)
      // The log ends before records that were read: it has lost some. To continue there would be to go back.
      if (isCurrent() && offset < partition.deliveredOffset) throw error
      if (isCurrent()) await this.#options.jumping?.(partition, offset)
      if (isCurrent()) this.#fetcher.readFrom(partition, offset)
    } catch (caught) {
      const failure = TidemarkError.from(caught)
      if (isCurrent() && !failure.retriable) this.fail(failure)
      // The next fetch is out of range as well, and leads here again. If that never ends, `stalled` reports it.
      partition.failureCount++
    }
    partition.isWaiting = false
    this.#fetcher.schedule()
    this.wake()
  }
}

/** An error of a whole batch or of one oversized record, with its position and how to skip it. */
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
  const detail = `${topic}-${partition} cannot be read from ${range}: ${error.message}; start at offset ${next} to continue behind it`
  const record = { topic, partition, offset: BigInt(from), nextOffset: BigInt(next) }
  return new TidemarkError(error.code, detail, { cause: error, record })
}

/** The messages of a batch, each with the offset at which its partition continues. Behind the last message that is the end of the batch. */
export function* nextOffsetsOf<K, V>({
  batch,
  nextOffset,
}: Taken<K, V>): Generator<{ readonly message: Message<K, V>; readonly nextOffset: number }> {
  const { messages } = batch
  for (const [index, message] of messages.entries())
    yield { message, nextOffset: index === messages.length - 1 ? nextOffset : Number(message.offset) + 1 }
}

/**
 * A part of a batch that an application gets whole, or a record that cannot be decoded; and the offset at which the partition continues.
 */
export type Portion<K, V> = { readonly nextOffset: number } & (
  | { readonly batch: MessageBatch<K, V>; readonly putAside?: undefined }
  | { readonly batch?: undefined; readonly putAside: PutAside }
)

/** Splits a batch at the records that cannot be decoded. */
export function portionsOf<K, V>(taken: Taken<K, V>): Iterable<Portion<K, V>> {
  const { batch, undecodable, nextOffset } = taken
  return undecodable.size === 0 ? [{ batch, nextOffset }] : divided(taken)
}

function* divided<K, V>(taken: Taken<K, V>): Generator<Portion<K, V>> {
  const { batch, undecodable } = taken
  let messages: Message<K, V>[] = []
  for (const { message, nextOffset } of nextOffsetsOf(taken)) {
    const putAside = undecodable.get(message)
    if (putAside === undefined) {
      messages.push(message)
      continue
    }
    if (messages.length > 0) yield { batch: { ...batch, messages }, nextOffset: Number(message.offset) }
    messages = []
    yield { putAside, nextOffset }
  }
  if (messages.length > 0) yield { batch: { ...batch, messages }, nextOffset: taken.nextOffset }
}
