/**
 * Reads all partitions of a compacted topic once, from the start, and then follows them.
 *
 * The reader becomes *obsolete* when continuing could give other contents than a new load: the topic was recreated or has grown, a log was
 * truncated at either end, or compaction may have removed a tombstone that the reader has not seen. It uses the `Fetcher` directly, because
 * it needs the batch headers to track positions and to detect compaction.
 */
import { readLastOffset } from '../../protocol/records/batch-header.ts'
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { RecordScanner } from '../../protocol/records/record-scanner.ts'
import { cancelled, untilAborted } from '../../protocol/retry.ts'
import { linkAbort, type LinkedAbort } from '../../runtime/abort.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { Fetcher } from '../consumer/fetcher.ts'
import { PartitionFetch } from '../consumer/partition-fetch.ts'
import { readingSettings } from '../consumer/settings.ts'
import type { GapCheck } from './gaps.ts'
import { completeAsOf, type Probe, probeTopic } from './probe.ts'

/** The interval between probes, which fetch the topic's metadata and offsets. */
export const PROBE_INTERVAL_MS = 5000
/** The delay of the next probe after a fetch error. */
const PROBE_AFTER_ERROR_MS = 250
/** How long a probe confirms that the reader is current. */
export const CONFIRMATION_MS = 3 * PROBE_INTERVAL_MS
/** The reader fails with `STALLED` if it receives no batch for this long although the leaders have some. */
const STALL_TIMEOUT_MS = 120_000

/** Fetch errors which mean that the positions do not apply to the current log. */
const POSITION_ERRORS: ReadonlySet<ErrorCode> = new Set(['OFFSET_OUT_OF_RANGE', 'LOG_TRUNCATED', 'UNKNOWN_TOPIC_ID', 'UNKNOWN_PARTITION'])

export interface LogReaderOptions {
  readonly signal: AbortSignal
  readonly gaps: GapCheck
  apply(partition: number, record: RecordView): Promise<void> | undefined
  /** Called after the position of a partition has advanced. */
  advanced(partition: number): void
  /** Called when the topic's offsets could not be fetched within the request timeout. Reading continues. */
  retrying(error: TidemarkError): void
  /** Called if a tombstone of this partition may have expired before it was read. Reading ends, with the returned error if any. */
  missedTombstone(partition: number): TidemarkError | undefined
}

export class LogReader {
  readonly #client: ClusterClient
  readonly #options: LogReaderOptions
  readonly #initial: Probe
  readonly #fetcher: Fetcher
  readonly #partitions: readonly PartitionFetch[]
  readonly #stop: LinkedAbort
  #hasFetched = false
  #isLoaded = false
  #isObsolete = false
  #failure: TidemarkError | undefined
  #arrival: PromiseWithResolvers<void> | undefined
  /** The oldest probe whose end offsets have not been reached. */
  #pendingProbe: Probe | undefined
  #latestProbe: Probe
  /** The timer of the next probe. Undefined while a probe is running. */
  #nextProbe: { readonly timer: Timer; readonly delayMs: number } | undefined
  /** The monotonic time at which the last reached probe was requested. */
  #confirmedMs = Number.NEGATIVE_INFINITY
  /** Every record that was acknowledged before this monotonic time has been read. An open transaction keeps it below `#confirmedMs`. */
  #completeMs = Number.NEGATIVE_INFINITY
  #fetchErrorMs = Number.NEGATIVE_INFINITY
  #progressMs: number

