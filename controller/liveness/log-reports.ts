/**
 * Collects the logs that nodes report for partitions without a leader, and times the wait for missing reports. Kept in memory only: nodes
 * repeat their reports until a leader is elected, so a new active controller receives them too.
 */
import type { Clock } from '../../runtime/runtime.ts'
import type { MetadataImage, PartitionMetadata } from '../metadata/image.ts'
import type { ReportedLogs } from '../metadata/log-comparison.ts'
import { topicById } from '../metadata/lookup.ts'
import type { LogReport, NodeIncarnation } from '../requests/requests.ts'

interface Received {
  readonly report: LogReport
  readonly nodeEpoch: number
  /** When this incarnation of the node first reported the log in this leader epoch, on the monotonic clock. */
  readonly sinceMs: number
}

export class LogReports {
  readonly #clock: Clock
  readonly #waitMs: number
  /** Keyed by topic id and partition, then by node id. */
  readonly #partitions = new Map<string, Map<number, Received>>()

  constructor(clock: Clock, waitMs: number) {
    this.#clock = clock
    this.#waitMs = waitMs
  }

  /** Stores a node's reports. A report counts only in the leader epoch in which it was made, because a log changes only under a leader. */
  add(image: MetadataImage, { nodeId, nodeEpoch }: NodeIncarnation, reports: readonly LogReport[]): void {
    for (const report of reports) {
      if (!isCurrent(image, report)) continue
      const key = keyOf(report.topicId, report.partition)
      const byNode = this.#partitions.get(key) ?? new Map<number, Received>()
      this.#partitions.set(key, byNode)
      const before = byNode.get(nodeId)
      const isRepeated = before?.nodeEpoch === nodeEpoch && before.report.leaderEpoch === report.leaderEpoch
      byNode.set(nodeId, { report, nodeEpoch, sinceMs: isRepeated ? before.sinceMs : this.#clock.monotonic() })
    }
  }

  /** Returns the reports of a partition that come from the current incarnations of its nodes. */
  of(image: MetadataImage, topicId: string, partition: number, { leaderEpoch, elr }: PartitionMetadata): ReportedLogs {
    const current = [...(this.#partitions.get(keyOf(topicId, partition)) ?? [])].filter(
      ([nodeId, { report, nodeEpoch }]) => report.leaderEpoch === leaderEpoch && image.nodes.get(nodeId)?.nodeEpoch === nodeEpoch,
    )
    const nowMs = this.#clock.monotonic()
    const hasWaited = ([nodeId, { sinceMs }]: [number, Received]): boolean =>
      elr.includes(nodeId) && image.nodes.get(nodeId)?.fenced === false && nowMs - sinceMs >= this.#waitMs
    return { reports: new Map(current.map(([nodeId, { report }]) => [nodeId, report])), isWaitOver: current.some(hasWaited) }
  }

  /** Removes the reports of partitions that have had a leader since, or no longer exist. */
  prune(image: MetadataImage): void {
    for (const [key, byNode] of this.#partitions)
      if (!byNode.values().some(({ report }) => isCurrent(image, report))) this.#partitions.delete(key)
  }

  clear(): void {
    this.#partitions.clear()
  }
}

function isCurrent(image: MetadataImage, { topicId, partition, leaderEpoch }: LogReport): boolean {
  const state = topicById(image, topicId)?.partitions[partition]
  return state?.leader === -1 && state.leaderEpoch === leaderEpoch
}

function keyOf(topicId: string, partition: number): string {
  return `${topicId}-${partition}`
}
