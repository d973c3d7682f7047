/**
 * Reads committed batches for the node's own use, locally or from the partition's leader. Each call makes one attempt; the caller retries.
 */
import { isChecksumValid } from '../../protocol/records/batch-header.ts'
import { type RecordView, splitBatches } from '../../protocol/records/batch-reader.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import type { Gaps } from '../../protocol/records/offset-gaps.ts'
import { ReadLease, type ReadMemory } from '../limits/read-memory.ts'
import { READ_STEP_BYTES, type ReadIsolation, readPartition } from '../partitions/log-reads.ts'
import type { Partition } from '../partitions/partition.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { decodeRecords, type Selection, WINDOW_BYTES } from './decode-records.ts'
import type { LogPositionsDeps } from './log-positions.ts'
import { lookUpPositions } from './log-positions.ts'
import { fetchPartition } from './operations/fetch.ts'
import { type Target, THIS_NODE } from './router.ts'
import { fetchVerified } from './verified-fetch.ts'

const TIMEOUT_MS = 10_000

const UNREADABLE: ReadonlySet<ErrorCode> = new Set(['CORRUPT_BATCH', 'LIMIT_EXCEEDED'])

export interface LogRange {
  readonly logStartOffset: number
  readonly stableOffset: number
  readonly highWatermark: number
  readonly gaps?: Gaps
}

export async function logRangeOf(broker: LogPositionsDeps, { topic, partition }: Target): Promise<LogRange> {
  const [position] = await lookUpPositions(broker, [{ topic, partition, target: { kind: 'latest' } }])
  if (TidemarkError.is(position)) throw position
  return position as LogRange
}

/**
 * Reads batches from the partition's leader, starting with the one that contains `offset`, which must be committed. The result is empty if
 * compaction has removed all remaining records. By default, the read ends at the last stable offset.
 */
export function readBatches(
  broker: LogPositionsDeps,
  target: Target,
  offset: number,
  isolation: ReadIsolation = 'committed',
): Promise<Buffer[]> {
  const { topic, topicId, partition } = target
  return broker.router.toLeader(THIS_NODE, target, {
    kind: 'read',
    timeoutMs: TIMEOUT_MS,
    local: () => {
      const local = requireLeaderPartition(broker, target)
      const endOffset = isolation === 'committed' ? local.stableOffset : local.highWatermark
      if (offset >= endOffset) throw notAvailable(target, offset)
      return readLocalBatches(local, offset, READ_STEP_BYTES, endOffset, isolation)
    },
    remote: async (node) => {
      const entry = { ...fetchPartition(topic, partition, offset), topicId }
      const [result] = await fetchVerified(node, { isolation, maxWaitMs: 0, minBytes: 0, maxBytes: READ_STEP_BYTES, partitions: [entry] })
      if (result?.error !== undefined && result.error.code !== 'OFFSET_OUT_OF_RANGE') throw result.error
      if (result === undefined || result.error !== undefined || offset >= result.highWatermark) throw notAvailable(target, offset)
      return result.batches.flatMap(splitBatches)
    },
  })
}

/** Returns the local partition. Throws unless this node leads it and knows its high watermark. */
export function requireLeaderPartition(broker: Pick<PartitionServices, 'partitions'>, { topic, topicId, partition }: Target): Partition {
  const found = broker.partitions.find(topic, partition, topicId)
  found.checkLeadership(undefined)
  found.checkWatermarkKnown()
  return found
}

/**
 * Reads batches from a local partition. Rejects with a retriable error if `offset` is out of range, as when retention has just deleted it.
 */
export async function readLocalBatches(
  partition: Partition,
  offset: number,
  maxBytes: number,
  endOffset: number,
  isolation: ReadIsolation = 'committed',
): Promise<Buffer[]> {
  try {
    return await readPartition(partition, offset, endOffset, maxBytes, isolation)
  } catch (error) {
    throw TidemarkError.from(error).code === 'OFFSET_OUT_OF_RANGE' ? notAvailable(partition, offset) : error
  }
}

type RecordRange = Pick<Selection, 'from' | 'upTo' | 'offsets'>

/**
 * Yields the selected records of a batch, a few MiB at a time. Each portion is charged to the read memory budget until the next is
 * requested. Rejects with `BUSY` if the budget is exhausted.
 */
export async function* recordPortions(memory: ReadMemory, batch: Buffer, range: RecordRange): AsyncGenerator<readonly RecordView[]> {
  const lease = new ReadLease(memory)
  try {
    for (let { from } = range; from < (range.upTo ?? Number.POSITIVE_INFINITY);) {
      const selection = { ...range, from, maxBytes: WINDOW_BYTES, needsFirst: true }
      const { records, nextOffset, stoppedAtMs } = await decodeRecords(lease, [batch], selection)
      from = nextOffset
      if (records.length > 0) {
        yield records
        lease.resize(0)
      } else await lease.waitForRoom()
      if (stoppedAtMs === undefined) return
    }
  } finally {
    lease.resize(0)
  }
}

/**
 * Like `recordPortions`, but stops without an error at records that cannot be decoded although the batch's checksum is valid. Such records
 * can exist because earlier versions did not validate compressed batches on append. Still rejects if the batch was corrupted after it was
 * produced.
 */
export async function* decodablePortions(memory: ReadMemory, batch: Buffer, range: RecordRange): AsyncGenerator<readonly RecordView[]> {
  try {
    yield* recordPortions(memory, batch, range)
  } catch (error) {
    if (!UNREADABLE.has(TidemarkError.from(error).code) || !isChecksumValid(batch)) throw error
  }
}

export function notAvailable({ topic, partition }: Pick<Target, 'topic' | 'partition'>, offset: number): TidemarkError {
  return new TidemarkError('OFFSET_NOT_AVAILABLE', `offset ${offset} of ${topic}-${partition} cannot be read at the moment`, {
    outcome: 'failed',
  })
}