  constructor(client: ClusterClient, initial: Probe, options: LogReaderOptions) {
    const { clock } = client.runtime
    this.#client = client
    this.#options = options
    this.#initial = this.#pendingProbe = this.#latestProbe = initial
    this.#progressMs = clock.monotonic()
    this.#stop = linkAbort(options.signal)
    this.#stop.signal.addEventListener('abort', () => this.#wake())
    // The first fetch does not wait for records, so that its response reveals a missing permission even if the topic is empty.
    const defaults = readingSettings({}, STALL_TIMEOUT_MS)
    // Without `onOutOfRange`, the fetcher leaves missed tombstones to `GapCheck`.
    const settings = { ...defaults, maxWaitMs: 0, onOutOfRange: undefined }
    this.#fetcher = new Fetcher(client, settings, {
      arrived: () => {
        settings.maxWaitMs = defaults.maxWaitMs
        this.#hasFetched = true
        this.#wake()
      },
      outOfRange: (partition, error) => this.#onPartitionFailed(partition, error),
      failed: (partition, error) => this.#onPartitionFailed(partition, error),
      isRetriable: (error) => {
        this.#onFetchError()
        return error.retriable
      },
    })
    this.#partitions = initial.starts.map((start, number) => {
      const partition = new PartitionFetch(initial.info.name, number, start, this.#progressMs)
      partition.topicId = initial.info.topicId
      this.#fetcher.add(partition)
      return partition
    })
    this.#scheduleProbe(PROBE_INTERVAL_MS)
  }

  /** The metadata of the topic when reading started. */
  get info(): TopicInfo {
    return this.#initial.info
  }

  /** The end of each partition when reading started. */
  get initialEnds(): Probe['ends'] {
    return this.#initial.ends
  }

  /** Whether the reader has read all records except recent ones, and no fetch has failed since the probe that confirmed it. */
  get isCurrent(): boolean {
    return this.#isConfirmed && this.#isRecent(this.#completeMs) && !this.#isEnding
  }

  /** Whether the record at `offset` has been applied, or was skipped because it is no longer in the log. */
  hasPassed(partition: number, offset: number): boolean {
    return !this.#isEnding && offset < (this.#partitions[partition]?.position ?? 0)
  }

  /** Makes the reader obsolete if `info` shows that the topic was recreated or has grown. */
  checkMetadata({ topicId, partitions }: TopicInfo): void {
    if (!topicId.equals(this.info.topicId) || partitions.length > this.#partitions.length) this.#becomeObsolete()
  }

  /**
   * Reads up to the initial end offsets and, with `waitsForTransactions`, the acknowledged records that open transactions hold back beyond
   * them. Returns false if the reader became obsolete first.
   */
  async load(waitsForTransactions: boolean): Promise<boolean> {
    await this.#readUntil(() => this.#hasFetched && this.#pendingProbe !== this.#initial)
    if (waitsForTransactions) await this.#readHeldBack()
    const { gaps } = this.#options
    if (!gaps.isVerified) this.#probeSoon()
    await this.#readUntil(() => gaps.isVerified)
    this.#isLoaded = !this.#isObsolete
    return this.#isLoaded
  }

  /** Reads new records until the reader becomes obsolete. Retries transient errors without a time limit. */
  follow(): Promise<void> {
    return this.#readUntil(() => false)
  }

  close(): void {
    this.#stop.abort()
    this.#stop.release()
    this.#nextProbe?.timer.cancel()
    this.#fetcher.close()
  }

  get #isEnding(): boolean {
    return this.#isObsolete || this.#failure !== undefined || this.#stop.signal.aborted
  }

  get #isConfirmed(): boolean {
    return this.#isRecent(this.#confirmedMs) && this.#confirmedMs >= this.#fetchErrorMs
  }

  #isRecent(timeMs: number): boolean {
    return this.#client.runtime.clock.monotonic() - timeMs <= CONFIRMATION_MS
  }

  async #readUntil(isDone: () => boolean): Promise<void> {
    for (;;) {
      if (this.#stop.signal.aborted) throw cancelled(this.#stop.signal)
      if (this.#failure !== undefined) throw this.#failure
      this.#confirmIfReached()
      if (this.#isObsolete || isDone()) return
      const ready = this.#partitions.filter(({ buffered }) => buffered.length > 0)
      if (ready.length === 0) {
        this.#arrival = Promise.withResolvers<void>()
        await this.#arrival.promise
      }
      for (const partition of ready) {
        // Take only the batches that are already buffered, so that a busy partition cannot starve the others.
        for (let count = partition.buffered.length; count > 0 && !this.#isEnding; count--) await this.#readBatch(partition)
      }
    }
  }

  /** Throws `REQUEST_TIMED_OUT` if a partition does not advance within the request timeout. */
  async #readHeldBack(): Promise<void> {
    const { runtime, requestTimeoutMs } = this.#client
    for (const partition of this.#partitions) {
      const endOffset = this.#initial.ends[partition.partition]?.heldBack?.endOffset ?? 0
      while (partition.position < endOffset && !this.#isObsolete) {
        const from = partition.position
        const timer = runtime.timers.after(requestTimeoutMs, () => {
          const cause = `an open transaction holds back the records of ${this.info.name}-${partition.partition} from offset ${from}`
          const remedy = 'try again, or find it with `tidemark transaction list`'
          this.#failure ??= new TidemarkError('REQUEST_TIMED_OUT', `the table would be out of date, because ${cause}; ${remedy}`)
          this.#wake()
        })
        await this.#readUntil(() => partition.position > from).finally(() => timer.cancel())
      }
    }
    this.#completeMs = Math.max(this.#completeMs, this.#initial.atMs)
  }

  async #readBatch(partition: PartitionFetch): Promise<void> {
    const batch = partition.buffered.shift()
    if (batch === undefined) return
    this.#fetcher.release(batch, partition)
    let scanner: RecordScanner
    try {
      scanner = new RecordScanner(batch.buffer)
    } catch (error) {
      this.#fetcher.refetchCorrupt(partition, batch.from, error)
      return
    }
    const { gaps } = this.#options
    if (gaps.mayHideTombstone(partition.partition, batch)) {
      this.#becomeObsolete()
      return
    }
    await this.#applyRecords(scanner, partition.partition, batch.from)
    partition.advancePast(readLastOffset(batch.buffer))
    if (partition.position >= partition.highWatermark) gaps.caughtUp(partition.partition)
    this.#progressMs = this.#client.runtime.clock.monotonic()
    // A transaction that has held the table back for long has ended. Do not wait for the next probe to become current.
    const { atMs, ends } = this.#latestProbe
    const { offset = 0, heldBack } = ends[partition.partition] ?? {}
    if (heldBack !== undefined && partition.position > offset && atMs - heldBack.sinceMs > PROBE_INTERVAL_MS) this.#probeSoon()
    this.#options.advanced(partition.partition)
  }

  async #applyRecords(scanner: RecordScanner, partition: number, from: number): Promise<void> {
    const { signal } = this.#stop
    const { apply } = this.#options
    const { slice } = this.#client
    const isSpent = slice.sampler()
    let applying: Promise<void> | undefined
    const applyLater = async (record: RecordView): Promise<void> => {
      await slice.next()
      if (!signal.aborted) await apply(partition, record)
    }
    const selector = {
      select: (offset: number) => (applying !== undefined || signal.aborted ? 'stop' : offset < from ? 'skip' : 'take'),
      accept: (record: RecordView) => {
        applying = isSpent() ? applyLater(record) : apply(partition, record)
        // The scanner may wait for the decompressor before this promise is awaited. Avoid an unhandled rejection.
        applying?.catch(() => {})
      },
    }
    try {
      for (let isComplete = false; !isComplete && !signal.aborted; applying = undefined) {
        isComplete = await scanner.scan(selector)
        if (applying !== undefined) await untilAborted(applying, signal)
      }
    } finally {
      await scanner.close()
    }
  }

  #confirmIfReached(): void {
    const probe = this.#pendingProbe
    if (probe === undefined || this.#partitions.some(({ partition, position }) => position < (probe.ends[partition]?.offset ?? 0))) return
    this.#confirmedMs = probe.atMs
    this.#completeMs = Math.max(this.#completeMs, completeAsOf(probe))
    this.#pendingProbe = probe === this.#latestProbe ? undefined : this.#latestProbe
    if (this.#pendingProbe !== undefined) this.#confirmIfReached()
    else if (!this.#isConfirmed) this.#probeSoon()
  }

  #scheduleProbe(delayMs: number): void {
    this.#nextProbe?.timer.cancel()
    this.#nextProbe = { timer: this.#client.runtime.timers.after(delayMs, () => void this.#probe()), delayMs }
  }

  #probeSoon(): void {
    if (this.#nextProbe?.delayMs === PROBE_INTERVAL_MS && !this.#isEnding) this.#scheduleProbe(PROBE_AFTER_ERROR_MS)
  }

  async #probe(): Promise<void> {
    this.#nextProbe = undefined
    let isAnswered = false
    try {
      this.#onProbe(await probeTopic(this.#client, this.info.name, this.#stop.signal, this.#latestProbe))
      isAnswered = true
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (!error.retriable || !this.#isLoaded) this.#failure ??= error
      else if (!this.#isEnding) this.#options.retrying(error)
    }
    if (!this.#isEnding) this.#scheduleProbe(isAnswered ? PROBE_INTERVAL_MS : PROBE_AFTER_ERROR_MS)
    this.#wake()
  }

  #onProbe(probe: Probe): void {
    this.checkMetadata(probe.info)
    // Retention or `deleteRecords` has removed records, so their keys must leave the table.
    if (probe.starts.some((start, partition) => start > (this.#initial.starts[partition] ?? 0))) this.#becomeObsolete()
    const suspect = this.#options.gaps.verify(probe)
    if (suspect !== undefined) {
      this.#failure ??= this.#options.missedTombstone(suspect)
      this.#becomeObsolete()
    }
    this.#fetcher.followLeaders()
    this.#latestProbe = probe
    this.#pendingProbe ??= probe
    if (probe.atMs - Math.max(this.#pendingProbe.atMs, this.#progressMs) <= STALL_TIMEOUT_MS) return
    const cause = this.#partitions.find(({ failureCount }) => failureCount > 0)?.lastError
    const reason = cause === undefined ? '' : `; last error: ${cause.message} (${cause.code})`
    this.#failure ??= new TidemarkError('STALLED', `no records of ${this.info.name} arrived for ${STALL_TIMEOUT_MS} ms${reason}`, { cause })
  }

  #onFetchError(): void {
    this.#fetchErrorMs = this.#client.runtime.clock.monotonic()
    this.#probeSoon()
  }

  #onPartitionFailed(partition: PartitionFetch, error: TidemarkError): void {
    partition.isPaused = true
    if (POSITION_ERRORS.has(error.code)) this.#isObsolete = true
    else this.#failure ??= error
    this.#wake()
  }

  #becomeObsolete(): void {
    this.#isObsolete = true
    this.#wake()
  }

  #wake(): void {
    this.#arrival?.resolve()
    this.#arrival = undefined
  }
}
