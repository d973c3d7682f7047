/**
 * Topics that tidemark keeps for itself. They contain names and records of other topics, so reading one requires an ACL with its exact name.
 * They can be created before they are needed, to choose the number of partitions and replicas. Their settings are fixed, and only nodes
 * write to them.
 */

/** The committed offsets and the members of consumer groups. */
export const CONSUMER_OFFSETS_TOPIC = '__consumer_offsets'

/** Who did what to which resource: JSON, by principal. */
export const AUDIT_TOPIC = '__audit'

/** Which jobs of queues are with whom. */
export const QUEUE_STATE_TOPIC = '__queue_state'

/** Records that are written into their topics when they are due. */
export const SCHEDULED_TOPIC = '__scheduled'

const STATE_CONFIG = {
  'cleanup.policy': 'compact',
  durability: 'fsync',
  // One change is one batch, so that it is seen whole or not at all.
  'max.message.bytes': '8MiB',
  'retention.ms': 'unlimited',
  // A new coordinator reads the whole log. Small segments are compacted early.
  'segment.bytes': '16MiB',
}

/** The settings of each internal topic, by name. */
export const INTERNAL_TOPICS: ReadonlyMap<string, Readonly<Record<string, string>>> = new Map<string, Record<string, string>>([
  [CONSUMER_OFFSETS_TOPIC, STATE_CONFIG],
  [QUEUE_STATE_TOPIC, STATE_CONFIG],
  // Has room for whatever another topic takes.
  [SCHEDULED_TOPIC, { ...STATE_CONFIG, 'max.message.bytes': '64MiB' }],
  [AUDIT_TOPIC, { durability: 'fsync', 'retention.ms': '90d', 'retention.bytes': '1GiB', 'segment.bytes': '16MiB' }],
])

export function isInternalTopic(name: string): boolean {
  return INTERNAL_TOPICS.has(name)
}
