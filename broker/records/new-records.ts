/** What a topic makes of a record that is in no batch yet: whether it takes it, and into which partition. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { BatchBuilder, type HeaderEntry } from '../../protocol/batch-builder.ts'
import { BATCH_HEADER_BYTES } from '../../protocol/batch-header.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { partitionForKey } from '../../protocol/partitioner.ts'
import { isCompacted } from '../../protocol/topic-config.ts'

export interface UnplacedRecord {
  readonly key: Buffer | null
  readonly value: Buffer | null
  readonly headers: readonly HeaderEntry[]
  /** Undefined: that of its key; without a key any. */
  readonly partition: number | undefined
}

/** Why the topic does not take the record, whatever its time is; undefined: it does. */
export function refusalOf({ name, config, partitions }: TopicMetadata, record: UnplacedRecord): TidemarkError | undefined {
  const { key, value, headers, partition } = record
  const refused = (code: ErrorCode, why: string): TidemarkError => new TidemarkError(code, why, { outcome: 'failed' })
  if (partition !== undefined && partitions[partition] === undefined)
    return refused('UNKNOWN_PARTITION', `${name} has no partition ${partition}, only 0 to ${partitions.length - 1}`)
  if (key === null && isCompacted(config)) return refused('INVALID_RECORD', `${name} is compacted: every record needs a key`)
  const bytes = BATCH_HEADER_BYTES + BatchBuilder.sizeBoundBytes(key, value, headers)
  if (bytes <= config.maxMessageBytes) return undefined
  return refused('RECORD_TOO_LARGE', `about ${bytes} bytes are more than max.message.bytes of ${name} (${config.maxMessageBytes})`)
}

/** `keyless` tells where records go that name neither partition nor key. */
export function partitionOf(
  { config, partitions }: TopicMetadata,
  { partition, key }: Pick<UnplacedRecord, 'partition' | 'key'>,
  keyless: () => number,
): number {
  if (partition !== undefined) return partition
  return key === null ? keyless() : partitionForKey(config.partitioner, key, partitions.length)
}

/** Of the partitions that have a leader, the one whose turn it is; 0: none has. */
export function ledPartition({ partitions }: TopicMetadata, turn: number): number {
  const led = [...partitions.keys()].filter((number) => (partitions[number]?.leader ?? -1) >= 0)
  return led[turn % led.length] ?? 0
}
