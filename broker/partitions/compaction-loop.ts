/** Compacts the node's logs one at a time, dirtiest first. A round continues until no log needs compaction. */
import { CompactionPace } from '../../log/compaction-pace.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isCompacted } from '../../protocol/topic-config.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { NodeConfig } from '../config/node-config.ts'
import type { CompactionCounters } from '../limits/counters.ts'
import type { FailingTasks } from '../limits/failing-tasks.ts'
import type { Partition } from './partition.ts'
import type { PartitionRegistry } from './partition-registry.ts'

type CompactionConfig = Pick<NodeConfig, 'compactionCheckMs'> & {
  readonly limits: Pick<NodeConfig['limits'], 'compactionMemoryBytes' | 'compactionBytesPerSecond'>
}

const NEVER = new AbortController().signal

export class CompactionLoop {
  readonly #partitions: Pick<PartitionRegistry, 'all'>
  readonly #runtime: Runtime
  readonly #counters: CompactionCounters
  readonly #failingTasks: FailingTasks
  readonly #memoryBytes: number
  readonly #pace: CompactionPace
  readonly #timer: Timer
  #round: Promise<void> | undefined
  /** The partition whose log is being compacted. */
  #current: Partition | undefined
  #isClosed = false

  constructor(
    partitions: Pick<PartitionRegistry, 'all'>,
    counters: CompactionCounters,
    failingTasks: FailingTasks,
    runtime: Runtime,
    config: CompactionConfig,
  ) {
    this.#partitions = partitions
    this.#counters = counters
    this.#failingTasks = failingTasks
    this.#runtime = runtime
    this.#memoryBytes = config.limits.compactionMemoryBytes
    this.#pace = new CompactionPace(runtime, config.limits.compactionBytesPerSecond)
    this.#timer = runtime.timers.every(config.compactionCheckMs, () => {
      this.#round ??= this.#runRound().finally(() => {
        this.#round = undefined
      })
    })
  }

  /** Stops any running compaction and waits for it to end. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#timer.cancel()
    await this.#current?.log.compactor.stop()
    await this.#round
  }

  async #runRound(): Promise<void> {
    // Each log is compacted at most once per round, even if it fails or changes during compaction.
    const done = new Set<Partition>()
    while (!this.#isClosed) {
      const next = await this.#dirtiest(done)
      if (next === undefined) return
      done.add(next)
      if (!this.#isClosed) await this.#compact(next)
    }
  }

  async #dirtiest(done: ReadonlySet<Partition>): Promise<Partition | undefined> {
    let dirtiest: Partition | undefined
    let ratioMax = -1
    for (const partition of this.#partitions.all()) {
      if (!isCompacted(partition.config) || partition.isChanging || partition.isRetired || done.has(partition)) continue
      // Compaction could remove a tombstone whose key has older records in the archive.
      if (partition.isTiered) continue
      if (this.#pace.shouldYield) await this.#pace.pause(NEVER)
      const ratio = await this.#dirtyRatioIfDue(partition)
      if (ratio === undefined || ratio <= ratioMax) continue
      dirtiest = partition
      ratioMax = ratio
    }
    return dirtiest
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

  async #compact(partition: Partition): Promise<void> {
    const { clock } = this.#runtime
    const { compactor } = partition.log
    const startedMs = clock.monotonic()
    this.#current = partition
    if (partition.isLeader) compactor.setReplicatedOffset(partition.replicatedBelow)
    try {
      const { readBytes, writtenBytes, removedCount } = await compactor.run(partition.highWatermark, {
        pace: this.#pace,
        memoryBytes: this.#memoryBytes,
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
    this.#current = undefined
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
