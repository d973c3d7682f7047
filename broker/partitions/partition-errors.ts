/** The errors that a partition returns. Each message names the partition and the relevant values. */
import type { PartitionMetadata } from '../../controller/metadata/image.ts'
import { type LeaderHint, TidemarkError } from '../../protocol/errors.ts'

export interface Address {
  readonly host: string
  readonly port: number
}

/** A failover creates these errors for thousands of partitions in one turn, and capturing their stack traces would take most of it. */
export function leadershipError(...parameters: ConstructorParameters<typeof TidemarkError>): TidemarkError {
  const limit = Error.stackTraceLimit
  Error.stackTraceLimit = 0
  const error = new TidemarkError(...parameters)
  Error.stackTraceLimit = limit
  return error
}

export function notLeader(
  partitionName: string,
  nodeId: number,
  { leader, leaderEpoch }: PartitionMetadata,
  address: Address | undefined,
): TidemarkError {
  if (leader < 0)
    return leadershipError('LEADER_NOT_AVAILABLE', `${partitionName} has no leader at the moment`, {
      retryAfterMs: 20,
      outcome: 'failed',
    })
  if (leader === nodeId)
    return leadershipError('LEADER_NOT_AVAILABLE', `node ${nodeId} is about to become the leader of ${partitionName}`, {
      retryAfterMs: 50,
      outcome: 'failed',
    })
  const hint: LeaderHint | undefined = address && { nodeId: leader, leaderEpoch, host: address.host, port: address.port }
  return leadershipError('NOT_LEADER', `node ${leader} is the leader of ${partitionName}, not node ${nodeId}`, {
    outcome: 'failed',
    ...(hint && { leader: hint }),
  })
}

/** The error for clients when the local replica is corrupt and leadership is about to move to another replica. */
export function replicaCorrupt(partitionName: string): TidemarkError {
  return new TidemarkError(
    'LEADER_NOT_AVAILABLE',
    `${partitionName} is corrupt on this node, and another replica is about to become the leader`,
    {
      retryAfterMs: 50,
      outcome: 'failed',
    },
  )
}

/** The error for clients when this node's disk has failed and leadership is about to move to another replica. */
export function recordsLost(partitionName: string, nodeId: number): TidemarkError {
  return new TidemarkError(
    'LEADER_NOT_AVAILABLE',
    `node ${nodeId} has lost records of ${partitionName}, and another replica is about to become the leader`,
    {
      retryAfterMs: 50,
      outcome: 'failed',
    },
  )
}

export function wrongEpoch(partitionName: string, requested: number, current: number): TidemarkError {
  const code = requested < current ? 'FENCED_LEADER_EPOCH' : 'UNKNOWN_LEADER_EPOCH'
  return leadershipError(code, `the request is for leader epoch ${requested} of ${partitionName}, which is in epoch ${current}`, {
    outcome: 'failed',
  })
}

export function noReplica(partitionName: string, nodeId: number): TidemarkError {
  return new TidemarkError('INELIGIBLE_REPLICA', `node ${nodeId} has no replica of ${partitionName}`)
}

/** Marks an error as indeterminate, for a request whose records were already appended and may still be committed. */
export function afterAppend({ code, message, leader }: TidemarkError): TidemarkError {
  return leadershipError(code, message, { leader, outcome: 'indeterminate' })
}

export function watermarkUnknown(partitionName: string, nodeId: number): TidemarkError {
  return new TidemarkError(
    'OFFSET_NOT_AVAILABLE',
    `node ${nodeId} has only just become the leader of ${partitionName}, and does not know its high watermark yet`,
    {
      retryAfterMs: 20,
      outcome: 'failed',
    },
  )
}

export function leadershipUnknown(partitionName: string, nodeId: number): TidemarkError {
  return new TidemarkError(
    'OFFSET_NOT_AVAILABLE',
    `node ${nodeId} cannot confirm that it is still the leader of ${partitionName}, so its end offset may be stale`,
    {
      retryAfterMs: 100,
      outcome: 'failed',
    },
  )
}

export function notEnoughReplicas(partitionName: string, inSync: number, minIsr: number): TidemarkError {
  return new TidemarkError('NOT_ENOUGH_REPLICAS', `${partitionName} has ${inSync} in-sync replicas and needs ${minIsr}`, {
    outcome: 'failed',
  })
}

export function notEnoughReplicasAfterAppend(partitionName: string, inSync: number, minIsr: number): TidemarkError {
  const message = `${partitionName} has ${inSync} in-sync replicas and needs ${minIsr}; the records were written and may still be committed`
  return new TidemarkError('NOT_ENOUGH_REPLICAS_AFTER_APPEND', message, { outcome: 'indeterminate' })
}

export function timedOut(partitionName: string): TidemarkError {
  return new TidemarkError('REQUEST_TIMED_OUT', `${partitionName} did not commit the records in time; they may still be committed`, {
    outcome: 'indeterminate',
  })
}

/** The metadata of a partition that has no replica on this node. */
export interface RemotePartition {
  readonly topicId: string
  readonly leader: number
  readonly leaderEpoch: number
}

export function notHere(requested: {
  readonly topic: string
  readonly partition: number
  readonly topicId: string | undefined
  readonly nodeId: number
  readonly known: RemotePartition | undefined
  /** The address of the partition's leader. */
  readonly address: Address | undefined
  /** True if this node has other partitions of the topic. */
  readonly hasTopic: boolean
}): TidemarkError {
  const { topic, partition, topicId, nodeId, known, address, hasTopic } = requested
  if (known !== undefined && (topicId === undefined || topicId === known.topicId)) {
    return new TidemarkError('NOT_LEADER', `${topic}-${partition} is not on node ${nodeId}`, {
      outcome: 'failed',
      leader: address && { nodeId: known.leader, leaderEpoch: known.leaderEpoch, ...address },
    })
  }
  if (hasTopic) return new TidemarkError('UNKNOWN_PARTITION', `topic ${topic} has no partition ${partition}`, { outcome: 'failed' })
  // A client that sends a topic id has seen the topic, so either this node's metadata is behind or the topic was deleted.
  const code = topicId === undefined ? 'UNKNOWN_TOPIC' : 'UNKNOWN_TOPIC_ID'
  return leadershipError(code, `no topic named ${JSON.stringify(topic)}`, { outcome: 'failed' })
}

export function loadingFromArchive(name: string): TidemarkError {
  const message = `${name} is being loaded from the archive; \`tidemark archive status\` shows the progress`
  return new TidemarkError('LEADER_NOT_AVAILABLE', message, { retryAfterMs: 50, outcome: 'failed' })
}

export function sealed(name: string): TidemarkError {
  return new TidemarkError('LEADER_NOT_AVAILABLE', `${name} accepts no records, because its topic is being deleted`, { outcome: 'failed' })
}

export function followerDiskFull(name: string, nodeId: number): TidemarkError {
  const message = `${name} needs its replica on node ${nodeId} for min.insync.replicas, but the disk of that node is full`
  return new TidemarkError('DISK_FULL', message, { retryAfterMs: 1000, outcome: 'failed' })
}
