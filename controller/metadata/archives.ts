/**
 * The archive states of partitions. Pure.
 *
 * A leader commits each new manifest here before any replica deletes the records in it. The commit is fenced by the leader epoch, so every
 * later leader finds a manifest with all the records that are gone from the disks.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ArchiveCommit } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { ArchiveState, MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { mergeGaps } from '../../protocol/records/offset-gaps.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import type { CommitArchivesResponse, RequestOf } from '../requests/requests.ts'
import { type Decision, decideEntry } from './decision.ts'
import { type MetadataImage, partitionRecord, type TopicMetadata } from './image.ts'
import { existingPartition, topicById } from './lookup.ts'

export type { ArchiveState } from '../../protocol/gen/tidemark/v1/metadata.ts'

/** The state of a partition of which nothing is archived or deleted. */
export const EMPTY_ARCHIVE: ArchiveState = Object.freeze({
  startOffset: 0,
  localStartOffset: 0,
  manifest: '',
  endOffset: 0,
  epochs: [],
  hasTransactions: false,
  sizeBytes: 0,
  borrowedBytes: 0,
  lenderIds: [],
  restoredOffset: 0,
})

/** The offset from which records are neither archived nor deleted. */
export function archivedBelow({ startOffset, endOffset }: ArchiveState): number {
  return Math.max(startOffset, endOffset)
}

/** Whether some retained records may be only in the archive. */
export function isTiered({ startOffset, localStartOffset }: ArchiveState): boolean {
  return localStartOffset > startOffset
}

/** Whether the partition has no archive state, or one that only remains for its gaps. */
export function isReleased(state: ArchiveState | undefined): boolean {
  return state === undefined || (state.manifest === '' && state.gaps !== undefined)
}

/** The offsets that restores have skipped in a partition. */
export function gapsOf(topic: TopicMetadata | undefined, partition: number): ArchiveState['gaps'] {
  return topic?.archives?.get(partition)?.gaps
}

export function archiveRecord(topicId: string, partition: number, state: ArchiveState | undefined): MetadataRecord {
  return { record: { $case: 'archive', value: { topicId, partition, state } } }
}

export function commitArchives(image: MetadataImage, { nodeId, commits }: RequestOf<'commitArchives'>): Decision<CommitArchivesResponse> {
  const records: MetadataRecord[] = []
  /** The states that earlier commits of this request have produced. */
  const changed = new Map<string, ArchiveState | undefined>()
  const decide = (commit: ArchiveCommit): void => {
    const { topicId, partition } = commit
    const topic = ledTopic(image, nodeId, commit)
    if (commit.nextLeaderEpoch !== undefined) {
      records.push(epochRecord(topic, partition, commit.nextLeaderEpoch))
      return
    }
    const key = `${topicId}/${partition}`
    const state = nextState(topic, changed.has(key) ? changed.get(key) : topic.archives?.get(partition), commit)
    changed.set(key, state)
    records.push(archiveRecord(topicId, partition, state))
  }
  const results = commits.map((commit) =>
    decideEntry<CommitArchivesResponse['results'][number]>(
      () => {
        decide(commit)
        return { error: undefined }
      },
      (error) => ({ error }),
    ),
  )
  return { records, response: { results } }
}

function ledTopic(image: MetadataImage, nodeId: number, { topicId, partition, leaderEpoch }: ArchiveCommit): TopicMetadata {
  const topic = topicById(image, topicId)
  if (topic === undefined) throw new TidemarkError('UNKNOWN_TOPIC_ID', `no topic has the id ${topicId}`)
  const current = existingPartition(topic, partition)
  if (current.leader === nodeId && current.leaderEpoch === leaderEpoch) return topic
  throw new TidemarkError('NOT_LEADER', `node ${nodeId} no longer leads ${topic.name}-${partition} in epoch ${leaderEpoch}`)
}

function epochRecord(topic: TopicMetadata, partition: number, epoch: number): MetadataRecord {
  const before = existingPartition(topic, partition)
  const after = { ...before, leaderEpoch: Math.max(epoch, before.leaderEpoch + 1), partitionEpoch: before.partitionEpoch + 1 }
  return { record: { $case: 'partition', value: partitionRecord(topic.topicId, partition, after) } }
}

function nextState(topic: TopicMetadata, current: ArchiveState | undefined, commit: ArchiveCommit): ArchiveState | undefined {
  const { state, replacedManifest, partition } = commit
  const before = current ?? EMPTY_ARCHIVE
  const { startOffset, restoredOffset, gaps } = before
  const conflict = (why: string): TidemarkError =>
    new TidemarkError('INVALID_UPDATE_VERSION', `cannot change the archive of ${topic.name}-${partition}: ${why}`)
  if (state === undefined) {
    if (isTiered(before)) throw conflict('it has records that are not on the disks')
    return gaps && { ...EMPTY_ARCHIVE, startOffset, restoredOffset, gaps }
  }
  // A retry finds its own manifest.
  if (replacedManifest !== undefined && before.manifest !== replacedManifest && before.manifest !== state.manifest)
    throw conflict(`its manifest is ${before.manifest || 'missing'}`)
  const after = {
    ...(replacedManifest === undefined ? before : state),
    ...(gaps && { gaps: mergeGaps(gaps, state.gaps) }),
    startOffset: Math.max(before.startOffset, state.startOffset),
    localStartOffset: Math.max(before.localStartOffset, state.localStartOffset),
  }
  if (after.localStartOffset > archivedBelow(after)) throw conflict(`the records below offset ${after.localStartOffset} are not archived`)
  return after
}

/** Throws if the settings would enable compaction for a topic with records that are only in the archive, which compaction cannot reach. */
export function checkCompactable({ name, config, archives }: TopicMetadata, set: Readonly<Record<string, string>>): void {
  if (isCompacted(config) || !set['cleanup.policy']?.includes('compact') || !archives?.values().some(isTiered)) return
  throw new TidemarkError(
    'INVALID_CONFIG',
    `topic ${name} cannot be compacted, because some of its records are only in the archive; restore it under a new name with cleanup.policy=compact instead`,
  )
}
