/**
 * Which topics, groups and queues a caller may include in a transaction. The permissions are checked again at every commit, whether it
 * comes from the client library, the HTTP API or a Kafka producer.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import type { Access } from '../../access/access.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import { internalTopicError } from '../../records/operations/produce.ts'
import { groupOf, type Participant } from '../participants.ts'

type Deps = Pick<PartitionServices, 'catchUp' | 'view'>

/** Returns each participant with its topic id, or the reason why the caller cannot include it in a transaction. */
export async function checkParticipants(
  access: Access,
  broker: Deps,
  participants: readonly Participant[],
): Promise<(Participant | TidemarkError)[]> {
  await broker.catchUp.ensureAll(
    participants.flatMap((one) => (one.kind === 'group' ? [] : [{ partition: 0, ...one, topicId: one.topicId || undefined }])),
  )
  return participants.map((participant) => checkParticipant(access, broker, participant))
}

/** Returns the error for the first permission on a participant that the caller lacks. */
export function missingPermission(access: Access, participants: Iterable<Participant>): TidemarkError | undefined {
  try {
    for (const participant of participants) authorizeParticipant(access, participant)
    return undefined
  } catch (error) {
    return TidemarkError.from(error)
  }
}

function authorizeParticipant(access: Access, participant: Participant): void {
  const group = groupOf(participant)
  if (group !== undefined) access.check('read', 'group', group)
  if (participant.kind !== 'group') access.check(group === undefined ? 'write' : 'read', 'topic', participant.topic)
}

function checkParticipant(access: Access, { view }: Deps, participant: Participant): Participant | TidemarkError {
  try {
    authorizeParticipant(access, participant)
    if ('group' in participant) validateGroupId(participant.group)
    if (participant.kind === 'group') return participant
    const { topic, topicId } = participant
    if (isInternalTopic(topic)) throw internalTopicError(topic)
    const metadata = view.image.topics.get(topic)
    if (metadata === undefined) throw invalidRequest(`no topic named ${JSON.stringify(topic.slice(0, 300))}`, 'UNKNOWN_TOPIC')
    if (topicId !== '' && topicId !== metadata.topicId)
      throw invalidRequest(`topic ${topic} was deleted and created again`, 'UNKNOWN_TOPIC_ID')
    if ('partition' in participant && metadata.partitions[participant.partition] === undefined)
      throw invalidRequest(`topic ${topic} has no partition ${participant.partition}`, 'UNKNOWN_PARTITION')
    return { ...participant, topicId: metadata.topicId }
  } catch (error) {
    return TidemarkError.from(error)
  }
}
