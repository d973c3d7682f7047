/** The topics of a run. Each one tests a different guarantee. */

/** The main topic, which retains every record. */
export const TOPIC = 'chaos'
export const PARTITIONS = 6
/** The group that consumes the main topic as a queue. */
export const CREW = 'crew'

/** A continuously compacted topic. */
export const LATEST_TOPIC = 'chaos-latest'
export const LATEST_CONFIGS = {
  'cleanup.policy': 'compact',
  'segment.bytes': '64KiB',
  'min.cleanable.dirty.ratio': '0.1',
  'max.compaction.lag.ms': '5s',
}

/** A topic with size-based retention, which continuously deletes old segments. */
export const RECENT_TOPIC = 'chaos-recent'
export const RECENT_BYTES = 512 * 1024
export const RECENT_CONFIGS = { 'retention.bytes': String(RECENT_BYTES), 'segment.bytes': '64KiB' }

/** For both topics: the size of a record's value, and the maximum size on disk of a batch with one record. */
export const KEPT_VALUE_BYTES = 1024
export const KEPT_RECORD_BYTES_MAX = KEPT_VALUE_BYTES + 200

/** Prefix of the empty topics that registrars create, alter and delete. */
export const PASSING_PREFIX = 'chaos-passing-'
/** Each change sets this setting to a new value. */
export const PASSING_SETTING = 'retention.ms'

/** The topic of the HTTP clients and the webhook. It starts with this many partitions, and grows during a run. */
export const HTTP_TOPIC = 'chaos-http'
export const HTTP_PARTITIONS = 2
/** The groups that consume it as a queue. */
export const HTTP_WORKERS = 'http-workers'
export const WEBHOOK = 'webhook'
