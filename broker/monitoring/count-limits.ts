/** The table of the count limits that a cluster can grow into. It drives the `LIMIT_NEAR` health warning and the limit metrics. */
import { ACCESS_ENTRIES_MAX } from '../../controller/metadata/access.ts'
import { GROUP_CONFIGS_MAX } from '../../controller/metadata/configs.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { ROUTES_MAX } from '../../controller/metadata/routes.ts'
import { clusterPartitionsMax } from '../../controller/metadata/topics.ts'
import { WEBHOOKS_MAX } from '../../controller/metadata/webhooks.ts'
import type { Access } from '../access/access.ts'
import type { GroupCoordinator } from '../groups/coordinator.ts'
import type { StateMemory } from '../limits/state-memory.ts'
import { SESSION_PARTITIONS_MAX } from '../partitions/replication/leader-session.ts'
import type { Queues } from '../queues/queues.ts'
import type { ShareGroups } from '../queues/shares/share-groups.ts'
import type { Schedules } from '../schedules/schedules.ts'
import { PENDING_MAX, SCHEDULES_MAX } from '../schedules/shard-limits.ts'
import type { Registry } from '../schemas/registry.ts'
import { labelled, type Metrics } from '../telemetry/metrics.ts'
import type { HealthReason } from '../telemetry/warnings.ts'
import type { Transactions } from '../transactions/transactions.ts'
import type { HealthDeps } from './operations/health.ts'

/** The alert `TidemarkLimitNear` has the same threshold. */
const WARNING_PERCENT = 70

export type CountLimitsDeps = HealthDeps & {
  readonly stateMemory: StateMemory
  readonly groups: GroupCoordinator
  readonly queues: Queues
  readonly schedules: Schedules
  readonly registry: Registry
  readonly shares: ShareGroups
  readonly transactions: Transactions
}

export interface CountLimit {
  /** The `limit` label of the metrics. It is the name of the setting, if the limit has its own. */
  readonly name: string
  /** What the limit counts, as a plural noun with its scope. */
  readonly entries: string
  readonly remedy: string | ((broker: CountLimitsDeps) => string)
  readonly used: (broker: CountLimitsDeps) => number
  readonly max: (broker: CountLimitsDeps) => number
}

