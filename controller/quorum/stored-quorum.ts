/** Reconstructs the quorum membership and the metadata from a stopped controller's store. Pure. */
import { MetadataBatch } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { applyBatch } from '../metadata/apply.ts'
import { EMPTY_IMAGE, type MetadataImage } from '../metadata/image.ts'
import { imageFromSnapshot } from '../metadata/snapshot.ts'
import { decodeSnapshot } from './quorum-codec.ts'
import { QuorumMembers } from './quorum-members.ts'
import { changeMembers } from '../raft/conf-change.ts'
import type { RaftState } from './raft-store.ts'
import type { QuorumVoter } from '../requests/requests.ts'

export interface StoredQuorum {
  /** The index of the newest entry, committed or not. */
  readonly lastIndex: number
  readonly lastTerm: number
  readonly voters: readonly QuorumVoter[]
  readonly learners: readonly QuorumVoter[]
  /** The image with all entries applied, committed or not. */
  readonly image: MetadataImage
}

/**
 * Replays the stored entries on top of the snapshot. Returns undefined if there is no snapshot, which means that the controller has not
 * joined a quorum. Throws `CORRUPT_LOG` if the snapshot is malformed.
 */
export function readQuorum({ snapshot, entries }: RaftState): StoredQuorum | undefined {
  if (snapshot === undefined) return undefined
  const { voters, learners, metadata } = decodeSnapshot(snapshot.data)
  const members = new QuorumMembers([])
  members.replaceAll([...voters, ...learners])
  let { index: lastIndex, term: lastTerm, confState } = snapshot.meta
  let image = metadata.version === 0 ? EMPTY_IMAGE : imageFromSnapshot(metadata)
  for (const entry of entries) {
    if (entry.index <= snapshot.meta.index) continue
    lastIndex = entry.index
    lastTerm = entry.term
    if (entry.type === 'confChange') {
      members.apply(entry.change, entry.index)
      confState = changeMembers(confState, entry.change)
    } else if (entry.data.length > 0) image = applyBatch(image, image.version, MetadataBatch.decode(entry.data)).image
  }
  return { lastIndex, lastTerm, voters: members.describe(confState.voters), learners: members.describe(confState.learners), image }
}
