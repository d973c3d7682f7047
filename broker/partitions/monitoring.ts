/** The metrics of replicas, compaction, scrubbing and replication throttles, and the health warnings about partitions. */
import { machinesIn } from '../../controller/metadata/machines.ts'
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { establishedReplicas, requiredIsrSize } from '../../controller/metadata/lookup.ts'
import type { ThrottleDirection } from '../../controller/metadata/throttles.ts'
import type { Access } from '../access/access.ts'
import { labelled, type Metrics, unlabelled } from '../telemetry/metrics.ts'
import { type HealthReason, listedWarnings } from '../telemetry/warnings.ts'
import { fewReplicasMessage, topicsWithFewReplicas } from './few-replicas.ts'
import type { Partition } from './partition.ts'
import type { PartitionServices } from './services.ts'

const DIRECTIONS: readonly ThrottleDirection[] = ['leader', 'follower']

export const METRICS: Metrics<PartitionServices> = [
  unlabelled([
    { name: 'tidemark_node_partitions', help: 'Partitions on this node', read: (broker) => broker.partitions.count },
    {
      name: 'tidemark_node_leader_partitions',
      help: 'Partitions that this node leads',
      read: (broker) => broker.partitions.open().filter(({ isLeader }) => isLeader).length,
    },
    {
      name: 'tidemark_node_failed_partitions',
      help: 'Partitions on this node that could not be opened',
      read: (broker) => broker.partitions.failures().length,
    },
    {
      name: 'tidemark_node_under_replicated_partitions',
      help: 'Partitions that this node leads and that have replicas outside the ISR',
      read: (broker) => underReplicated(broker).length,
    },
    {
      name: 'tidemark_node_under_min_isr_partitions',
      help: 'Partitions that this node leads and whose ISR is smaller than min.insync.replicas',
      read: (broker) => underMinIsr(broker).length,
    },
    {
      name: 'tidemark_cluster_offline_partitions',
      help: 'Partitions of the whole cluster that have no leader, according to the metadata of this node',
      read: offlinePartitionCount,
    },
    {
      name: 'tidemark_compaction_runs_total',
      help: 'Log compactions that completed',
      type: 'counter',
      read: (broker) => broker.counters.compaction.runCount,
    },
    {
      name: 'tidemark_compaction_failed_total',
      help: 'Log compactions that failed',
      type: 'counter',
      read: (broker) => broker.counters.compaction.failedCount,
    },
    {
      name: 'tidemark_compaction_read_bytes_total',
      help: 'Bytes of record batches read by compaction',
      type: 'counter',
      read: (broker) => broker.counters.compaction.readBytes,
    },
    {
      name: 'tidemark_compaction_written_bytes_total',
      help: 'Bytes of record batches written by compaction',
      type: 'counter',
      read: (broker) => broker.counters.compaction.writtenBytes,
    },
    {
      name: 'tidemark_compaction_removed_records_total',
      help: 'Records removed by compaction',
      type: 'counter',
      read: (broker) => broker.counters.compaction.removedRecordCount,
    },
    {
      name: 'tidemark_compaction_seconds_total',
      help: 'Time spent compacting',
      note: 'If it grows by one second per second, raise `limits.compaction_bytes_per_second` (32 MiB).',
      type: 'counter',
      read: (broker) => broker.counters.compaction.totalMs / 1000,
    },
    {
      name: 'tidemark_compaction_damaged_logs',
      help: 'Logs whose compaction has stopped because it found corruption',
      read: (broker) => broker.partitions.open().filter(({ log }) => log.compactor.failure !== undefined).length,
    },
    {
      name: 'tidemark_scrub_bytes_total',
      help: 'Bytes read by the scrubber to detect corruption',
      type: 'counter',
      read: (broker) => broker.counters.scrubbedBytes,
    },
    {
      name: 'tidemark_scrub_passes_total',
      help: 'Complete passes of the scrubber over all data on disk',
      type: 'counter',
      read: (broker) => broker.counters.scrubPassCount,
    },
    {
      name: 'tidemark_replica_damaged_total',
      help: 'Replicas on this node in which corruption was detected',
      type: 'counter',
      read: (broker) => broker.damage()?.foundCount ?? 0,
    },
    {
      name: 'tidemark_replica_damaged',
      help: 'Replicas on this node that are currently corrupt',
      read: (broker) => broker.damage()?.list().length ?? 0,
    },
  ]),
  labelled(
    ({ partitions }) => DIRECTIONS.map((direction) => ({ direction, throttle: partitions.throttles[direction] })),
    ['direction'],
    [
      {
        name: 'tidemark_replication_throttle_bytes_per_second',
        help: 'Rate limit on the replicas that are catching up from this node (leader) or on it (follower); 0 if no replica is throttled',
        read: ({ throttle }) => throttle.bytesPerSecond,
      },
      {
        name: 'tidemark_replication_throttled_bytes_total',
        help: 'Bytes sent (leader) or fetched (follower) under a replication throttle',
        type: 'counter',
        read: ({ throttle }) => throttle.throttledBytes,
      },
    ],
  ),
]

