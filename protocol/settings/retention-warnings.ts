/** Finds retention settings that are valid but probably a mistake: they delete every record at once, or they have no effect. */
import { HOLD_KEY, isCompacted, isRetentionLimited, parseTopicConfig, type TopicConfig } from './topic-config.ts'
import { formatDuration } from '../text/units.ts'

type Texts = Readonly<Record<string, string>>

/** A consumer cannot be expected to read a record within a shorter retention. */
const RETENTION_MIN_MS = 1000

const LIMITS = [
  { key: 'retention.ms', total: 'retentionMs', local: 'localRetentionMs' },
  { key: 'retention.bytes', total: 'retentionBytes', local: 'localRetentionBytes' },
] as const

/** Whether a change of the setting calls for `retentionWarnings`. */
export function affectsRetention(key: string): boolean {
  return /^(local\.)?retention\./.test(key) || key === 'cleanup.policy' || key === 'remote.storage.enable'
}

/** Whether the warnings for these settings depend on the cluster having an archive. */
export function needsArchive(keys: Iterable<string>): boolean {
  return [...keys].some((key) => key.startsWith('local.retention.'))
}

/** The warnings about a topic's `own` settings. `hasArchive` is undefined if it is not known. */
export function retentionWarnings(own: Texts, inherited: Texts, hasArchive: boolean | undefined): string[] {
  // An inherited hold looks like the built-in default, which is not strict.
  const { [HOLD_KEY]: _, ...defaults } = inherited
  const config = parseTopicConfig({}, { ...defaults, ...own })
  return LIMITS.flatMap((limit) => {
    const problems = [
      [limit.key, config[limit.total], totalProblem(config, limit)],
      [`local.${limit.key}`, config[limit.local], localProblem(config, limit, hasArchive)],
    ] as const
    return problems.flatMap(([key, value, problem]) =>
      Object.hasOwn(own, key) && Number.isFinite(value) && problem !== undefined ? [`${key}=${own[key]} ${problem}`] : [],
    )
  })
}

function totalProblem(config: TopicConfig, { total }: (typeof LIMITS)[number]): string | undefined {
  if (!isRetentionLimited(config)) return 'has no effect, because cleanup.policy does not include delete'
  // With a strict hold, a minimal retention is the way to delete jobs as soon as they are finished.
  if (config.hasStrictHold || config[total] >= (total === 'retentionMs' ? RETENTION_MIN_MS : 1)) return undefined
  const when = config[total] === 0 ? 'at once' : `after ${formatDuration(config[total])}`
  return `lets every record be deleted ${when}, even if no consumer has read it; for no limit, write unlimited`
}

function localProblem(config: TopicConfig, limit: (typeof LIMITS)[number], hasArchive: boolean | undefined): string | undefined {
  if (isCompacted(config)) return 'has no effect on a compacted topic'
  if (hasArchive === false) return 'has no effect, because the cluster has no archive (archive.url)'
  if (!config.isArchived) return 'has no effect, because remote.storage.enable is false'
  return isRetentionLimited(config) && config[limit.local] >= config[limit.total]
    ? `has no effect, because it is not below ${limit.key}`
    : undefined
}
