/**
 * Which topics, groups and queues a caller may include in a transaction. The check runs again at every commit, whether it comes from the
 * client library, the HTTP API or a Kafka producer.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { isInternalTopic } from '../../../protocol/internal-topics.ts'
import { validateGroupId } from '../../../protocol/names.ts'
import type { Access } from '../../access/access.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import { internalTopicError } from '../../records/operations/produce.ts'
import type { Participant } from '../participants.ts'

type Deps = Pick<PartitionServices, 'catchUp' | 'view'>

/** Returns each participant with its topic id, or the reason why the caller cannot include it in a transaction. */
export async function checkParticipants(
  access: Access,
  broker: Deps,
  participants: readonly Participant[],
): Promise<(Participant | TidemarkError)[]> {
  await syncParticipants(broker, participants)
  return participants.map((participant) => checkParticipant(access, broker, participant))
}

/** Synchronizes the metadata if this node does not know a participant's partition, so that a new topic is not taken for a deleted one. */
export function syncParticipants({ catchUp }: Deps, participants: readonly Participant[]): Promise<void> {
  return catchUp.ensureAll(participants.flatMap((one) => (one.kind === 'group' ? [] : [{ ...one, topicId: one.topicId || undefined }])))
}

/** Like `checkParticipants`, for one participant. Call `syncParticipants` first. */
export function checkParticipant(access: Access, { view }: Deps, participant: Participant): Participant | TidemarkError {
  try {
    if (participant.kind !== 'partition') {
      access.check('read', 'group', participant.group)
      validateGroupId(participant.group)
    }
    if (participant.kind === 'group') return participant
    const { kind, topic, topicId, partition } = participant
    access.check(kind === 'queue' ? 'read' : 'write', 'topic', topic)
    if (isInternalTopic(topic)) throw internalTopicError(topic)
    const metadata = view.image.topics.get(topic)
    if (metadata === undefined) throw invalidRequest(`no topic named ${JSON.stringify(topic.slice(0, 300))}`, 'UNKNOWN_TOPIC')
    if (topicId !== '' && topicId !== metadata.topicId)
      throw invalidRequest(`topic ${topic} was deleted and created again`, 'UNKNOWN_TOPIC_ID')
    if (metadata.partitions[partition] === undefined)
      throw invalidRequest(`topic ${topic} has no partition ${partition}`, 'UNKNOWN_PARTITION')
    return { ...participant, topicId: metadata.topicId }
  } catch (error) {
    return TidemarkError.from(error)
  }
}
