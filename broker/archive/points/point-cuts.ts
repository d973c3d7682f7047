/**
 * Decides who takes part in a restore point, and whether the offsets that the brokers have noted cover the metadata from after the hold.
 *
 * A hold also applies to the partitions that a broker begins to lead while it lasts. If a broker has not noted a partition that it leads in the
 * later metadata, it had therefore committed nothing at the point's instant. The offsets of the preceding leader epoch are then valid, and a
 * partition in its first epoch was empty.
 */
import type { MetadataImage, TopicMetadata } from '../../../controller/metadata/image.ts'
import { allBrokers } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { PointPartition } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import { forEachInTurns, type Turns } from '../../../runtime/turns.ts'
import { partitionKey, type PointResponse } from './steps.ts'

export const CUTS_PER_TURN = 10_000

/** The brokers that can lead partitions. Throws if a partition is offline. */
export function participantsOf(image: MetadataImage): number[] {
  const ledCounts = new Map<number, number>()
  for (const { partitions } of archivedTopics(image))
    for (const { leader } of partitions) ledCounts.set(leader, (ledCounts.get(leader) ?? 0) + 1)
  if (ledCounts.has(-1))
    throw new TidemarkError(
      'UNAVAILABLE',
      `${ledCounts.get(-1)} of the archived partitions have no leader; see \`tidemark cluster health\``,
    )
  return allBrokers(image).flatMap(({ nodeId, firstNodeId, shuttingDown, degradation, fenced }) => {
    // When the first node of a machine stops, its additional nodes have exited but are not fenced yet.
    const mayBeSilent = degradation !== undefined || (firstNodeId !== undefined && shuttingDown)
    return fenced || (mayBeSilent && !ledCounts.has(nodeId)) ? [] : [nodeId]
  })
}

/** Returns the offsets of every archived partition in `image`, by `partitionKey`. `released` has the brokers' responses, by node id. */
export async function resolveCuts(
  timers: Turns,
  image: MetadataImage,
  released: ReadonlyMap<number, Pick<PointResponse, 'partitions' | 'omittedTopicIds'>>,
): Promise<Map<string, PointPartition>> {
  const noted = new Map<string, PointPartition>()
  const note = (cut: PointPartition): void => {
    const key = partitionKey(cut)
    if (noted.has(key)) throw metadataChanged()
    noted.set(key, cut)
  }
  await forEachInTurns(
    timers,
    released.values().flatMap(({ partitions }) => partitions),
    note,
    CUTS_PER_TURN,
  )
  const omitted = new Set(released.values().flatMap(({ omittedTopicIds }) => omittedTopicIds))
  const cuts = new Map<string, PointPartition>()
  const current = archivedTopics(image).flatMap((topic) => topic.partitions.map((state, partition) => ({ topic, partition, state })))
  await forEachInTurns(
    timers,
    current,
    ({ topic: { topicId }, partition, state: { leader, leaderEpoch } }) => {
      const key = partitionKey({ topicId, partition })
      const cut = noted.get(key)
      const wasHeld = released.has(leader) && !omitted.has(topicId)
      const isNextEpoch = leaderEpoch === (cut?.leaderEpoch ?? -1) + 1
      if (cut?.leaderEpoch !== leaderEpoch && !(wasHeld && isNextEpoch)) throw metadataChanged()
      cuts.set(key, cut ?? { topicId, partition, leaderEpoch, manifest: '', stableOffset: 0, endOffset: 0 })
      noted.delete(key)
    },
    CUTS_PER_TURN,
  )
  // The point would lack a topic that had records at its instant.
  if (noted.values().some(({ endOffset }) => endOffset > 0)) throw metadataChanged()
  return cuts
}

export function metadataChanged(): TidemarkError {
  return new TidemarkError('UNAVAILABLE', 'a topic or the leader of a partition has changed during the attempt')
}

function archivedTopics(image: MetadataImage): IteratorObject<TopicMetadata> {
  return image.topics.values().filter(({ config }) => config.isArchived)
}
