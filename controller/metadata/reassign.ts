/**
 * Partition reassignment. Pure.
 *
 * ```
 * replicas 1 2 3, target 1 2 4:  replicas 1 2 4 3   adding 4   removing 3      the replica set grows
 * 4 is in sync:                  replicas 1 2 4                                it shrinks, in the change that adds 4 to the ISR
 * ```
 *
 * The original replicas are `replicas` minus `adding`, and cancelling is a reassignment back to them. An added replica that is already in
 * sync is removed like any other, only once enough others are in sync. Until then it is in both `adding` and `removing`.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { machinesIn } from './machines.ts'
import type { ReassignPartition, ReassignResult, RequestOf, ResponseOf } from '../requests/requests.ts'
import { applyBatch } from './apply.ts'
import { setMinIsr } from './configs.ts'
import { type Decision, decideEntry, repeatChecker } from './decision.ts'
import { chooseReplicas, supportedDefaultReplicas } from './default-replicas.ts'
import type { MetadataImage, PartitionMetadata, TopicMetadata } from './image.ts'
import { anyTopic, checkUnchanged, existingPartition, isReassigning, minInsyncOf, targetReplicas } from './lookup.ts'
import { changePartition, nodeStates, type PartitionUpdate } from './partition-change.ts'
import { nextMoveThrottle, reassignmentRateOf } from './throttles.ts'
import { REPLICAS_USUAL } from './topic-defaults.ts'

export function reassign(image: MetadataImage, request: RequestOf<'reassign'>): Decision<ResponseOf<'reassign'>> {
  const chosen = request.choice && chooseReplicas(image, request.choice)
  const records: MetadataRecord[] = chosen?.records ?? []
  const nodes = nodeStates(image)
  /** The image including the `min.insync.replicas` changes that earlier entries made to internal topics. */
  let draft = image
  const keyOf = ({ topic, partition }: ReassignPartition): string => `${topic}-${partition}`
  const checkUnique = repeatChecker('partition', request.partitions.map(keyOf))
  const partitions = request.partitions.map((entry) =>
    decideEntry<ReassignResult>(
      () => {
        checkUnique(keyOf(entry))
        const before = existingPartition(anyTopic(draft, entry.topic), entry.partition)
        checkUnchanged(keyOf(entry), existingPartition(anyTopic(image, entry.topic), entry.partition).changedVersion, request.asOfVersion)
        if (entry.replicas.length > 0) checkTarget(image, entry)
        else if (!isReassigning(before))
          throw new TidemarkError('NO_REASSIGNMENT_IN_PROGRESS', `${keyOf(entry)} has no reassignment in progress to cancel`)
        const target = entry.replicas.length > 0 ? entry.replicas : originalReplicas(before)
        const moveThrottle = nextMoveThrottle(before.moveThrottle, entry.throttleBytesPerSecond)
        const lowered = lowerMinIsr(draft, anyTopic(draft, entry.topic), entry.partition, target)
        if (lowered.length > 0) draft = applyBatch(draft, draft.version, { records: lowered }).image
        const topic = anyTopic(draft, entry.topic)
        const record = changePartition(
          topic,
          entry.partition,
          { ...reassignmentTo(existingPartition(topic, entry.partition), target), moveThrottle, forceRecord: true },
          nodes,
        )
        records.push(...lowered, ...(record === undefined ? [] : [record]), ...chosenFactorRecords(image, topic, before, target))
        return { topic: entry.topic, partition: entry.partition, error: undefined }
      },
      (error) => ({ topic: entry.topic, partition: entry.partition, error }),
    ),
  )
  return { records, response: { partitions, ...(chosen && { chosen: { names: chosen.names } }) } }
}

/** An operator who changes a partition to fewer than the standard replicas has chosen that number, so the topic is not raised. */
function chosenFactorRecords(
  image: MetadataImage,
  topic: TopicMetadata,
  before: PartitionMetadata,
  target: readonly number[],
): MetadataRecord[] {
  const isChosen = target.length < REPLICAS_USUAL && target.length !== targetReplicas(before).length
  return isChosen && !topic.internal && topic.hasDefaultReplicas !== false ? supportedDefaultReplicas(image, topic.topicId, false) : []
}

export function listReassignments(image: MetadataImage): ResponseOf<'listReassignments'> {
  const topics = [...image.topics.values()].sort((a, b) => (a.name < b.name ? -1 : 1))
  const partitions = topics.flatMap((topic) =>
    topic.partitions.flatMap((state, partition) =>
      isReassigning(state)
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

/** Returns the update that starts a reassignment to `target` (preferred leader first), replacing any reassignment in progress. */
export function reassignmentTo(before: PartitionMetadata, target: readonly number[]): PartitionUpdate {
  const origin = originalReplicas(before)
  const isComplete = (id: number): boolean => before.isr.includes(id) || before.elr.includes(id)
  // Keep the original replicas and all complete ones until the reassignment finishes. A replica that an earlier reassignment added and that
  // has not caught up is dropped immediately.
  const others = before.replicas.filter((id) => !target.includes(id) && (origin.includes(id) || isComplete(id)))
  const replicas = [...target, ...others]
  return { replicas, addingReplicas: replicas.filter((id) => !origin.includes(id)), removingReplicas: others }
}

/**
 * Returns the replicas that the partition had before the current reassignment. Their original order, and so the preferred leader, cannot be
 * recovered, because a reassignment lists the replicas being removed last.
 */
export function originalReplicas({ replicas, addingReplicas }: PartitionMetadata): number[] {
  return replicas.filter((id) => !addingReplicas.includes(id))
}

/**
 * Handles a reassignment to fewer replicas than `min.insync.replicas`. For an internal topic, whose settings an operator cannot change,
 * returns the records that lower the setting. For other topics, throws `INVALID_REPLICA_ASSIGNMENT` if the effective minimum would drop.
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

/** Throws `INVALID_REPLICA_ASSIGNMENT` if one of the nodes cannot host a replica, or two share a machine. */
export function checkTarget(image: MetadataImage, { topic, partition, replicas }: ReassignPartition): void {
  const reject = (problem: string): never => {
    throw new TidemarkError(
      'INVALID_REPLICA_ASSIGNMENT',
      `${topic}-${partition} cannot have its replicas on ${replicas.join(', ')}: ${problem}`,
    )
  }
  if (new Set(replicas).size !== replicas.length) reject('a node is named more than once')
  for (const nodeId of replicas) {
    const node = image.nodes.get(nodeId)
    if (node === undefined) reject(`node ${nodeId} is not part of the cluster`)
    else if (!node.roles.includes('broker')) reject(`node ${nodeId} is not a broker`)
    else if (node.draining) reject(`node ${nodeId} is being drained`)
  }
  for (const same of Map.groupBy(replicas, machinesIn(image)).values())
    if (same.length > 1) reject(`nodes ${same.join(' and ')} run on the same machine`)
}
