/** Values that Apache Kafka accepts for a topic, at the edges of its ranges and of Java's syntax. */
import { LONG_MAX } from '../../protocol/settings/java-values.ts'
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'

const MIB = 1024 ** 2
const THOUSAND_YEARS_MS = 1000 * 365 * 86_400_000
const NO_LIMIT = Number.POSITIVE_INFINITY

/**
 * A topic setting, its value and its effect on the topic config. `described` is the value that Kafka reports back, if it differs from the
 * value that was set.
 */
export type KafkaSetting = readonly [key: string, value: string, effect: Partial<TopicConfig>, described?: string]

/** Valid settings that do not raise the cluster's feature level. */
export const KAFKA_SETTINGS: readonly KafkaSetting[] = [
  ['cleanup.policy', ' compact , delete ', { cleanupPolicy: 'compact,delete' }, 'compact,delete'],
  ['cleanup.policy', 'compact,compact', { cleanupPolicy: 'compact' }],
  ['compression.type', 'lz4', {}],
  ['compression.type', 'uncompressed', {}],
  ['delete.retention.ms', LONG_MAX, { deleteRetentionMs: THOUSAND_YEARS_MS }],
  ['errors.deadletterqueue.group.enable', 'true', {}],
  ['file.delete.delay.ms', LONG_MAX, { fileDeleteDelayMs: 86_400_000 }],
  ['flush.ms', '+007', {}, '7'],
  ['index.interval.bytes', '0', { indexIntervalBytes: 512 }],
  ['index.interval.bytes', '2147483647', { indexIntervalBytes: MIB }],
  ['internal.segment.bytes', '100', {}],
  ['leader.replication.throttled.replicas', Array.from({ length: 4000 }, (_, partition) => `${partition}:1`).join(','), {}],
  ['follower.replication.throttled.replicas', '0:1, 1:2', {}, '0:1,1:2'],
  ['max.compaction.lag.ms', '1', { maxCompactionLagMs: 100 }],
  ['max.decompressed.message.bytes', '1000', { maxDecompressedBytes: 1000 }],
  ['max.decompressed.message.bytes', '2147483639', {}],
  ['max.message.bytes', '0', { maxMessageBytes: 0 }],
  ['max.message.bytes', '2147483647', { maxMessageBytes: 64 * MIB }],
  ['message.downconversion.enable', 'FALSE', {}, 'false'],
  ['message.format.version', '2.8-IV1', {}],
  ['message.timestamp.after.max.ms', '9223372036854775806', { timestampAfterMaxMs: NO_LIMIT }],
  ['message.timestamp.before.max.ms', '86400000', { timestampBeforeMaxMs: 86_400_000 }],
  ['message.timestamp.difference.max.ms', '5000', { timestampBeforeMaxMs: 5000, timestampAfterMaxMs: 5000 }],
  ['message.timestamp.difference.max.ms', LONG_MAX, { timestampAfterMaxMs: NO_LIMIT }],
  ['message.timestamp.type', 'LogAppendTime', { timestampType: 'append' }],
  ['min.cleanable.dirty.ratio', '1.0E-9', { minCleanableDirtyRatio: 1e-9 }],
  ['min.cleanable.dirty.ratio', '.25f', { minCleanableDirtyRatio: 0.25 }],
  ['min.cleanable.dirty.ratio', '0x1.8p-1', { minCleanableDirtyRatio: 0.75 }],
  ['min.compaction.lag.ms', LONG_MAX, { minCompactionLagMs: THOUSAND_YEARS_MS }],
  ['min.insync.replicas', '+2147483647', { minInsyncReplicas: 2 ** 31 - 1 }, '2147483647'],
  ['preallocate', ' True', {}, 'true'],
  ['remote.storage.enable', 'true', {}],
  ['retention.bytes', '-9223372036854775808', {}],
  ['retention.bytes', '0', { retentionBytes: 0 }],
  ['retention.bytes', LONG_MAX, {}],
  ['retention.ms', '0', { retentionMs: 0 }],
  ['retention.ms', '3153600000000000', { retentionMs: THOUSAND_YEARS_MS }],
  ['retention.ms', LONG_MAX, { retentionMs: NO_LIMIT }],
  ['segment.bytes', '14', { segmentBytes: 64 * 1024 }],
  ['segment.ms', '1', { segmentMs: 100 }],
  ['segment.ms', LONG_MAX, { segmentMs: THOUSAND_YEARS_MS }],
  ['unclean.leader.election.enable', 'true', {}],
]
