/** Leader elections requested by an operator. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord, PartitionRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { ElectLeaderResult, RequestOf, ResponseOf } from '../requests/requests.ts'
import { type Decision, decideEntry, repeatChecker } from './decision.ts'
import type { MetadataImage, PartitionMetadata, TopicMetadata } from './image.ts'
import { chooseLeader, type ReportedLogsOf } from './log-comparison.ts'
import { anyTopic, checkUnchanged, existingPartition } from './lookup.ts'
import { changePartition, type Election, isFitToLead, type NodeStates, nodeStates } from './partition-change.ts'

interface Candidate {
  readonly name: string
  readonly partition: number
}

/** A request without topics applies to all, or to those in `among`. */
export function electLeaders(
  image: MetadataImage,
  { type: election, topics, asOfVersion }: RequestOf<'electLeaders'>,
  logsOf?: ReportedLogsOf,
  among: readonly string[] = [...image.topics.keys()],
): Decision<ResponseOf<'electLeaders'>> {
  if (election === undefined) throw new TidemarkError('INVALID_REQUEST', 'unknown election type')
  const nodes = nodeStates(image)
  const records: MetadataRecord[] = []
  const elect = ({ name, partition }: Candidate): ElectLeaderResult => {
    const topic = anyTopic(image, name)
    checkUnchanged(`${name}-${partition}`, existingPartition(topic, partition).changedVersion, asOfVersion)
    const { record, state } = electLeader(topic, partition, election, nodes, logsOf)
    records.push(record)
    return { topic: name, partition, error: undefined, leader: state.leader }
  }
  const named = topics.flatMap(({ topic, partitions }) => {
    const numbers = partitions.length > 0 ? partitions : [...(image.topics.get(topic)?.partitions.keys() ?? [0])]
    return numbers.map((partition): Candidate => ({ name: topic, partition }))
  })
  const candidates =
    topics.length > 0
      ? named
      : among.flatMap((name) => image.topics.get(name) ?? []).flatMap((topic) => partitionsNeedingElection(topic, election, nodes))
  const keyOf = ({ name, partition }: Candidate): string => `${name}-${partition}`
  const checkUnique = repeatChecker('partition', candidates.map(keyOf))
  const partitions = candidates.map((candidate) =>
    decideEntry(
      () => {
        checkUnique(keyOf(candidate))
        return elect(candidate)
      },
      (error) => ({
        topic: candidate.name,
        partition: candidate.partition,
        error,
        leader: image.topics.get(candidate.name)?.partitions[candidate.partition]?.leader ?? -1,
      }),
    ),
  )
  return { records, response: { partitions } }
}

/** Whether the preferred replica is eligible to lead but is not the leader. */
export function wantsPreferred({ replicas: [preferred], isr, leader }: PartitionMetadata, nodes: NodeStates): boolean {
  return preferred !== undefined && leader !== preferred && isr.includes(preferred) && isFitToLead(preferred, nodes)
}

function partitionsNeedingElection(topic: TopicMetadata, election: Election, nodes: NodeStates): Candidate[] {
  return topic.partitions.flatMap((state, partition) => {
    const needsElection =
      election === 'preferred' ? wantsPreferred(state, nodes) : state.leader === -1 && state.replicas.some(nodes.mayLead)
    return needsElection ? { name: topic.name, partition } : []
  })
}

/**
 * Elects a leader for one partition. Throws `ELECTION_NOT_NEEDED` if the partition already has a suitable leader, or
 * `ELIGIBLE_LEADERS_NOT_AVAILABLE` if no replica can take over.
 */
function electLeader(
  topic: TopicMetadata,
  partition: number,
  election: Election,
  nodes: NodeStates,
  logsOf: ReportedLogsOf | undefined,
): { record: MetadataRecord; state: PartitionRecord } {
  const where = `${topic.name}-${partition}`
  const before = existingPartition(topic, partition)
  const { leader, replicas } = before
  if (election === 'preferred' ? leader === replicas[0] : leader !== -1)
    throw new TidemarkError('ELECTION_NOT_NEEDED', `no election is needed: node ${leader} already leads ${where}`)
  const isUnverified = election === 'unclean'
  const logs = isUnverified ? logsOf?.(topic.topicId, partition, before) : undefined
  const record = changePartition(topic, partition, { election, isUnverified, chosen: logs && chooseLeader(before, logs, nodes) }, nodes)
  const state = record?.record?.$case === 'partition' ? record.record.value : undefined
  const isElected = state !== undefined && (election === 'preferred' ? state.leader === state.replicas[0] : state.leader >= 0)
  if (record === undefined || !isElected)
    throw new TidemarkError(
      'ELIGIBLE_LEADERS_NOT_AVAILABLE',
      election === 'preferred'
        ? `node ${replicas[0]} is not in sync for ${where}, is shutting down, is degraded, or has a full disk`
        : `none of the nodes with a replica of ${where} (${replicas.join(', ')}) is alive`,
    )
  return { record, state }
}