export const COUNT_LIMITS: readonly CountLimit[] = [
  {
    name: 'limits.state_memory',
    entries: 'bytes of state on this node',
    remedy: ({ stateMemory }) => stateMemory.remedy,
    used: ({ stateMemory }) => stateMemory.usedBytes,
    max: ({ stateMemory }) => stateMemory.maxBytes,
  },
  {
    name: 'limits.transactions',
    entries: 'transactional producers on this node',
    remedy: 'reuse transactional ids and clients, lower limits.transactional_id_expiry, or raise the limit',
    used: ({ transactions }) => transactions.coordinator.producerCount,
    max: ({ config }) => config.limits.transactionsMax,
  },
  {
    name: 'limits.groups',
    entries: 'consumer groups on this node',
    remedy: 'run `tidemark group delete` for unused groups, set a short groups.offsets_retention, or raise the limit',
    used: ({ groups }) => groups.groupCount,
    max: ({ config }) => config.limits.groupsMax,
  },
  {
    name: 'limits.group_offsets',
    entries: 'committed offsets on this node',
    remedy: 'run `tidemark group delete` for unused groups, set a short groups.offsets_retention, or raise the limit',
    used: ({ groups }) => groups.offsetCount,
    max: ({ config }) => config.limits.groupOffsetsMax,
  },
  {
    name: 'limits.group_members',
    entries: 'members of the largest group on this node',
    remedy: 'stop idle consumers, or raise the limit',
    used: ({ groups, shares }) =>
      Math.max(
        maxOf(groups.shards(), ({ busy }) => maxOf(busy, ({ state, classic }) => state.members.size + classic.members.size)),
        maxOf(shares.all(), ({ members }) => members.size),
      ),
    max: ({ config }) => config.limits.groupMembersMax,
  },
  {
    name: 'queues.max',
    entries: 'queue partitions on this node',
    remedy: 'run `tidemark queue delete` for unused queues, or raise the limit',
    used: ({ queues }) => queues.coordinator.queueCount,
    max: ({ config }) => config.queues.max,
  },
  {
    name: 'queues.unfinished',
    entries: 'tracked jobs of the fullest queue partition on this node',
    remedy: 'find the queue with `tidemark queue list` and fix its failing jobs, or raise the limit',
    used: ({ queues }) => maxOf(queues.coordinator.shards(), ({ busy }) => maxOf(busy, ({ state }) => state.trackedCount)),
    max: ({ config }) => config.queues.unfinished,
  },
  {
    name: 'queues.dedupe_ids',
    entries: 'deduplication values of the fullest queue on this node',
    remedy: 'shorten jobs.dedupe.window.ms of its topic, or raise the limit',
    used: ({ queues }) => maxOf(queues.coordinator.shards(), ({ busy }) => maxOf(busy, ({ state }) => state.options.claimCount)),
    max: ({ config }) => config.queues.dedupeIds,
  },
  {
    name: 'limits.schema_bytes',
    entries: 'bytes in the schema registry',
    remedy: 'permanently delete unused subjects, or raise the limit',
    used: ({ registry }) => registry.bytes,
    max: ({ config }) => config.limits.schemaBytesMax,
  },
  {
    name: 'limits.connections',
    entries: 'connections to this node',
    remedy: 'close unused clients, or raise the limit',
    used: ({ status }) => status.portStats().connectionCount,
    max: ({ config }) => config.limits.connectionsMax,
  },
  {
    name: 'delayed_records',
    entries: 'delayed records in the fullest partition of __scheduled on this node',
    remedy: 'run `tidemark delayed cancel` for records that are no longer needed',
    used: ({ schedules }) => maxOf(schedules.shards(), ({ recordCount }) => recordCount),
    max: () => PENDING_MAX,
  },
  {
    name: 'schedules',
    entries: 'schedules in the fullest partition of __scheduled on this node',
    remedy: 'run `tidemark schedule delete` for unused schedules',
    used: ({ schedules }) => maxOf(schedules.shards(), ({ recurring }) => recurring.count),
    max: () => SCHEDULES_MAX,
  },
  {
    name: 'partitions',
    entries: 'partitions in the cluster',
    remedy: 'run `tidemark topic delete` for unused topics',
    used: ({ view }) => view.image.partitionCount,
    max: ({ view }) => clusterPartitionsMax(view.image),
  },
  {
    name: 'follower_partitions',
    entries: 'partitions that one follower replicates from this node',
    remedy: 'add nodes, or run `tidemark topic delete` for unused topics',
    used: ({ view, config }) => mostFollowedPartitions(view.image, config.nodeId),
    max: () => SESSION_PARTITIONS_MAX,
  },
  {
    name: 'access_entries',
    entries: 'credentials, tokens, ACLs and quotas in the cluster',
    remedy: 'run `tidemark token delete` for expired tokens, and `tidemark user delete` for unused users',
    used: ({ view }) => view.image.access.size,
    max: () => ACCESS_ENTRIES_MAX,
  },
  {
    name: 'group_settings',
    entries: 'groups with their own settings in the cluster',
    remedy: 'reset the settings of unused groups, and run `tidemark group resume` for paused ones',
    used: ({ view }) => view.image.groupConfigs.size,
    max: () => GROUP_CONFIGS_MAX,
  },
  {
    name: 'webhooks',
    entries: 'webhooks in the cluster',
    remedy: 'run `tidemark webhook delete` for unused webhooks',
    used: ({ view }) => view.image.pushes.size,
    max: () => WEBHOOKS_MAX,
  },
  {
    name: 'routes',
    entries: 'routes in the cluster',
    remedy: 'run `tidemark route delete` for unused routes',
    used: ({ view }) => view.image.routes.size,
    max: () => ROUTES_MAX,
  },
]

export const METRICS: Metrics<CountLimitsDeps> = [
  labelled(
    (broker) => COUNT_LIMITS.map(({ name, used, max }) => ({ limit: name, used: used(broker), max: max(broker) })),
    ['limit'],
    [
      { name: 'tidemark_limit_used', help: 'Entries that count against each limit', read: ({ used }) => used },
      { name: 'tidemark_limit_max', help: 'Maximum number of entries for each limit', read: ({ max }) => max },
    ],
  ),
  labelled(
    ({ stateMemory }) => stateMemory.usage().filter(({ bytes }) => bytes > 0),
    ['kind'],
    [
      {
        name: 'tidemark_state_memory_bytes',
        help: 'The part of limits.state_memory that each kind of state uses',
        read: ({ bytes }) => bytes,
      },
    ],
  ),
]

/** One warning for each limit that is nearly or completely used. The messages name no topic or group. */
export function healthWarnings(_access: Access, broker: CountLimitsDeps): HealthReason[] {
  return COUNT_LIMITS.flatMap((limit) => {
    const [used, max] = [limit.used(broker), limit.max(broker)]
    const percent = Math.floor((100 * used) / max)
    if (percent < WARNING_PERCENT) return []
    const remedy = typeof limit.remedy === 'string' ? limit.remedy : limit.remedy(broker)
    const usage = `${used} of ${max} ${limit.entries}${used < max ? '' : ', so no more can be added'}`
    return [{ code: 'LIMIT_NEAR', message: `${limit.name} is ${percent}% used, with ${usage}; ${remedy}` }]
  })
}

function mostFollowedPartitions({ topics }: MetadataImage, nodeId: number): number {
  const counts = new Map<number, number>()
  for (const { partitions } of topics.values())
    for (const { leader, replicas } of partitions)
      if (leader === nodeId) for (const id of replicas) counts.set(id, (counts.get(id) ?? 0) + 1)
  counts.delete(nodeId)
  return Math.max(0, ...counts.values())
}

function maxOf<Item>(items: Iterable<Item> | undefined, count: (item: Item) => number): number {
  let max = 0
  for (const item of items ?? []) max = Math.max(max, count(item))
  return max
}
