/** Reads a single batch from a partition that any node may lead. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { readPartition } from '../partitions/log-reads.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { fetchPartition } from '../records/operations/fetch.ts'
import { requireLeaderPartition } from '../records/read-batches.ts'
import type { RemoteNode } from '../records/remote-node.ts'
import { type Router, THIS_NODE } from '../records/router.ts'
import { fetchVerified } from '../records/verified-fetch.ts'

type BatchAtDeps = Pick<PartitionServices, 'partitions'> & { readonly router: Router }

/** How long to wait for another node. */
const TIMEOUT_MS = 10_000

/**
 * Reads the batch that contains the record, or the next batch if compaction has removed the record. Resolves with undefined if the log no
 * longer has the offset. Rejects with a retriable error if the leader's high watermark has not passed the record yet.
 */
export async function batchAt(broker: BatchAtDeps, topic: TopicMetadata, partition: number, offset: number): Promise<Buffer | undefined> {
  const batches = await broker.router.toLeader(
    THIS_NODE,
    { topic: topic.name, partition },
    {
      kind: 'read',
      timeoutMs: TIMEOUT_MS,
      local: () => localBatchAt(broker, topic, partition, offset),
      remote: (node) => remoteBatchAt(node, topic.name, partition, offset),
    },
  )
  return batches.flatMap(splitBatches)[0]
}

async function localBatchAt(broker: BatchAtDeps, topic: TopicMetadata, partition: number, offset: number): Promise<readonly Buffer[]> {
  const local = requireLeaderPartition(broker, { topic: topic.name, topicId: topic.topicId, partition })
  const { records: log, stableOffset } = local
  if (offset < log.logStartOffset) return []
  if (offset >= stableOffset) throw notCommittedError(offset, stableOffset)
  return readPartition(local, offset, stableOffset, 1).catch((error: unknown) => {
    // Retention has deleted the record during the read.
    if (TidemarkError.from(error).code === 'OFFSET_OUT_OF_RANGE') return []
    throw error
  })
}

async function remoteBatchAt(node: RemoteNode, topic: string, partition: number, offset: number): Promise<readonly Buffer[]> {
  const entry = { ...fetchPartition(topic, partition, offset), maxBytes: 1 }
  const [result] = await fetchVerified(node, { maxWaitMs: 0, minBytes: 0, maxBytes: 0, partitions: [entry] })
  if (result === undefined) throw new TidemarkError('INTERNAL', `the leader of ${topic}-${partition} returned no result`)
  // The record was deleted, or lost in an unclean leader election. The leader returns this error only if the record is definitely gone.
  if (result.error?.code === 'OFFSET_OUT_OF_RANGE') return []
  if (result.error !== undefined) throw result.error
  if (offset >= result.highWatermark) throw notCommittedError(offset, result.highWatermark)
  return result.batches
}

function notCommittedError(offset: number, stableOffset: number): TidemarkError {
  return new TidemarkError(
    'OFFSET_NOT_AVAILABLE',
    `cannot read record ${offset} yet: the last stable offset of its leader is ${stableOffset}`,
  )
}
