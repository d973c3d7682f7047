/** How far groups are behind. The leaders of their partitions are asked when somebody wants to know. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Broker } from '../../broker.ts'
import { groupConfigOf } from '../group-config.ts'
import type { LiveGroup } from '../live-group.ts'
import type { GroupState, StoredOffset } from '../group-state.ts'
import { type GroupLag, lagOf, type PartitionLag } from '../lag.ts'
import { type PartitionKey, partitionOf, topicIdOf } from '../partition-keys.ts'
import { holdersOf } from '../readers.ts'
import type { TopicView } from '../topic-view.ts'
import { askPositions, type Question } from '../../records/log-positions.ts'
import type { RequestContext } from '../../access/request-context.ts'

/** By group. An answer from within the last second is given again, unless the group has changed since. */
export function recentLags(broker: Broker, groups: readonly LiveGroup[]): Promise<ReadonlyMap<string, GroupLag>> {
  const name = groups.map(({ state, writtenOffset }) => `${writtenOffset} ${state.group}`).join('\n')
  return broker.groups.lags.get(name, () =>
    groupLags(
      broker,
      groups.map(({ state }) => state),
    ),
  )
}

export interface GroupMetric {
  readonly group: string
  readonly topic: string
  readonly partition: number
  readonly lagRecords: number
  readonly lagMs: number
  readonly noProgressMs: number
  /** The group stands still on purpose. */
  readonly isPaused: boolean
}

export interface GroupMetrics {
  /** Partitions whose leader did not answer are left out. */
  readonly metrics: readonly GroupMetric[]
  readonly groupCount: number
  readonly memberCount: number
  /** Partitions of groups that are left out, because there are more than `limits.group_metrics`. */
  readonly unnamedCount: number
}

/** The groups that this node coordinates, partition by partition, for `/metrics`: the same numbers as in their descriptions. */
export async function groupMetrics(_context: RequestContext, broker: Broker): Promise<GroupMetrics> {
  const states = broker.groups.shards().flatMap((shard) => [...shard.entities.values()].map(({ state }) => state))
  const { named, unnamedCount } = choose(states, broker.groups.topics, broker.config.limits.groupMetricsMax)
  const lags = await broker.groups.lags.get(' ', () => groupLags(broker, named))
  const { topics } = broker.groups
  const metrics = named.flatMap(({ group }) => {
    const { paused: isPaused } = groupConfigOf(broker.view.image, group)
    return [...(lags.get(group) ?? [])].flatMap(([key, lag]) => {
      const topic = topics.byId(topicIdOf(key))?.name
      return topic === undefined || TidemarkError.is(lag) ? [] : [{ group, topic, partition: partitionOf(key), isPaused, ...lag }]
    })
  })
  const memberCount = states.reduce((sum, { members, classic }) => sum + members.size + (classic?.members.length ?? 0), 0)
  return { metrics, groupCount: states.length, memberCount, unnamedCount }
}

/** The first groups by id whose partitions fit together. A group is named with all its partitions or not at all. */
function choose(
  states: readonly GroupState[],
  topics: TopicView,
  max: number,
): { readonly named: readonly GroupState[]; readonly unnamedCount: number } {
  let namedCount = 0
  let unnamedCount = 0
  const named = [...states]
    .sort((a, b) => (a.group < b.group ? -1 : 1))
    .filter((state) => {
      const count = partitionsOf(state, topics).length
      const fits = namedCount + count <= max
      if (fits) namedCount += count
      else unnamedCount += count
      return fits
    })
  return { named, unnamedCount }
}

/** By group. Each leader is asked about all of them at once. */
async function groupLags(broker: Broker, states: readonly GroupState[]): Promise<ReadonlyMap<string, GroupLag>> {
  const lags = new Map<string, Map<PartitionKey, PartitionLag | TidemarkError>>()
  const asked: { readonly state: GroupState; readonly key: PartitionKey; readonly stored: StoredOffset | undefined }[] = []
  const questions: Question[] = []
  for (const state of states) {
    const lag = new Map<PartitionKey, PartitionLag | TidemarkError>()
    lags.set(state.group, lag)
    for (const key of partitionsOf(state, broker.groups.topics)) {
      const topic = broker.groups.topics.byId(topicIdOf(key))?.name
      const stored = state.offsets.get(key)
      if (topic === undefined) lag.set(key, new TidemarkError('UNKNOWN_TOPIC_ID', 'the topic was deleted'))
      else {
        asked.push({ state, key, stored })
        questions.push({ topic, partition: partitionOf(key), target: { kind: 'offset', offset: stored?.offset ?? 0 } })
      }
    }
  }
  const positions = await askPositions(broker, questions)
  const nowMs = broker.time.atMost()
  asked.forEach(({ state, key, stored }, index) => {
    const position = positions[index]
    if (position !== undefined) lags.get(state.group)?.set(key, TidemarkError.is(position) ? position : lagOf(stored, position, nowMs))
  })
  return lags
}

/** Every partition the group has an offset of, or that a member of it holds. */
export function partitionsOf(state: GroupState, topics: TopicView): PartitionKey[] {
  return [...new Set([...state.offsets.keys(), ...holdersOf(state, topics).keys()])]
}
