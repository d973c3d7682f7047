/**
 * Every setting of a group, in one table. Those with Kafka's names apply to share consumers and to Kafka consumers with
 * `group.protocol=consumer`, which cannot choose these values themselves. Our own consumers and workers send them with each request.
 */
import { TidemarkError } from './errors.ts'
import { nearestName, parseSetting, type SettingType } from './topic-config.ts'

/** All settings of a group, parsed. */
export interface GroupConfig {
  readonly paused: boolean
  /** 0, here and in the next field: the node's setting applies. */
  readonly consumerSessionTimeoutMs: number
  readonly consumerHeartbeatIntervalMs: number
  readonly shareOffsetReset: 'latest' | 'earliest'
  readonly shareAttemptsMax: number
  readonly shareLeaseMs: number
}

export interface GroupSetting {
  /** The field of `GroupConfig` that has the value. */
  readonly field: keyof GroupConfig
  readonly type: SettingType
  /** In the form a user would write. */
  readonly defaultText: string
  readonly text: string
}

export const GROUP_SETTINGS: Readonly<Record<string, GroupSetting>> = {
  paused: {
    field: 'paused',
    type: { kind: 'boolean' },
    defaultText: 'false',
    text: 'Whether the group gets no records for now. What its members have they may finish.',
  },
  'consumer.heartbeat.interval.ms': {
    field: 'consumerHeartbeatIntervalMs',
    type: { kind: 'duration', min: 0, max: 600_000 },
    defaultText: '0',
    text: "Heartbeat interval of Kafka consumers with group.protocol=consumer, at most a quarter of the session timeout. 0: the node's groups.heartbeat_interval.",
  },
  'consumer.session.timeout.ms': {
    field: 'consumerSessionTimeoutMs',
    type: { kind: 'duration', min: 0, max: 3_600_000 },
    defaultText: '0',
    text: "Session timeout of Kafka consumers with group.protocol=consumer, at least 1s. 0: the node's groups.session_timeout.",
  },
  'share.auto.offset.reset': {
    field: 'shareOffsetReset',
    type: { kind: 'choice', values: ['latest', 'earliest'] },
    defaultText: 'latest',
    text: 'Where a new share group begins. latest: with what is written from then on. earliest: with the oldest records.',
  },
  'share.delivery.count.limit': {
    field: 'shareAttemptsMax',
    type: { kind: 'integer', min: 1, max: 1_000_000 },
    defaultText: '5',
    text: 'How often a record is handed out before it is a dead letter.',
  },
  'share.record.lock.duration.ms': {
    field: 'shareLeaseMs',
    type: { kind: 'duration', min: 1000, max: 12 * 3_600_000 },
    defaultText: '30s',
    text: 'How long a record stays with a member of a share group that does not acknowledge it.',
  },
}

/** A shorter session would expire during a pause for garbage collection. */
const SESSION_TIMEOUT_MIN_MS = 1000

export const DEFAULT_GROUP_CONFIG: GroupConfig = parseGroupConfig({})

/** The settings of a group from the texts that differ from the default. Throws `INVALID_CONFIG`. */
export function parseGroupConfig(texts: Readonly<Record<string, string>>): GroupConfig {
  for (const key of Object.keys(texts)) {
    if (Object.hasOwn(GROUP_SETTINGS, key)) continue
    const nearest = nearestName(key, Object.keys(GROUP_SETTINGS))
    const hint = nearest === undefined ? `known are ${Object.keys(GROUP_SETTINGS).join(', ')}` : `did you mean ${nearest}?`
    throw new TidemarkError('INVALID_CONFIG', `unknown group setting ${JSON.stringify(key.slice(0, 80))}; ${hint}`)
  }
  const fields = Object.entries(GROUP_SETTINGS).map(([key, setting]) => [
    setting.field,
    parseSetting(key, setting, texts[key] ?? setting.defaultText),
  ])
  const config = Object.fromEntries(fields) as unknown as GroupConfig
  const sessionMs = config.consumerSessionTimeoutMs
  if (sessionMs > 0 && sessionMs < SESSION_TIMEOUT_MIN_MS)
    throw new TidemarkError('INVALID_CONFIG', `consumer.session.timeout.ms is ${sessionMs}ms, it must be at least 1s, or 0 for the default`)
  return config
}
