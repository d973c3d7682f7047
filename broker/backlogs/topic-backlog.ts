/** Keeps measuring the partitions of one topic that this node leads. The closer they are to the limit, the more often it does so. */
import { topicById } from '../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { BACKOFF_MAX_MS, doubledMs } from '../../protocol/retry.ts'
import { allOf } from '../../runtime/concurrently.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { LastingError } from '../limits/lasting-error.ts'
import type { Partition } from '../partitions/partition.ts'
import { backlogUnknown, type BacklogWriter } from '../records/backlog-check.ts'
import { PartitionBacklog } from './partition-backlog.ts'
import { fetchProgress, type ProgressDeps } from './progress.ts'

/** The time between measurements: by default, while a partition is at least half full, and while such a partition receives writes. */
const IDLE_MS = 1000
const HALF_FULL_MS = 100
const URGENT_MS = 20

export class TopicBacklog {
  /** The error that prevents measurements. */
  readonly error: LastingError
  readonly #broker: ProgressDeps
  readonly #topicId: string
  #partitions = new Map<Partition, PartitionBacklog>()
  #next: { readonly timer: Timer; readonly delayMs: number } | undefined
  #measuring: Promise<void> | undefined
  #failureCount = 0
  #isClosed = false

  constructor(broker: ProgressDeps, topicId: string) {
    this.#broker = broker
    this.#topicId = topicId
    this.error = new LastingError(broker.runtime.clock, broker.router.failoverMs)
  }

  /** The measured partitions that this node leads. */
  get partitions(): PartitionBacklog[] {
    return [...this.#partitions.values()].filter(({ isCurrent, isMeasured }) => isCurrent && isMeasured)
  }

  refusal(partition: Partition, writer: BacklogWriter): TidemarkError | undefined {
    const backlog = this.#partitions.get(partition)
    const isKnown = backlog?.isCurrent === true && backlog.isMeasured
    if (!isKnown || isHalfFull(backlog)) this.measureSoon()
    return isKnown ? backlog.refusal(writer) : backlogUnknown(partition.name)
  }

  measureSoon(): void {
    this.#schedule(this.#withBackoff(URGENT_MS))
  }

  /** Starts a measurement unless one is running, and waits for it. Never rejects. */
  measure(): Promise<void> {
    this.#measuring ??= this.#measure()
      .then(
        () => {
          this.#failureCount = 0
          this.error.clear()
        },
        (error: unknown) => {
          this.#failureCount++
          this.error.failed(TidemarkError.from(error))
        },
      )
      .then(() => {
        this.#measuring = undefined
        this.#schedule(this.#withBackoff(this.#partitions.values().some(isHalfFull) ? HALF_FULL_MS : IDLE_MS))
      })
    return this.#measuring
  }

  close(): void {
    this.#isClosed = true
    this.#next?.timer.cancel()
  }

  /** Doubles the delay with each failure, up to a limit. Without jitter, so that repeated calls do not restart the timer. */
  #withBackoff(delayMs: number): number {
    return Math.max(delayMs, doubledMs(URGENT_MS, this.#failureCount, BACKOFF_MAX_MS))
  }

  #schedule(delayMs: number): void {
    if (this.#isClosed || (this.#next !== undefined && this.#next.delayMs <= delayMs)) return
    this.#next?.timer.cancel()
    const timer = this.#broker.runtime.timers.after(delayMs, () => {
      this.#next = undefined
      void this.measure()
    })
    this.#next = { timer, delayMs }
  }

  async #measure(): Promise<void> {
    const { view, partitions, runtime, offsetLookups } = this.#broker
    const topic = topicById(view.image, this.#topicId)
    if (topic === undefined) return
    const led = partitions.ofTopic(topic.name).flatMap((partition) => {
      if (!partition.isLeader || partition.topicId !== this.#topicId) return []
      const known = this.#partitions.get(partition)
      return [known?.isCurrent ? known : new PartitionBacklog(partition, runtime.clock)]
    })
    this.#partitions = new Map(led.map((backlog) => [backlog.partition, backlog]))
    if (led.length === 0) return
    const progress = await fetchProgress(this.#broker, topic)
    await allOf(led.map((backlog) => backlog.measure(progress, offsetLookups)))
  }
}

function isHalfFull({ records, limit }: PartitionBacklog): boolean {
  return 2 * records >= limit
}
