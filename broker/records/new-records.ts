/** Validates and partitions individual records before they are batched. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { BatchBuilder, type HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { BATCH_HEADER_BYTES } from '../../protocol/records/batch-header.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { partitionForKey } from '../../protocol/records/partitioner.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import { isMirrored, mirroredError } from '../../controller/metadata/mirror-state.ts'

export interface UnplacedRecord {
  readonly key: Buffer | null
  readonly value: Buffer | null
  readonly headers: readonly HeaderEntry[]
  /** The explicitly requested partition. If undefined, the key determines the partition, and a record without a key may go to any. */
  readonly partition: number | undefined
}

/** Returns the error that the topic would reject the record with, or undefined if it is valid. Does not check the timestamp. */
export function refusalOf(topic: TopicMetadata, record: UnplacedRecord): TidemarkError | undefined {
  const { name, config, partitions } = topic
  if (isMirrored(topic)) return mirroredError(name)
  const { key, value, headers, partition } = record
  const refused = (code: ErrorCode, why: string): TidemarkError => new TidemarkError(code, why, { outcome: 'failed' })
  if (partition !== undefined && partitions[partition] === undefined)
    return refused('UNKNOWN_PARTITION', `${name} has no partition ${partition}, only 0 to ${partitions.length - 1}`)
  if (key === null && isCompacted(config)) return refused('INVALID_RECORD', `${name} is compacted: every record needs a key`)
  const bytes = BATCH_HEADER_BYTES + BatchBuilder.sizeBoundBytes(key, value, headers)
  if (bytes <= config.maxMessageBytes) return undefined
  return refused('RECORD_TOO_LARGE', `the record of about ${bytes} bytes exceeds max.message.bytes of ${name} (${config.maxMessageBytes})`)
}

/**
 * Returns a record's explicit partition, or else the partition that its key hashes to. `keyless` chooses one for a record that has neither.
 */
export function partitionOf(
  { config, partitions }: TopicMetadata,
  { partition, key }: Pick<UnplacedRecord, 'partition' | 'key'>,
  keyless: () => number,
): number {
  if (partition !== undefined) return partition
  return key === null ? keyless() : partitionForKey(config.partitioner, key, partitions.length)
}

/** Picks one of the partitions that have a leader, round-robin by the counter `turn`. Returns 0 if no partition has a leader. */
export function pickAvailablePartition({ partitions }: TopicMetadata, turn: number): number {
  const available = [...partitions.keys()].filter((number) => (partitions[number]?.leader ?? -1) >= 0)
  return available[turn % available.length] ?? 0
}
