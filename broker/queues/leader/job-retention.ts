/** Finds the offset below which all records of a partition are older than `jobs.retention.ms`. Runs on the partition leader. */
import type { JobCutoff } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { Partition } from '../../partitions/partition.ts'

export class JobCutoffs {
  /** The last result, with the timestamp of the record at its offset if there was one. It saves an idle partition from reading its log. */
  readonly #known = new WeakMap<Partition, JobCutoff & { readonly timestampMs: number | undefined }>()

  async find(partition: Partition, nowMs: number): Promise<JobCutoff> {
    const { leaderEpoch, stableOffset, records, config } = partition
    const retentionMs = config.jobRetentionMs
    const cutoffMs = Math.max(0, Math.floor(nowMs - retentionMs))
    const known = this.#known.get(partition)
    if (known?.leaderEpoch === leaderEpoch && known.retentionMs === retentionMs && known.offset >= records.logStartOffset)
      if (known.timestampMs === undefined ? known.offset === stableOffset : known.timestampMs >= cutoffMs) return known
    const { offset = stableOffset, timestampMs } = (await records.offsetForTimestamp(cutoffMs, stableOffset)) ?? {}
    const cutoff = { offset, leaderEpoch, retentionMs, timestampMs }
    this.#known.set(partition, cutoff)
    return cutoff
  }
}
