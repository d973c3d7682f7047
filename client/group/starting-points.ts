/**
 * Resolves the start offsets of newly assigned partitions. In order of precedence: the application's offset store, the group's committed
 * offset, and the `start` option.
 */
import type { CommittedOffset } from '../../protocol/gen/tidemark/v1/groups.ts'
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { encodeUuid } from '../../protocol/naming/ids.ts'
import { cancelled } from '../../protocol/retry.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { startOffsets, toReadOffset } from '../consumer/positions.ts'
import type { GroupCalls } from '../group-calls.ts'
import { Claim, type ClaimHolder } from '../offset-stores/claim.ts'
import type { OffsetTable } from '../offset-stores/table.ts'
import { inRequests } from '../transport/transport.ts'
import type { PartitionState } from './partition-state.ts'
import type { GroupSettings } from './settings.ts'

export interface StartingPoint {
  readonly offset: number
  /** The group's committed offset, if any. */
  readonly committed: number | undefined
  readonly claim?: Claim
}

export interface StartingPointParts {
  readonly client: ClusterClient
  readonly calls: GroupCalls
  readonly settings: GroupSettings
  readonly memberId: string
  readonly signal: AbortSignal
  /** Whether the partition was added to its topic after this member started, so that no member can have read it. */
  readonly isNew: (assigned: PartitionState) => boolean
  /** Whether the topic was created, or access to it was granted, while this member ran. Its log may start after offset 0. */
  readonly isNewTopic: (assigned: PartitionState) => boolean
  readonly holderOf: (assigned: PartitionState) => ClaimHolder
}

/** Resolves the offset at which to start reading each partition. The results are in the same order as `partitions`. */
export async function startingPoints(partitions: readonly PartitionState[], parts: StartingPointParts): Promise<StartingPoint[]> {
  if (parts.settings.offsetTable !== undefined) return claimedPoints(partitions, parts.settings.offsetTable, parts)
  const stored = await callStore(partitions, parts, async ({ storeView }) => parts.settings.offsets?.load(storeView))
  const committed = await committedOffsets(partitions, parts)
  // If the application has an offset store but it has no offset for a partition, ignore the group's committed offset: the store has no
  // results for the records before it. The exception is a committed offset of 0, which has no records before it.
  const known = partitions.map((_, index) => {
    const storedOffset = stored[index]
    if (storedOffset !== undefined) return toReadOffset(storedOffset)
    return parts.settings.offsets === undefined || committed[index] === 0 ? committed[index] : undefined
  })
  const missing = partitions.filter((_, index) => known[index] === undefined)
  const starts = await newOffsets(missing, parts)
  return partitions.map((assigned, index) => ({
    offset: known[index] ?? (starts.get(assigned) as number),
    committed: committed[index],
  }))
}

/** Claims the partitions in a built-in offset store, and stores the start offset of those that have no offset there. */
async function claimedPoints(
  partitions: readonly PartitionState[],
  table: OffsetTable,
  parts: StartingPointParts,
): Promise<StartingPoint[]> {
  const { settings, memberId, signal, holderOf } = parts
  // This request comes first because it confirms the assignment. A member that has lost a partition must not fence the new owner.
  const committed = await committedOffsets(partitions, parts)
  const points = await callStore(partitions, parts, async (assigned, index) => {
    const { topic, topicId, partition, epoch } = assigned
    const row = { group: settings.group, topic, topicId: encodeUuid(topicId), partition, owner: `${memberId}/${epoch}` }
    const claim = await Claim.take(table, row, holderOf(assigned))
    const adopted = settings.start === 'committed' || committed[index] === 0 ? committed[index] : undefined
    return { assigned, claim, known: claim.offset === undefined ? adopted : Number(claim.offset) }
  })
  const missing = points.flatMap(({ assigned, known }) => (known === undefined ? [assigned] : []))
  const starts = await newOffsets(missing, parts)
  signal.throwIfAborted()
  return callStore(points, parts, async ({ assigned, claim, known }, index) => {
    const offset = known ?? (starts.get(assigned) as number)
    await claim.initialize(offset)
    return { offset, committed: committed[index], claim }
  })
}

/** Calls the offset store for all items concurrently. A synchronous store yields to the event loop between the calls. */
function callStore<Item, Result>(
  items: readonly Item[],
  { client: { slice }, signal }: StartingPointParts,
  call: (item: Item, index: number) => Promise<Result>,
): Promise<Result[]> {
  let hasFailed = false
  const calls = items.map(async (item, index) => {
    if (slice.isSpent()) await slice.next()
    // An abandoned attempt must not claim a row, because a later attempt or another member may own it by now.
    if (signal.aborted || hasFailed) throw cancelled(signal)
    return call(item, index)
  })
  const results = Promise.all(calls)
  results.catch(() => (hasFailed = true))
  return results
}

/**
 * Fetches the group's committed offsets for these partitions. Throws `STALE_MEMBER_EPOCH` if the responding node does not know that they
 * are assigned to this member, because such a node may also lack the latest commits.
 */
async function committedOffsets(partitions: readonly PartitionState[], parts: StartingPointParts): Promise<(number | undefined)[]> {
  return (await fetchCommitted(partitions, parts)).map((found) => found?.offset)
}

/** The coordinator answers a member only when no transaction with these offsets is open. */
export async function fetchCommitted(
  partitions: readonly PartitionState[],
  { calls, memberId, signal }: Pick<StartingPointParts, 'calls' | 'memberId' | 'signal'>,
): Promise<(CommittedOffset | undefined)[]> {
  const requested = partitions.map(({ topic, topicId, partition, epoch }) => ({ topic, topicId, partition, assignedEpoch: epoch }))
  const responses = await Promise.all(
    inRequests(requested).map(async (part) => {
      const response = await calls.call('fetchOffsets', { group: calls.group, memberId, partitions: part }, { signal })
      return part.map((_, index) => response.partitions[index])
    }),
  )
  return responses.flat().map((found) => {
    if (found?.error !== undefined) throw fromErrorDetail(found.error)
    return found
  })
}

async function newOffsets(partitions: readonly PartitionState[], parts: StartingPointParts): Promise<Map<PartitionState, number>> {
  const { client, settings, signal, isNew, isNewTopic } = parts
  const offsets = new Map(partitions.filter(isNew).map((assigned) => [assigned, 0]))
  const ofNewTopics = partitions.filter(isNewTopic)
  const earliest = ofNewTopics.length === 0 ? [] : await startOffsets(client, ofNewTopics, 'earliest', signal)
  for (const [index, assigned] of ofNewTopics.entries()) offsets.set(assigned, earliest[index] as number)
  const others = partitions.filter((assigned) => !offsets.has(assigned))
  const [first] = others
  if (first === undefined) return offsets
  if (settings.start === 'committed')
    throw new TidemarkError('OFFSET_NOT_COMMITTED', `group ${settings.group} has no committed offset for ${first.topic}-${first.partition}`)
  const starts = await startOffsets(client, others, settings.start, signal)
  for (const [index, assigned] of others.entries()) offsets.set(assigned, starts[index] as number)
  return offsets
}