/** Partitions that this node leads without all of their replicas in sync. */
export function underReplicated(broker: Pick<PartitionServices, 'partitions'>): Partition[] {
  return broker.partitions.open().filter(({ isLeader, metadata }) => isLeader && metadata.isr.length < metadata.replicas.length)
}

/** Partitions that this node leads and that reject writes with `NOT_ENOUGH_REPLICAS`. */
function underMinIsr(broker: PartitionServices): Partition[] {
  const machineOf = machinesIn(broker.view.image)
  return underReplicated(broker).filter(
    ({ config, metadata }) => metadata.isr.length < requiredIsrSize(config, establishedReplicas(metadata), metadata.isr, machineOf),
  )
}

/** The number of partitions in the cluster that have no leader. */
function offlinePartitionCount({ view }: PartitionServices): number {
  let count = 0
  for (const { partitions } of view.image.topics.values()) for (const { leader } of partitions) if (leader < 0) count++
  return count
}

export function healthWarnings(access: Access, broker: Pick<PartitionServices, 'config' | 'partitions' | 'view'>): HealthReason[] {
  const exposed = topicsWithFewReplicas(broker).filter(({ name }) => access.allows('describe', 'topic', name))
  return [
    ...partitionerWarnings(access, broker),
    ...listedWarnings('TOO_FEW_REPLICAS', exposed, fewReplicasMessage, 'topics have too few replicas'),
  ]
}

/** One warning for each compacted topic on this node whose writers use different partitioners. */
function partitionerWarnings(access: Access, { partitions, view }: Pick<PartitionServices, 'partitions' | 'view'>): HealthReason[] {
  const mixed = [...Map.groupBy(partitions.open(), ({ topic }) => topic)].flatMap(([name, replicas]) => {
    const topic = view.image.topics.get(name)
    if (topic === undefined || topic.topicId !== replicas[0]?.topicId) return []
    return partitions.keyPlacement.isMixed(topic, replicas) && access.allows('describe', 'topic', name) ? [topic] : []
  })
  return listedWarnings('PARTITIONER_MISMATCH', mixed, messageOf, 'topics have keys in the wrong partition')
}

function messageOf({ name, config: { partitioner } }: TopicMetadata): string {
  const problem = `some writers of the compacted topic ${name} do not follow its setting partitioner=${partitioner}, so a key can be in several partitions and a tombstone may not delete it`
  const remedy =
    partitioner === 'murmur2'
      ? 'Make every Kafka client use murmur2 (librdkafka: partitioner=murmur2_random), and do not choose partitions explicitly'
      : 'Kafka clients cannot follow murmur3 and the setting cannot be changed, so move the data and the writers to a new topic with partitioner=murmur2'
  return `${problem}. ${remedy}. Repeat the affected deletions with \`tidemark table delete\`; see "Kafka producers" in docs/streams/tables.md`
}
