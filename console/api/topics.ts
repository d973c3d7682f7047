/** Topic metadata, combined with the offsets and sizes of the partition logs. */
import type { PartitionDescription, TopicDescription } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { numberOf, partitionList } from '../parts/format.ts'
import { call, checked, type Json } from './call.ts'
import { reportGap } from './gaps.ts'
import { logsOf, type PartitionLog } from './nodes.ts'
import { countOffsets } from './offsets.ts'

export interface Topic {
  readonly about: Json<TopicDescription>
  readonly partitions: readonly Partition[]
  readonly records: number
  readonly sizeBytes: number
  readonly trouble: string | undefined
}

export interface Partition {
  readonly about: Json<PartitionDescription>
  /** The offsets and size of the partition's log, as reported by its leader. Undefined if no leader has responded. */
  readonly log: PartitionLog | undefined
}

export async function topicsOf(signal: AbortSignal): Promise<readonly Topic[]> {
  const [{ topics }, logs] = await Promise.all([call('Cluster', 'describeTopics', { all: true }, { signal }), logsOf(undefined, signal)])
  const byTopic = Map.groupBy(logs, ({ topic }) => topic)
  const all = topics.map((about) => topicWith(about, byTopic.get(about.name) ?? []))
  if (all.some((topic) => unavailableOf(topic).length > 0)) reportGap(signal, 'Records and sizes do not include unavailable partitions.')
  return all
}

export async function topicNamed(name: string, signal: AbortSignal): Promise<Topic> {
  const [{ topics }, logs] = await Promise.all([call('Cluster', 'describeTopics', { topics: [name] }, { signal }), logsOf(name, signal)])
  const topic = topicWith(checked(topics[0]), logs)
  const unavailable = unavailableOf(topic)
  if (unavailable.length > 0) reportGap(signal, `No leader has responded for ${partitionList(unavailable)}.`)
  return topic
}

function unavailableOf({ partitions }: Pick<Topic, 'partitions'>): readonly number[] {
  return partitions.filter(({ log }) => log === undefined).map(({ about }) => numberOf(about.partition))
}

function topicWith(about: Json<TopicDescription>, logs: readonly PartitionLog[]): Topic {
  const byNumber = new Map(logs.map((log) => [log.partition, log]))
  const partitions = about.partitions.map((partition) => ({ about: partition, log: byNumber.get(partition.partition) }))
  const unavailable = unavailableOf({ partitions }).length
  return {
    about,
    partitions,
    records: logs.reduce((sum, log) => sum + recordsOf(log), 0),
    sizeBytes: logs.reduce((sum, { sizeBytes }) => sum + numberOf(sizeBytes), 0),
    trouble: replicaProblemOf(about.partitions) ?? (unavailable > 0 ? `${unavailable} unavailable` : undefined),
  }
}

/** Returns the number of records in a partition, computed from its offset range. A compacted topic may hold fewer. */
export function recordsOf(log: PartitionLog | undefined): number {
  return log === undefined ? 0 : countOffsets(log.gaps, numberOf(log.logStartOffset), numberOf(log.highWatermark))
}

/** A short description of leaderless or under-replicated partitions. Undefined if there are none. */
export function replicaProblemOf(partitions: readonly Json<PartitionDescription>[]): string | undefined {
  const leaderless = partitions.filter(({ leader }) => Number(leader) < 0).length
  if (leaderless > 0) return `${leaderless} without a leader`
  const behind = partitions.filter(({ isr, replicas }) => isr.length < replicas.length).length
  return behind > 0 ? `${behind} under-replicated` : undefined
}
