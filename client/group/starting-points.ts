/**
 * The offsets at which a member begins its partitions: from the application's own store, else as the group committed, else where a new
 * group starts.
 */
import { fromErrorDetail } from '../../protocol/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { startOffsets, toOffset } from '../consumer/positions.ts'
import type { GroupCalls } from '../group-calls.ts'
import { inRequests } from '../transport/transport.ts'
import type { Assigned } from './assignment.ts'
import type { GroupSettings } from './settings.ts'

export interface StartingPoint {
  readonly offset: number
  /** The committed offset of the group. Undefined: there is none. */
  readonly committed: number | undefined
}

export interface StartingPointParts {
  readonly client: ClusterClient
  readonly calls: GroupCalls
  readonly settings: GroupSettings
  readonly memberId: string
  readonly signal: AbortSignal
  /** Whether the partition was added to its topic while this member ran. Nobody can have read it. */
  readonly isNew: (assigned: Assigned) => boolean
  /** Whether the topic was created, or access to it was granted, while this member ran. Its log may start after offset 0. */
  readonly isNewTopic: (assigned: Assigned) => boolean
}

/** In the order of `partitions`. */
export async function startingPoints(partitions: readonly Assigned[], parts: StartingPointParts): Promise<StartingPoint[]> {
  const stored = await Promise.all(partitions.map(async ({ place }) => parts.settings.offsets?.load(place)))
  const committed = await committedOffsets(partitions, parts)
  // If the store has no offset, its results begin anew: the group's committed offset belongs to results that the store lacks. At offset 0
  // there are none yet.
  const known = partitions.map((_, index) => {
    const own = stored[index]
    if (own !== undefined) return toOffset(own)
    return parts.settings.offsets === undefined || committed[index] === 0 ? committed[index] : undefined
  })
  const missing = partitions.filter((_, index) => known[index] === undefined)
  const starts = await newOffsets(missing, parts)
  return partitions.map((assigned, index) => ({
    offset: known[index] ?? (starts.get(assigned) as number),
    committed: committed[index],
  }))
}

/** Throws `STALE_MEMBER_EPOCH` when the node did not assign these partitions: it may not know what was committed before. */
async function committedOffsets(
  partitions: readonly Assigned[],
  { calls, memberId, signal }: StartingPointParts,
): Promise<(number | undefined)[]> {
  const wanted = partitions.map(({ topic, topicId, partition, epoch }) => ({ topic, topicId, partition, assignedEpoch: epoch }))
  const answers = await Promise.all(
    inRequests(wanted).map(async (part) => {
      const answer = await calls.call('fetchOffsets', { group: calls.group, memberId, partitions: part }, { signal })
      return part.map((_, index) => answer.partitions[index])
    }),
  )
  return answers.flat().map((found) => {
    if (found?.error !== undefined) throw fromErrorDetail(found.error)
    return found?.offset
  })
}

async function newOffsets(partitions: readonly Assigned[], parts: StartingPointParts): Promise<Map<Assigned, number>> {
  const { client, settings, signal, isNew, isNewTopic } = parts
  const offsets = new Map(partitions.filter(isNew).map((assigned) => [assigned, 0]))
  const ofNewTopics = partitions.filter(isNewTopic)
  const earliest = ofNewTopics.length === 0 ? [] : await startOffsets(client, ofNewTopics, 'earliest', signal)
  for (const [index, assigned] of ofNewTopics.entries()) offsets.set(assigned, earliest[index] as number)
  const others = partitions.filter((assigned) => !offsets.has(assigned))
  const [first] = others
  if (first === undefined) return offsets
  if (settings.start === 'committed')
    throw new TidemarkError(
      'OFFSET_NOT_COMMITTED',
      `group ${settings.group} has not committed an offset of ${first.topic}-${first.partition}`,
    )
  const starts = await startOffsets(client, others, settings.start, signal)
  for (const [index, assigned] of others.entries()) offsets.set(assigned, starts[index] as number)
  return offsets
}
