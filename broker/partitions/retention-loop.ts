/**
 * Deletes old records of the partitions that this node leads, as the retention settings of their topics say. Looks at all partitions from
 * time to time.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { Counters } from '../limits/counters.ts'
import type { Partition } from './partition.ts'
import type { PartitionRegistry } from './partition-registry.ts'
import type { RetentionGuard } from '../queues/retention-guard.ts'

export class RetentionLoop {
  readonly #partitions: PartitionRegistry
  readonly #runtime: Runtime
  readonly #counters: Counters
  readonly #guard: () => RetentionGuard | undefined
  readonly #timer: Timer
  #pass: Promise<void> | undefined
  #isClosed = false

  /** `guard`: undefined while the cluster has no queues. */
  constructor(
    partitions: PartitionRegistry,
    counters: Counters,
    runtime: Runtime,
    periodMs: number,
    guard: () => RetentionGuard | undefined,
  ) {
    this.#guard = guard
    this.#partitions = partitions
    this.#counters = counters
    this.#runtime = runtime
    this.#timer = runtime.timers.every(periodMs, () => {
      this.#pass ??= this.#run().finally(() => {
        this.#pass = undefined
      })
    })
  }

  /** Resolves when the pass under way, if any, has stopped. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#timer.cancel()
    await this.#pass
  }

  async #run(): Promise<void> {
    const guard = this.#guard()
    guard?.beginPass()
    for (const partition of this.#partitions.all()) {
      if (this.#isClosed) return
      // The log is closed, and about to be replaced.
      if (partition.isChanging || partition.isRetired) continue
      try {
        // Followers take the log start from their leader. Otherwise the replicas would not agree on which records there are.
        if (partition.isLeader) {
          const deletedCount = await (guard?.applyRetention(partition) ?? applyWithoutQueues(partition))
          this.#counters.retentionDeletedSegmentCount += deletedCount
        } else await partition.log.grewOlder()
      } catch (error) {
        const { code, message } = TidemarkError.from(error)
        this.#runtime.log.error('retention.failed', { topic: partition.topic, partition: partition.partition, code, error: message })
      }
    }
  }
}

/** Without a queue no job is finished. */
function applyWithoutQueues({ log, highWatermark }: Partition): Promise<number> {
  return log.applyRetention(log.config.holdsUnfinished ? log.logStartOffset : highWatermark)
}
