/**
 * Internal topics. They contain names and records of other topics, so reading one requires an ACL with its exact name. An operator can
 * create them in advance to choose the partition count and replication factor. Their settings are fixed, and only nodes write to them.
 */

/** The committed offsets and the members of consumer groups. */
export const CONSUMER_OFFSETS_TOPIC = '__consumer_offsets'

/** The audit log: JSON events, keyed by principal. */
export const AUDIT_TOPIC = '__audit'

/** The delivery state of queue jobs. */
export const QUEUE_STATE_TOPIC = '__queue_state'

/** Delayed records, which are written to their target topics when they are due. */
export const SCHEDULED_TOPIC = '__scheduled'

/** The journals and leases of workflow runs. */
export const RUNS_TOPIC = '__runs'

/** The output of jobs. It has its own topic, so that its volume does not delay the failover of runs. */
export const JOB_OUTPUT_TOPIC = '__job_output'

/** The state of transactional producers. */
export const TRANSACTION_STATE_TOPIC = '__transaction_state'

/** The schema registry. The name `_schemas` is left to external registries. */
export const SCHEMAS_TOPIC = '__schemas'

const STATE_CONFIG = {
  'cleanup.policy': 'compact',
  durability: 'fsync',
  // Each state change is written as a single batch to make it atomic, so batches can be large.
  'max.message.bytes': '8MiB',
  'retention.ms': 'unlimited',
  // Small segments become eligible for compaction sooner. That shortens the log, which a new coordinator must read in full.
  'segment.bytes': '16MiB',
}

/** The settings of each internal topic, by name. */
export const INTERNAL_TOPICS: ReadonlyMap<string, Readonly<Record<string, string>>> = new Map<string, Record<string, string>>([
  [CONSUMER_OFFSETS_TOPIC, STATE_CONFIG],
  [QUEUE_STATE_TOPIC, STATE_CONFIG],
  [TRANSACTION_STATE_TOPIC, STATE_CONFIG],
  [SCHEMAS_TOPIC, STATE_CONFIG],
  // Must fit the largest record that any other topic accepts.
  [SCHEDULED_TOPIC, { ...STATE_CONFIG, 'max.message.bytes': '64MiB' }],
  [RUNS_TOPIC, { ...STATE_CONFIG, 'max.message.bytes': '64MiB' }],
  [JOB_OUTPUT_TOPIC, STATE_CONFIG],
  [AUDIT_TOPIC, { durability: 'fsync', 'retention.ms': '90d', 'retention.bytes': '1GiB', 'segment.bytes': '16MiB' }],
])

export function isInternalTopic(name: string): boolean {
  return INTERNAL_TOPICS.has(name)
}
