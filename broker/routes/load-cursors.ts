/** Loads the positions from which a node continues to copy the source partitions that it leads. */
import type { StoredRoute } from '../../controller/metadata/routes.ts'
import type { Partition } from '../partitions/partition.ts'
import { Cursor } from './cursor.ts'
import { encodePosition, type Position, positionOf } from './position.ts'
import { commitPositions, loadOffsets } from './position-store.ts'
import type { RouteServices } from './services.ts'

/**
 * Returns a cursor for each partition of the topic `topicId`. Commits the start position of a partition that has no offset yet, and moves a
 * position back if the log was truncated below it.
 */
export async function loadCursors(
  broker: RouteServices,
  route: StoredRoute,
  topicId: string,
  partitions: readonly Partition[],
): Promise<Cursor[]> {
  const { name, routeId } = route
  const offsets = await loadOffsets(broker, name, topicId)
  const loaded = partitions.map((partition) => {
    const stored = offsets.get(partition.partition)
    const position = positionOf(route, partition, stored)
    const offset = Math.min(position.offset, retainedEnd(partition, position))
    const cursor = new Cursor(partition, partition.leaderEpoch, { ...position, offset })
    const change = { partition: partition.partition, expectedOffset: stored?.offset, ...encodePosition(route, cursor.committed) }
    return {
      cursor,
      change,
      isTruncated: offset < position.offset,
      isStored: stored?.offset === offset && stored.metadata === change.metadata,
    }
  })
  // A deposed leader's log also ends before the position, because its successor has continued. It must not move the position back.
  if (loaded.some(({ isTruncated }) => isTruncated)) await broker.catchUp.requireSync()
  for (const { cursor } of loaded) cursor.partition.checkLeadership(cursor.leaderEpoch)
  const changes = loaded.filter(({ isStored }) => !isStored).map(({ change }) => change)
  if (changes.length > 0) await commitPositions(broker, { name, routeId, topicId, partitions: changes, transaction: undefined })
  for (const { change } of loaded.filter(({ isTruncated }) => isTruncated))
    broker.runtime.log.warn('route.source-truncated', { route: name, partition: change.partition, offset: change.offset })
  return loaded.map(({ cursor }) => cursor)
}

/**
 * The offset up to which the log still has the records that it had at `position`. It is below the position only if committed records were
 * lost, which an unclean leader election or `durability=none` allows.
 */
function retainedEnd({ records: log }: Partition, { leaderEpoch }: Position): number {
  return leaderEpoch < 0 ? log.logEndOffset : Math.max(log.logStartOffset, log.epochEnd(leaderEpoch).endOffset)
}
