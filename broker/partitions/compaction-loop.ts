/**
 * Compacts the node's logs in two lanes, each with one log at a time, dirtiest first. The state logs of the coordinators have their own
 * lane and the first claim on the rate limit, because a failover takes as long as reading them.
 */
import { CompactionPace } from '../../log/compaction/compaction-pace.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isInternalTopic, JOB_OUTPUT_TOPIC, RUNS_TOPIC, SCHEDULED_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { NodeConfig } from '../config/node-config.ts'
import type { CompactionCounters } from '../limits/counters.ts'
import type { FailingTasks } from '../limits/failing-tasks.ts'
import { compactionMemoryOf } from '../limits/memory-limits.ts'
import type { Partition } from './partition.ts'
import type { PartitionRegistry } from './partition-registry.ts'

type CompactionConfig = Pick<NodeConfig, 'compactionCheckMs' | 'machine'> & {
  readonly limits: Pick<NodeConfig['limits'], 'compactionMemoryBytes' | 'compactionBytesPerSecond'>
}

/** See `../retention/`. */
interface TombstoneReaders {
  /** Never rejects. */
  neededTombstoneOffset(partition: Partition): Promise<number>
}

const NEVER = new AbortController().signal

interface Lane {
  readonly isForState: boolean
  readonly pace: CompactionPace
  round?: Promise<void> | undefined
  /** The partition whose log is being compacted. */
  current?: Partition | undefined
}

export class CompactionLoop {
  readonly #partitions: Pick<PartitionRegistry, 'open'>
  readonly #runtime: Runtime
  readonly #counters: CompactionCounters
  readonly #failingTasks: FailingTasks
  readonly #readers: TombstoneReaders | undefined
  readonly #memoryBytes: number
  readonly #lanes: readonly Lane[]
  readonly #timer: Timer
  #isClosed = false

  constructor(
    partitions: Pick<PartitionRegistry, 'open'>,
    counters: CompactionCounters,
    failingTasks: FailingTasks,
    runtime: Runtime,
    config: CompactionConfig,
    readers?: TombstoneReaders,
  ) {
    this.#readers = readers
    this.#partitions = partitions
    this.#counters = counters
    this.#failingTasks = failingTasks
    this.#runtime = runtime
    this.#memoryBytes = compactionMemoryOf(config, runtime)
    const rate = config.limits.compactionBytesPerSecond
    const pace = new CompactionPace(runtime, rate)
    this.#lanes = [
      { isForState: true, pace: new CompactionPace(runtime, rate, pace) },
      { isForState: false, pace },
    ]
    this.#timer = runtime.timers.every(config.compactionCheckMs, () => {
      for (const lane of this.#lanes) lane.round ??= this.#runRound(lane).finally(() => (lane.round = undefined))
    })
  }

  /** Stops any running compaction and waits for it to end. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#timer.cancel()
    await Promise.all(this.#lanes.map(async ({ current, round }) => await Promise.all([current?.log.compactor.stop(), round])))
  }

  /** Continues until no log needs compaction. Each log is compacted at most once, even if it fails or changes during compaction. */
  async #runRound(lane: Lane): Promise<void> {
    const done = new Set<Partition>()
    for (let due = await this.#dirtiestFirst(lane, done); due.length > 0; due = await this.#dirtiestFirst(lane, done))
      for (const partition of due) {
        done.add(partition)
        // The log or its settings may have changed while the earlier logs were compacted.
        const isDue = this.#mayCompact(partition) && (await this.#dirtyRatioIfDue(partition)) !== undefined
        const neededOffset = isDue ? await this.#readers?.neededTombstoneOffset(partition) : undefined
        if (isDue && this.#mayCompact(partition)) await this.#compact(lane, partition, neededOffset)
      }
  }

  async #dirtiestFirst({ isForState, pace }: Lane, done: ReadonlySet<Partition>): Promise<Partition[]> {
    const due: { readonly partition: Partition; readonly ratio: number }[] = []
    for (const partition of this.#partitions.open()) {
      if (!this.#mayCompact(partition) || isStateLog(partition) !== isForState || done.has(partition)) continue
      if (pace.shouldYield) await pace.pause(NEVER)
      const ratio = await this.#dirtyRatioIfDue(partition)
      if (ratio !== undefined) due.push({ partition, ratio })
    }
    return due.sort((a, b) => b.ratio - a.ratio).map(({ partition }) => partition)
  }

  /** A tiered log is not compacted, because that could remove a tombstone whose key has older records in the archive. */
  #mayCompact(partition: Partition): boolean {
    return !this.#isClosed && isCompacted(partition.config) && !partition.isChanging && !partition.isRetired && !partition.isTiered
  }

  async #dirtyRatioIfDue(partition: Partition): Promise<number | undefined> {
    const { compactor } = partition.log
    try {
      const ratio = await compactor.dirtyRatioIfDue(partition.highWatermark)
      // A log in which compaction has found corruption is never due.
      if (ratio === undefined && compactor.failure === undefined) this.#failingTasks.succeeded('compaction', partition.name)
      return ratio
    } catch (error) {
      return this.#failed(partition, error)
    }
  }

  async #compact(lane: Lane, partition: Partition, neededOffset: number | undefined): Promise<void> {
    const { clock } = this.#runtime
    const { compactor } = partition.log
    const startedMs = clock.monotonic()
    lane.current = partition
    if (partition.isLeader) compactor.setReplicatedOffset(partition.replicatedBelow)
    try {
      const { readBytes, writtenBytes, removedCount } = await compactor.run(partition.highWatermark, {
        pace: lane.pace,
        memoryBytes: this.#memoryBytes,
        neededOffset,
      })
      this.#failingTasks.succeeded('compaction', partition.name)
      this.#counters.runCount++
      this.#counters.readBytes += readBytes
      this.#counters.writtenBytes += writtenBytes
      this.#counters.removedRecordCount += removedCount
    } catch (error) {
      this.#failed(partition, error)
    }
    this.#counters.totalMs += clock.monotonic() - startedMs
    lane.current = undefined
  }

  #failed(replica: Partition, cause: unknown): undefined {
    const { name, topic, partition, log } = replica
    const error = TidemarkError.from(cause)
    const { code, message } = error
    // The log was closed, truncated or deleted in the meantime, which is not a failure.
    if (code === 'CANCELLED') return
    if (code === 'CORRUPT_LOG') log.damaged(error)
    this.#counters.failedCount++
    const isCurrent = (): boolean => !replica.isRetired && !replica.isTiered && isCompacted(replica.config)
    this.#failingTasks.failed('compaction', { name, topic, isCurrent }, error)
    this.#runtime.log.error('compaction.failed', { topic, partition, code, error: message })
  }
}

/** Delayed records and journals do not count: their logs hold the data itself, so they can be as large as any topic. */
function isStateLog({ topic }: Partition): boolean {
  return isInternalTopic(topic) && ![SCHEDULED_TOPIC, RUNS_TOPIC, JOB_OUTPUT_TOPIC].includes(topic)
}
