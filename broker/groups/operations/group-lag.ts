/** Computes the lag of groups on demand, by requesting log offsets from the partition leaders. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { NodeServices } from '../../membership/services.ts'
import { type LogPositionsDeps, lookUpPositions, type PositionQuery } from '../../records/log-positions.ts'
import { selectSeries } from '../../records/series-selection.ts'
import type { GroupCoordinator } from '../coordinator.ts'
import { groupConfigOf } from '../group-config.ts'
import type { GroupState, StoredOffset } from '../group-state.ts'
import { type GroupLag, lagOf, type PartitionLag } from '../lag.ts'
import type { LiveGroup } from '../live-group.ts'
import { type PartitionKey, partitionOf, topicIdOf } from '../partition-keys.ts'
import { holdersOf } from '../readers.ts'
import { liveOffsets, type TopicView } from '../topic-view.ts'

export type GroupLagDeps = Pick<NodeServices, 'time' | 'view'> & LogPositionsDeps & { readonly groups: GroupCoordinator }

/** Returns lag by group id. Results are cached for one second, or until one of the groups changes. */
export function recentLags(broker: GroupLagDeps, groups: readonly LiveGroup[]): Promise<ReadonlyMap<string, GroupLag>> {
  const name = groups.map(({ state, writtenOffset }) => `${writtenOffset} ${state.group}`).join('\n')
  return broker.groups.lags.get(name, () => {
    const states = groups.map(({ state }) => state)
    return groupLags(broker, states, (state) => partitionsOf(state, broker.groups.topics))
  })
}

export interface GroupMetric extends PartitionLag {
  readonly group: string
  readonly topic: string
  readonly partition: number
  readonly isPaused: boolean
}

export interface GroupMetrics {
  /** The lag of each group in each partition. Partitions whose leader did not respond are omitted. */
  readonly metrics: readonly GroupMetric[]
  readonly groupCount: number
  readonly memberCount: number
  /** The number of partitions omitted because of `limits.group_metrics`. */
  readonly unnamedCount: number
}

/** Per-partition lag of the groups that this node coordinates, for `/metrics`. The values match those of DescribeGroups. */
export async function groupMetrics(broker: GroupLagDeps): Promise<GroupMetrics> {
  const states = broker.groups.shards().flatMap((shard) => [...shard.entities.values()].map(({ state }) => state))
  const { topics } = broker.groups
  const max = broker.config.limits.groupMetricsMax
  const unnamedCount = Math.max(0, states.reduce((sum, state) => sum + partitionsOf(state, topics).length, 0) - max)
  const lags = await broker.groups.lags.get(' ', () => selectedLags(broker, states, max))
  const metrics = states.flatMap(({ group }) => {
    const { paused: isPaused } = groupConfigOf(broker.view.image, group)
    return [...(lags.get(group) ?? [])].flatMap(([key, lag]) => {
      const topic = topics.byId(topicIdOf(key))?.name
      return topic === undefined || TidemarkError.is(lag) ? [] : [{ group, topic, partition: partitionOf(key), isPaused, ...lag }]
    })
  })
  const memberCount = states.reduce((sum, { members, classic }) => sum + members.size + (classic?.members.length ?? 0), 0)
  return { metrics, groupCount: states.length, memberCount, unnamedCount }
}

/**
 * Returns the lag in at most `max` partitions. Prefers the longest stalls and the largest backlogs, except in groups that are paused or have
 * been unused for so long that they may be abandoned.
 */
async function selectedLags(broker: GroupLagDeps, states: readonly GroupState[], max: number): Promise<ReadonlyMap<string, GroupLag>> {
  const { topics } = broker.groups
  const { image } = broker.view
  const nowMs = broker.time.atMost()
  const candidates = states.flatMap((state) => {
    const { group, offsets } = state
    const { paused: isPaused } = groupConfigOf(image, group)
    const isEmpty = state.emptySinceMs > 0 && !image.routes.has(group)
    return partitionsOf(state, topics).map((key) => {
      const { offset: startOffset = 0, progressTimeMs = 0, commitTimeMs = 0 } = offsets.get(key) ?? {}
      const isUnused = isEmpty && nowMs - Math.max(commitTimeMs, state.emptySinceMs) >= broker.groups.offsetIdleMs
      // The lookup for a deleted topic fails, so its partitions have no backlog.
      const topic = image.topicNamesById.get(topicIdOf(key)) ?? ''
      return { group, topic, partition: partitionOf(key), startOffset, key, progressTimeMs, isInactive: isPaused || isUnused }
    })
  })
  const selected = await selectSeries(broker, candidates, max, [
    ({ isInactive, progressTimeMs }, backlog) => (isInactive || backlog === 0 ? 0 : nowMs - progressTimeMs),
    ({ isInactive }, backlog) => (isInactive ? 0 : backlog),
  ])
  const byGroup = Map.groupBy(selected, ({ group }) => group)
  return groupLags(broker, states, ({ group }) => byGroup.get(group)?.map(({ key }) => key) ?? [])
}

/** Returns lag by group id, in the partitions that `keysOf` returns. Sends one request per leader for all groups. */
async function groupLags(
  broker: GroupLagDeps,
  states: readonly GroupState[],
  keysOf: (state: GroupState) => readonly PartitionKey[],
): Promise<ReadonlyMap<string, GroupLag>> {
  const lags = new Map<string, Map<PartitionKey, PartitionLag | TidemarkError>>()
  const requested: { readonly state: GroupState; readonly key: PartitionKey; readonly stored: StoredOffset | undefined }[] = []
  const queries: PositionQuery[] = []
  for (const state of states) {
    const lag = new Map<PartitionKey, PartitionLag | TidemarkError>()
    lags.set(state.group, lag)
    for (const key of keysOf(state)) {
      const topic = broker.groups.topics.byId(topicIdOf(key))?.name
      const stored = state.offsets.get(key)
      if (topic === undefined) lag.set(key, new TidemarkError('UNKNOWN_TOPIC_ID', 'the topic was deleted'))
      else {
        requested.push({ state, key, stored })
        queries.push({ topic, partition: partitionOf(key), target: { kind: 'offset', offset: stored?.offset ?? 0 } })
      }
    }
  }
  const positions = await lookUpPositions(broker, queries)
  const nowMs = broker.time.atMost()
  requested.forEach(({ state, key, stored }, index) => {
    const position = positions[index]
    if (position !== undefined) lags.get(state.group)?.set(key, TidemarkError.is(position) ? position : lagOf(stored, position, nowMs))
  })
  return lags
}

/** The partitions that have a committed offset or an owner. */
export function partitionsOf(state: GroupState, topics: TopicView): PartitionKey[] {
  return [...new Set([...liveOffsets(state, topics).map(([key]) => key), ...holdersOf(state, topics).keys()])]
}
