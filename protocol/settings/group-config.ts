/**
 * The table of group settings. Settings with Kafka names apply to share consumers and to Kafka consumers with `group.protocol=consumer`,
 * because those clients cannot configure the values themselves. tidemark's own consumers and workers send their values with each request.
 */
import { invalidConfig, parseSetting, type SettingType } from './setting-types.ts'
import { nearestName } from '../naming/nearest-name.ts'

/** All settings of a group, parsed. */
export interface GroupConfig {
  readonly paused: boolean
  /** The session timeout and heartbeat interval of Kafka consumers. 0 means that the node's setting applies. */
  readonly consumerSessionTimeoutMs: number
  readonly consumerHeartbeatIntervalMs: number
  readonly shareOffsetReset: 'latest' | 'earliest'
  readonly shareAttemptsMax: number
  readonly shareLeaseMs: number
}

export interface GroupSetting {
  /** The `GroupConfig` field that holds the parsed value. */
  readonly field: keyof GroupConfig
  readonly type: SettingType
  /** The default, in the syntax that a user would enter. */
  readonly defaultText: string
  readonly text: string
}

export const GROUP_SETTINGS: Readonly<Record<string, GroupSetting>> = {
  paused: {
    field: 'paused',
    type: { kind: 'boolean' },
    defaultText: 'false',
    text: 'Stops the delivery of records to the group. Members can finish the records that they already have.',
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
    text: 'Where a new share group starts. latest: at the end of the log. earliest: at the oldest record.',
  },
  'share.delivery.count.limit': {
    field: 'shareAttemptsMax',
    type: { kind: 'integer', min: 1, max: 1_000_000 },
    defaultText: '5',
    text: 'The maximum number of delivery attempts before a record is dead-lettered.',
  },
  'share.record.lock.duration.ms': {
    field: 'shareLeaseMs',
    type: { kind: 'duration', min: 1000, max: 12 * 3_600_000 },
    defaultText: '30s',
    text: 'How long a share group member holds an unacknowledged record before it is redelivered.',
  },
}

/** A shorter session could expire during a garbage collection pause. */
const SESSION_TIMEOUT_MIN_MS = 1000

export const DEFAULT_GROUP_CONFIG: GroupConfig = parseGroupConfig({})

/** Parses a group's overrides and applies the defaults. Throws `INVALID_CONFIG`. */
export function parseGroupConfig(texts: Readonly<Record<string, string>>): GroupConfig {
  for (const key of Object.keys(texts)) {
    if (Object.hasOwn(GROUP_SETTINGS, key)) continue
    const nearest = nearestName(key, Object.keys(GROUP_SETTINGS))
    const hint = nearest === undefined ? `valid settings are ${Object.keys(GROUP_SETTINGS).join(', ')}` : `did you mean ${nearest}?`
    throw invalidConfig(`unknown group setting ${JSON.stringify(key.slice(0, 80))}; ${hint}`)
  }
  const fields = Object.entries(GROUP_SETTINGS).map(([key, setting]) => [
    setting.field,
    parseSetting(key, setting, texts[key] ?? setting.defaultText),
  ])
  const config = Object.fromEntries(fields) as unknown as GroupConfig
  const sessionMs = config.consumerSessionTimeoutMs
  if (sessionMs > 0 && sessionMs < SESSION_TIMEOUT_MIN_MS)
    throw invalidConfig(`consumer.session.timeout.ms is ${sessionMs}ms, it must be at least 1s, or 0 for the default`)
  return config
}
