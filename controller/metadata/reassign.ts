/**
 * Moving replicas to other nodes. Pure.
 *
 * ```
 * replicas 1 2 3, wanted 1 2 4:  replicas 1 2 4 3   adding 4   removing 3      grows
 * 4 is in sync:                  replicas 1 2 4                                shrinks, in the change that brings 4 into the ISR
 * ```
 *
 * `replicas` without `adding` is where they were, and to give a move up is to move back there. A replica that had come into sync for the
 * move goes like any other: not before enough others are in sync. Until then it is in both `adding` and `removing`.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { ListReassignmentsResponse, ReassignPartition, ReassignRequest, ReassignResponse, ReassignResult } from '../requests.ts'
import { applyBatch } from './apply.ts'
import { setMinIsr } from './configs.ts'
import { type Decision, decideEntry, repeatChecker } from './decision.ts'
import type { MetadataImage, PartitionMetadata, TopicMetadata } from './image.ts'
import { anyTopic, checkUnchanged, existingPartition, isMoving, minInsyncOf, targetReplicas } from './lookup.ts'
import { changePartition, nodeStates, type WantedChange } from './partition-change.ts'
import { nextMoveThrottle, reassignmentRateOf } from './throttles.ts'

export function reassign(image: MetadataImage, request: ReassignRequest): Decision<ReassignResponse> {
  const records: MetadataRecord[] = []
  const nodes = nodeStates(image)
  /** The image with the minimum in sync that the entries so far have given to internal topics. */
  let present = image
  const keyOf = ({ topic, partition }: ReassignPartition): string => `${topic}-${partition}`
  const refuseRepeated = repeatChecker('partition', request.partitions.map(keyOf))
  const partitions = request.partitions.map((wanted) =>
    decideEntry<ReassignResult>(
      () => {
        refuseRepeated(keyOf(wanted))
        const before = existingPartition(anyTopic(present, wanted.topic), wanted.partition)
        checkUnchanged(
          keyOf(wanted),
          existingPartition(anyTopic(image, wanted.topic), wanted.partition).changedVersion,
          request.asOfVersion,
        )
        if (wanted.replicas.length > 0) checkTarget(image, wanted)
        else if (!isMoving(before))
          throw new TidemarkError('NO_REASSIGNMENT_IN_PROGRESS', `${keyOf(wanted)} is not being moved, there is nothing to give up`)
        const target = wanted.replicas.length > 0 ? wanted.replicas : originalReplicas(before)
        const moveThrottle = nextMoveThrottle(image, before.moveThrottle, wanted.throttleBytesPerSecond)
        const lowered = lowerMinIsr(present, anyTopic(present, wanted.topic), wanted.partition, target)
        if (lowered.length > 0) present = applyBatch(present, present.version, { records: lowered }).image
        const topic = anyTopic(present, wanted.topic)
        const record = changePartition(
          topic,
          wanted.partition,
          { ...moveTo(existingPartition(topic, wanted.partition), target), moveThrottle, isNoted: true },
          nodes,
        )
        records.push(...lowered, ...(record === undefined ? [] : [record]))
        return { topic: wanted.topic, partition: wanted.partition, error: undefined }
      },
      (error) => ({ topic: wanted.topic, partition: wanted.partition, error }),
    ),
  )
  return { records, response: { partitions } }
}

export function listReassignments(image: MetadataImage): ListReassignmentsResponse {
  const topics = [...image.topics.values()].sort((a, b) => (a.name < b.name ? -1 : 1))
  const partitions = topics.flatMap((topic) =>
    topic.partitions.flatMap((state, partition) =>
      isMoving(state)
        ? {
            topic: topic.name,
            partition,
            replicas: state.replicas,
            adding: state.addingReplicas,
            removing: state.removingReplicas,
            isr: state.isr,
            throttleBytesPerSecond: reassignmentRateOf(image, topic, partition),
          }
        : [],
    ),
  )
  return { partitions }
}

/** The change that begins to move the replicas to `target`, the preferred leader first, whatever move is under way. */
export function moveTo(before: PartitionMetadata, target: readonly number[]): WantedChange {
  const origin = originalReplicas(before)
  const mayHaveAll = (id: number): boolean => before.isr.includes(id) || before.elr.includes(id)
  // Replicas that never came into sync go at once.
  const others = before.replicas.filter((id) => !target.includes(id) && (origin.includes(id) || mayHaveAll(id)))
  const replicas = [...target, ...others]
  return { replicas, addingReplicas: replicas.filter((id) => !origin.includes(id)), removingReplicas: others }
}

/**
 * The replicas before the move under way. Those to be removed have come last in the order since, so the former preferred leader is not
 * known any more.
 */
function originalReplicas({ replicas, addingReplicas }: PartitionMetadata): number[] {
  return replicas.filter((id) => !addingReplicas.includes(id))
}

/**
 * Throws `INVALID_REPLICA_ASSIGNMENT` when the move would lower the effective `min.insync.replicas`. For an internal topic, whose settings an
 * operator cannot change, returns the records that lower the minimum instead.
 */
function lowerMinIsr(image: MetadataImage, topic: TopicMetadata, partition: number, target: readonly number[]): MetadataRecord[] {
  if (topic.internal) return target.length < topic.config.minInsyncReplicas ? setMinIsr(image, topic, target.length) : []
  const state = existingPartition(topic, partition)
  if (target.length >= minInsyncOf(topic.config, Math.max(originalReplicas(state).length, targetReplicas(state).length))) return []
  const result = `on ${target.join(', ')} ${topic.name}-${partition} would have ${target.length} ${target.length === 1 ? 'replica' : 'replicas'}`
  const remedy = `name more nodes, or first lower the minimum (tidemark topic alter ${topic.name} -c min.insync.replicas=${target.length})`
  throw new TidemarkError(
    'INVALID_REPLICA_ASSIGNMENT',
    `min.insync.replicas is ${topic.config.minInsyncReplicas}, and ${result}; ${remedy}`,
  )
}

/** Throws `INVALID_REPLICA_ASSIGNMENT` when one of the nodes cannot have a replica. */
export function checkTarget(image: MetadataImage, { topic, partition, replicas }: ReassignPartition): void {
  const refuse = (problem: string): never => {
    throw new TidemarkError(
      'INVALID_REPLICA_ASSIGNMENT',
      `${topic}-${partition} cannot have its replicas on ${replicas.join(', ')}: ${problem}`,
    )
  }
  if (new Set(replicas).size !== replicas.length) refuse('a node is named more than once')
  for (const nodeId of replicas) {
    const node = image.nodes.get(nodeId)
    if (node === undefined) refuse(`node ${nodeId} is not part of the cluster`)
    else if (!node.roles.includes('broker')) refuse(`node ${nodeId} is no broker`)
    else if (node.draining) refuse(`node ${nodeId} is being drained`)
  }
}
