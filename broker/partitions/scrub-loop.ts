/**
 * Reads all logs on disk once within a period, a little at a time, so that damage is found while another replica still has the lost
 * records.
 *
 * A pass begins at a random partition. Otherwise a node that is restarted often would never read the last ones.
 */
import type { PartitionLog } from '../../log/partition-log.ts'
import { SCRUB_BEGIN, type ScrubPlace } from '../../log/scrub.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { Counters } from '../limits/counters.ts'
import type { Partition } from './partition.ts'

/** How much of one partition is read between two pauses. */
const STEP_BYTES = 256 * 1024

/** Bounds the pause when there is little data, which is then read more often than it has to be. */
const PAUSE_MAX_MS = 60_000

export interface ScrubSettings {
  /** The time in which everything is read once, unless `bytesPerSecondMax` makes it longer. 0: nothing is read. */
  readonly periodMs: number
  readonly bytesPerSecondMax: number
}

/** The log that is being read, and the place in it. */
interface Present {
  readonly partition: Partition
  readonly log: PartitionLog
  place: ScrubPlace
}

export class ScrubLoop {
  readonly #partitions: () => readonly Partition[]
  readonly #runtime: Pick<Runtime, 'timers' | 'random' | 'log'>
  readonly #settings: ScrubSettings
  readonly #counters: Counters
  /** The partitions of this pass, in order. Those before `next` have been read. */
  #all: readonly Partition[] = []
  #next = 0
  #present: Present | undefined
  /** The size of all logs when the pass began. */
  #totalBytes = 0
  #timer: Timer | undefined
  #step: Promise<void> | undefined
  #isClosed = false

  constructor(
    partitions: () => readonly Partition[],
    runtime: Pick<Runtime, 'timers' | 'random' | 'log'>,
    settings: ScrubSettings,
    counters: Counters,
  ) {
    this.#partitions = partitions
    this.#runtime = runtime
    this.#settings = settings
    this.#counters = counters
    if (settings.periodMs > 0) this.#begin(runtime.random.float())
  }

  /** Resolves when nothing is being read any more. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#timer?.cancel()
    await this.#step
  }

  /** Begins a pass over all partitions. `from`, between 0 and 1, says where among them it begins. */
  #begin(from: number): void {
    const all = this.#partitions()
    const first = Math.floor(from * all.length)
    this.#all = [...all.slice(first), ...all.slice(0, first)]
    this.#next = 0
    this.#totalBytes = all.reduce((sum, { log }) => sum + log.describe().sizeBytes, 0)
    this.#after(Math.min(PAUSE_MAX_MS, this.#settings.periodMs))
  }

  #after(pauseMs: number): void {
    if (this.#isClosed) return
    this.#timer = this.#runtime.timers.after(pauseMs, () => {
      const present = this.#take()
      if (present !== undefined) this.#step = this.#read(present).then((bytes) => this.#after(this.#pauseMs(bytes)))
      else {
        this.#counters.scrubPassCount++
        this.#begin(0)
      }
    })
  }

  /** Spreads the logs over the period, but reads no faster than the limit. */
  #pauseMs(bytes: number): number {
    const { periodMs, bytesPerSecondMax } = this.#settings
    const part = bytes / Math.max(1, this.#totalBytes)
    return Math.max((bytes / bytesPerSecondMax) * 1000, Math.min(PAUSE_MAX_MS, periodMs * part))
  }

  /** Reads the next part of a log. Returns how many bytes it read. */
  async #read(present: Present): Promise<number> {
    const { partition, log, place } = present
    try {
      const { bytes, next } = await log.scrub(place, STEP_BYTES)
      this.#counters.scrubbedBytes += bytes
      if (next === undefined) this.#present = undefined
      else present.place = next
      return bytes
    } catch (error) {
      // The file may have just been deleted, so this is no error. Damage is reported by `log.scrub` itself.
      this.#runtime.log.debug('scrub.skipped', { topic: partition.topic, partition: partition.partition, error: TidemarkError.from(error) })
      this.#present = undefined
      return 0
    }
  }

  /** The log to go on with. Undefined: the pass has ended. */
  #take(): Present | undefined {
    const { partition, log } = this.#present ?? {}
    if (partition !== undefined && partition.log === log && isReadable(partition)) return this.#present
    this.#present = undefined
    while (this.#present === undefined && this.#next < this.#all.length) {
      const found = this.#all[this.#next++] as Partition
      if (isReadable(found) && found.log.logEndOffset > found.log.logStartOffset)
        this.#present = { partition: found, log: found.log, place: SCRUB_BEGIN }
    }
    return this.#present
  }
}

/** False while the log is being truncated, replaced or deleted. */
function isReadable({ isRetired, isChanging }: Partition): boolean {
  return !isRetired && !isChanging
}
