/** Serves the committed metadata log to other nodes through long polls. */
import { asField } from '../../protocol/grpc/encoded-fields.ts'
import type { MetadataBatch } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { type FetchMetadataRequest, FetchMetadataResponse } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { MetadataView } from './metadata-view.ts'
import { withRegistered } from '../quorum/quorum-changes.ts'
import type { RaftLog } from '../quorum/raft-log.ts'

/** Maximum metadata records per response. A single batch that exceeds the limit is sent in a response of its own. */
const RECORDS_MAX = 20_000

/** Longest time a request is parked. */
const WAIT_MAX_MS = 60_000

const SNAPSHOT_FIELD = 4

/** The snapshot is sent as it is stored. Decoding and encoding a large one would stall the controller whenever a broker starts. */
export type FeedResponse = FetchMetadataResponse & { readonly encodedSnapshot?: Uint8Array | undefined }

export function serializeFeedResponse({ encodedSnapshot, ...response }: FeedResponse): Buffer {
  const snapshot = encodedSnapshot === undefined ? [] : asField(SNAPSHOT_FIELD, [encodedSnapshot])
  return Buffer.concat([FetchMetadataResponse.encode(response).finish(), ...snapshot])
}

export async function fetchMetadata(
  log: RaftLog,
  view: MetadataView,
  { fromOffset, maxWaitMs }: FetchMetadataRequest,
  signal: AbortSignal,
): Promise<FeedResponse> {
  if (fromOffset >= log.publisher.nextOffset && maxWaitMs > 0)
    await view.waitForVersion(fromOffset, { timeoutMs: Math.min(maxWaitMs, WAIT_MAX_MS), signal })
  const { publisher } = log
  // The requester's metadata is newer than this node's.
  const isAhead = fromOffset > publisher.nextOffset
  const needsSnapshot = !isAhead && !publisher.reaches(fromOffset)
  const { voters, learners } = log.status.confState
  return {
    error: undefined,
    clusterId: view.image.clusterId,
    controllerId: log.leadership.leaderId,
    snapshot: undefined,
    encodedSnapshot: needsSnapshot ? publisher.encodedSnapshot : undefined,
    batches: isAhead ? [] : upTo(RECORDS_MAX, publisher.batchesFrom(needsSnapshot ? publisher.snapshotVersion : fromOffset, RECORDS_MAX)),
    voters: withRegistered(log.members.describe([...voters, ...learners]), view.image),
  }
}

function upTo(recordsMax: number, batches: readonly MetadataBatch[]): MetadataBatch[] {
  let records = 0
  const end = batches.findIndex((batch, at) => {
    records += batch.records.length
    return records > recordsMax && at > 0
  })
  return batches.slice(0, end < 0 ? batches.length : end)
}
