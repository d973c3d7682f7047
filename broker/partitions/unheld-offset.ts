/** The records that retention deletes even if a queue, webhook or route still needs them. */
import type { Partition } from './partition.ts'

/** The offset below which retention waits for no reader, with the topic's limits multiplied by `share`. */
export async function unheldOffset({ records, config, highWatermark }: Partition, share: number): Promise<number> {
  if (!config.holdsUnfinished) return records.retentionOffset(highWatermark, share)
  if (config.hasStrictHold || config.retentionBytes === Number.POSITIVE_INFINITY) return records.logStartOffset
  return records.retentionOffset(highWatermark, share, { ...config, retentionMs: Number.POSITIVE_INFINITY })
}
