/** Fetches the partitions of one source broker over one connection. */
import { TidemarkError } from '../../protocol/errors.ts'
import { sleep, waitAtMost } from '../../protocol/retry.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import type { RateLimiter } from '../partitions/replication/rate-limiter.ts'
import type { PartitionCopy, Position } from './partition-copy.ts'
import type { MirrorServices } from './services.ts'
import type { Source, SourceBroker, SourceOffset, SourcePartition } from './source.ts'

const FETCH_BYTES = 8 * 1024 * 1024
const FETCH_WAIT_MS = 500

/** How long a partition with slow replicas can delay the others, and the interval at which it is checked again. */
const COMMIT_WAIT_MS = 50
const SOURCE_THROTTLE_MAX_MS = 60_000

export interface FetcherHost {
  readonly broker: MirrorServices
  readonly signal: AbortSignal
  readonly throttle: RateLimiter | undefined
  copies(): readonly PartitionCopy[]
  saveCheckpoints(copies: readonly PartitionCopy[]): Promise<void>
}

export class Fetcher {
  readonly #host: FetcherHost
  readonly #brokerId: number

  constructor(host: FetcherHost, brokerId: number) {
    this.#host = host
    this.#brokerId = brokerId
  }

  /** Resolves when the connection has failed, or the broker leads none of the partitions. */
  async run(source: Source): Promise<void> {
    let connection: SourceBroker | undefined
    try {
      connection = await source.connect(this.#brokerId)
      for (let copies = this.#copies(); copies.length > 0; copies = this.#copies()) {
        await this.#validate(
          connection,
          copies.filter((copy) => copy.isDue && !hasPosition(copy, connection)),
        )
        await this.#fetch(connection, copies)
      }
    } catch (error) {
      for (const copy of this.#copies()) copy.fail(TidemarkError.from(error).message)
    } finally {
      connection?.close()
    }
  }

  #copies(): PartitionCopy[] {
    return this.#host.signal.aborted ? [] : this.#host.copies().filter((copy) => copy.located?.leader === this.#brokerId && copy.isActive)
  }

  async #validate(connection: SourceBroker, copies: readonly PartitionCopy[]): Promise<void> {
    if (copies.length === 0) return
    const targets = copies.map((copy) => {
      copy.position = undefined
      return {
        ...(copy.located as SourcePartition),
        connection,
        wait: (delayMs: number) => this.#waitForSource(delayMs),
        localEnd: copy.partition.log.logEndOffset,
        earlierEpoch: copy.saved.sourceEpoch,
      }
    })
    const elected = targets.filter(({ earlierEpoch, epoch }) => earlierEpoch >= 0 && earlierEpoch !== epoch)
    const [starts, ends, found] = await Promise.all([
      connection.offsets(targets, 'start'),
      connection.offsets(targets, 'end'),
      elected.length === 0 ? [] : connection.epochEnds(elected),
    ])
    const epochEnds = new Map(elected.map((target, at) => [target, found[at]]))
    await mapConcurrently([...targets.entries()], 8, async ([at, target]) => {
      const [copy, start, end, epochEnd] = [
        copies[at] as PartitionCopy,
        starts[at] as SourceOffset,
        ends[at] as SourceOffset,
        epochEnds.get(target),
      ]
      const error = start.error ?? end.error ?? epochEnd?.error
      if (error !== undefined) return copy.fail(`the source returned ${error}`)
      await copy
        .validate(target, { startOffset: start.offset, endOffset: end.offset, epochEnd: epochEnd?.offset ?? -1 })
        .catch(failWith(copy))
    })
    await this.#host.saveCheckpoints(copies)
  }

  async #fetch(connection: SourceBroker, copies: readonly PartitionCopy[]): Promise<void> {
    const {
      broker: { runtime, time },
      signal,
      throttle,
    } = this.#host
    const { bytes = FETCH_BYTES, waitMs = 0 } = throttle?.allowance(this.#brokerId) ?? {}
    if (waitMs > 0) return sleep(Math.min(waitMs, FETCH_WAIT_MS), runtime.timers, signal)
    await this.#awaitCommits(copies)
    const ready = copies.filter((copy) => isReady(copy, connection)).sort((a, b) => a.servedAtMs - b.servedAtMs)
    const unwrittenBytes = copies.reduce((sum, { partition }) => sum + partition.log.unwrittenBytes, 0)
    if (ready.length === 0 || unwrittenBytes > 2 * FETCH_BYTES) return sleep(COMMIT_WAIT_MS / 5, runtime.timers, signal)
    const [positions, sentMs] = [ready.map(({ position }) => position as Position), time.now()]
    const limits = { maxBytes: Math.min(bytes, FETCH_BYTES), maxWaitMs: ready.length < copies.length ? COMMIT_WAIT_MS : FETCH_WAIT_MS }
    const { partitions, throttleMs } = await connection.fetch(positions, limits)
    let queuedBytes = 0
    for (const [at, fetched] of partitions.entries()) {
      const [copy, position] = [ready[at] as PartitionCopy, positions[at] as Position]
      throttle?.charge(this.#brokerId, fetched.records.length)
      // Old message formats are decompressed, so a response can grow. The partitions that do not fit are fetched again.
      if (copy.position !== position || queuedBytes > 4 * FETCH_BYTES) continue
      if (fetched.error === undefined) await copy.accept(position, fetched, sentMs).catch(failWith(copy))
      else copy.fail(`the source returned ${fetched.error}`)
      queuedBytes += copy.partition.log.unwrittenBytes
    }
    if (throttleMs > 0) await this.#waitForSource(throttleMs)
  }

  #waitForSource(throttleMs: number): Promise<void> {
    return sleep(Math.min(throttleMs, SOURCE_THROTTLE_MAX_MS), this.#host.broker.runtime.timers, this.#host.signal)
  }

  /** Without this backpressure, the followers would fall out of the ISR while the leader catches up. */
  async #awaitCommits(copies: readonly PartitionCopy[]): Promise<void> {
    const { clock, timers } = this.#host.broker.runtime
    const commits = copies
      .filter((copy) => copy.isActive && !isCommitted(copy))
      .map(
        ({ partition, awaitedOffset }) =>
          new Promise((resolve) => partition.when('committed', awaitedOffset, clock.monotonic() + COMMIT_WAIT_MS, resolve)),
      )
    if (commits.length > 0) await waitAtMost(timers, COMMIT_WAIT_MS, Promise.all(commits))
  }
}

function hasPosition({ position, located }: PartitionCopy, connection: SourceBroker | undefined): boolean {
  return position !== undefined && position.connection === connection && position.epoch === located?.epoch
}

function isCommitted({ partition, awaitedOffset }: PartitionCopy): boolean {
  return partition.highWatermark >= Math.min(awaitedOffset, partition.log.logEndOffset)
}

/** A source epoch must be in the metadata before its records are in the log, so that the next local leader checks that epoch. */
function isReady(copy: PartitionCopy, connection: SourceBroker): boolean {
  return hasPosition(copy, connection) && (copy.position as Position).epoch <= copy.saved.sourceEpoch && isCommitted(copy)
}

function failWith(copy: PartitionCopy): (error: unknown) => void {
  return (error) => copy.fail(TidemarkError.from(error).message)
}
