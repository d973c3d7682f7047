/** Periodically applies the retention settings to the partitions that this node leads. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { Counters } from '../limits/counters.ts'
import type { FailingTasks } from '../limits/failing-tasks.ts'
import type { Partition } from './partition.ts'
import type { PartitionRegistry } from './partition-registry.ts'

/** Decides which expired records are deleted. See `../retention/`. */
export interface RetentionHook {
  /** Called once before each pass over the partitions. */
  beginPass(): void
  /** Applies retention to the partition, and resolves with the number of deleted segments. */
  applyRetention(partition: Partition): Promise<number>
  /** Called once after each pass. Never rejects. */
  endPass(): Promise<void>
}

export class RetentionLoop {
  readonly #partitions: PartitionRegistry
  readonly #runtime: Runtime
  readonly #counters: Counters
  readonly #failingTasks: FailingTasks
  readonly #hook: RetentionHook
  readonly #timer: Timer
  #pass: Promise<void> | undefined
  #isClosed = false

  constructor(
    partitions: PartitionRegistry,
    counters: Counters,
    failingTasks: FailingTasks,
    runtime: Runtime,
    periodMs: number,
    hook: RetentionHook,
  ) {
    this.#hook = hook
    this.#partitions = partitions
    this.#counters = counters
    this.#failingTasks = failingTasks
    this.#runtime = runtime
    this.#timer = runtime.timers.every(periodMs, () => {
      this.#pass ??= this.#run().finally(() => {
        this.#pass = undefined
      })
    })
  }

  /** Stops the loop, and resolves when any retention pass in progress has ended. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#timer.cancel()
    await this.#pass
  }

  async #run(): Promise<void> {
    this.#hook.beginPass()
    for (const partition of this.#partitions.all()) {
      if (this.#isClosed) return
      // Skip a partition whose log is being truncated or reset, or that is out of service.
      if (partition.isChanging || partition.isRetired) continue
      const { name, topic, isLeader } = partition
      try {
        // Followers take their log start offset from the leader, so that all replicas retain the same records.
        if (isLeader) {
          const deletedCount = await this.#hook.applyRetention(partition)
          this.#counters.retentionDeletedSegmentCount += deletedCount
        } else await partition.log.expireAndRoll()
        this.#failingTasks.succeeded('retention', name)
      } catch (error) {
        const { code, message } = TidemarkError.from(error)
        // The archive serves only the leader, and leadership may move or the topic may be deleted during the pass.
        if (code === 'NOT_LEADER' || code === 'SHUTTING_DOWN' || code === 'UNKNOWN_TOPIC_ID') continue
        const isCurrent = (): boolean => !partition.isRetired && partition.isLeader === isLeader
        this.#failingTasks.failed('retention', { name, topic, isCurrent }, error)
        this.#runtime.log.error('retention.failed', { topic, partition: partition.partition, code, error: message })
      }
    }
    await this.#hook.endPass()
  }
}
