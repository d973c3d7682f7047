/** The participants of a transaction, and their grouped form in requests and records. Pure. */
import type { ParticipantSet } from '../../protocol/gen/tidemark/v1/transactions.ts'

/** A partition that has received records. */
export interface PartitionParticipant {
  readonly kind: 'partition'
  readonly topic: string
  readonly topicId: string
  readonly partition: number
}

/** A consumer group that has pending offsets. */
export interface GroupParticipant {
  readonly kind: 'group'
  readonly group: string
}

/** A partition of a queue that has pending acknowledgements. */
export interface QueueParticipant extends Omit<PartitionParticipant, 'kind'> {
  readonly kind: 'queue'
  readonly group: string
}

/** A batch of delayed records for a topic, named by its offset in the topic's partition of `__scheduled`. */
export interface DelayedParticipant extends Pick<PartitionParticipant, 'topic' | 'topicId'> {
  readonly kind: 'delayed'
  readonly offset: number
}

/** A workflow run that has staged entries. `group` is set if they are from its worker. */
export interface RunParticipant extends Pick<PartitionParticipant, 'topic' | 'topicId'> {
  readonly kind: 'run'
  readonly id: string
  readonly group?: string
}

/** A participant whose pending writes are in the state of a coordinator. */
export type CoordinatedParticipant = GroupParticipant | QueueParticipant | DelayedParticipant | RunParticipant

export type Participant = PartitionParticipant | CoordinatedParticipant

/** Participants by `participantKey`. */
export interface Participants {
  has(key: string): boolean
  values(): Iterable<Participant>
}

/**
 * The participants of a completed transaction, which are kept for days and rarely read. A partition takes a few bytes here, and about 200
 * in a map.
 */
export class PackedParticipants implements Participants {
  readonly #json: string

  constructor(participants: Participants) {
    this.#json = JSON.stringify(toParticipantSets(participants.values()))
  }

  get memoryBytes(): number {
    return this.#json.length
  }

  has(key: string): boolean {
    return this.values().some((participant) => participantKey(participant) === key)
  }

  values(): Participant[] {
    return fromParticipantSets(JSON.parse(this.#json) as ParticipantSet[])
  }
}

const PARTICIPANT_BYTES = 250

export function memoryOfParticipants(participants: Participants & { readonly size?: number }): number {
  return participants instanceof PackedParticipants ? participants.memoryBytes : (participants.size ?? 0) * PARTICIPANT_BYTES
}

export function participantKey(participant: Participant): string {
  if (participant.kind === 'group') return `group ${participant.group}`
  if (participant.kind === 'delayed') return `delayed ${participant.topicId} ${participant.offset}`
  if (participant.kind === 'run') return `run ${participant.topicId} ${participant.group ?? ''} ${participant.id}`
  return `${participant.topicId} ${participant.partition} ${groupOf(participant) ?? ''}`
}

export function participantsOf(participants: Iterable<Participant>): Map<string, Participant> {
  return new Map(Array.from(participants, (participant) => [participantKey(participant), participant]))
}

/** Groups participants by topic and group. The order changes unless those of one set are adjacent. */
export function toParticipantSets(participants: Iterable<Participant>): ParticipantSet[] {
  const sets = new Map<string, ParticipantSet>()
  for (const participant of participants) {
    const { topic, topicId } = participant.kind === 'group' ? { topic: '', topicId: '' } : participant
    const group = groupOf(participant) ?? ''
    const key = `${topicId} ${topic} ${group}`
    const set = sets.get(key) ?? { group, topic, topicId, partitions: [], delayedBatches: [], runs: [] }
    if (participant.kind === 'delayed') set.delayedBatches.push(participant.offset)
    else if (participant.kind === 'run') set.runs.push(participant.id)
    else if (participant.kind !== 'group') set.partitions.push(participant.partition)
    sets.set(key, set)
  }
  return [...sets.values()]
}

export function fromParticipantSets(sets: readonly ParticipantSet[]): Participant[] {
  return sets.flatMap(({ group, topic, topicId, partitions, delayedBatches, runs }): Participant[] => {
    if (topic === '') return [{ kind: 'group', group }]
    const ofRuns = runs.map((id) => ({ kind: 'run', topic, topicId, id, ...(group !== '' && { group }) }) as const)
    if (group !== '') return [...partitions.map((partition) => ({ kind: 'queue', group, topic, topicId, partition }) as const), ...ofRuns]
    return [
      ...partitions.map((partition) => ({ kind: 'partition', topic, topicId, partition }) as const),
      ...delayedBatches.map((offset) => ({ kind: 'delayed', topic, topicId, offset }) as const),
      ...ofRuns,
    ]
  })
}

/** The group of a consumer group, of a queue, or of a run's worker. */
export function groupOf(participant: Participant): string | undefined {
  return 'group' in participant ? participant.group : undefined
}
