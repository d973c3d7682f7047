/** Validates batches from producers and leaders before they are appended to a log. */
import {
  AT,
  BATCH_HEADER_BYTES,
  isChecksumValid,
  isControl,
  readAttributes,
  readBaseOffset,
  readBaseSequence,
  readBatchSize,
  readLastOffsetDelta,
  readLeaderEpoch,
  readMaxTimestamp,
  readProducerEpoch,
  readProducerId,
  readRoundedInt64,
  validateProducedBatch,
} from '../protocol/records/batch-header.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { isoOf, formatTimeSpan, timestampUnitProblem } from '../protocol/text/times.ts'
import { isCompacted, type TopicConfig } from '../protocol/settings/topic-config.ts'
import { formatDuration } from '../protocol/text/units.ts'
import type { SharedTime } from '../runtime/shared-time.ts'
import type { AppendDecompressor } from './append-decompressor.ts'
import { follows } from './segments/batch-walk.ts'
import type { ProducerBatch } from './producer-state.ts'

interface CheckParts {
  readonly time: SharedTime
  readonly decompressor: AppendDecompressor
}

/**
 * An additional check of a well-formed batch that is not a duplicate. It throws to refuse the batch. `records` is decompressed, and valid
 * only during the call.
 */
export interface BatchInspector {
  inspect(batch: Buffer, records: Buffer): void
}

/**
 * Validates a produced batch, and returns its records if it had to decompress them. Throws `RECORD_TOO_LARGE`, `INVALID_TIMESTAMP`, or the
 * error for a malformed batch.
 */
export function checkBatch(batch: Buffer, topic: string, config: TopicConfig, { time, decompressor }: CheckParts): Buffer | undefined {
  const { maxMessageBytes, maxDecompressedBytes, timestampType } = config
  if (batch.length > maxMessageBytes) {
    throw new TidemarkError(
      'RECORD_TOO_LARGE',
      `a batch of ${batch.length} bytes is larger than max.message.bytes of ${topic} (${maxMessageBytes})`,
      {
        outcome: 'failed',
      },
    )
  }
  let records: Buffer | undefined
  const earliestMs = validateProducedBatch(batch, {
    needsKeys: isCompacted(config),
    decompress: () => (records = decompressor.recordsOf(batch, topic, maxDecompressedBytes)),
  })
  if (timestampType !== 'create') return records
  checkNotTooOld(earliestMs, topic, config, time)
  checkNotTooNew(readMaxTimestamp(batch), topic, config, time)
  return records
}

/** Throws `INVALID_TIMESTAMP` for a timestamp that is not in milliseconds, or outside the range that the topic accepts. */
export function checkTimestamp(timestampMs: number, topic: string, config: TopicConfig, time: SharedTime): void {
  const mistake = timestampUnitProblem(timestampMs)
  if (mistake !== undefined) throw new TidemarkError('INVALID_TIMESTAMP', mistake, { outcome: 'failed' })
  checkNotTooOld(timestampMs, topic, config, time)
  checkNotTooNew(timestampMs, topic, config, time)
}

/** Throws `INVALID_TIMESTAMP` if the header has a timestamp in seconds or microseconds. Corrupt batches are left to `checkBatch`. */
export function checkTimestampUnit(batch: Buffer): void {
  if (batch.length < BATCH_HEADER_BYTES) return
  const mistake =
    timestampUnitProblem(readRoundedInt64(batch, AT.baseTimestamp)) ?? timestampUnitProblem(readRoundedInt64(batch, AT.maxTimestamp))
  if (mistake !== undefined && readBatchSize(batch) === batch.length && isChecksumValid(batch))
    throw new TidemarkError('INVALID_TIMESTAMP', mistake, { outcome: 'failed' })
}

function checkNotTooOld(earliestMs: number, topic: string, { timestampBeforeMaxMs }: TopicConfig, time: SharedTime): void {
  if (timestampBeforeMaxMs === Number.POSITIVE_INFINITY) return
  const nowMs = time.atLeast() ?? time.atMost()
  if (earliestMs >= nowMs - timestampBeforeMaxMs) return
  throw new TidemarkError(
    'INVALID_TIMESTAMP',
    `timestamp ${isoOf(earliestMs)} is ${formatTimeSpan(nowMs - earliestMs)} old, and ${topic} accepts at most ${formatDuration(timestampBeforeMaxMs)} (message.timestamp.before.max.ms)`,
    { outcome: 'failed' },
  )
}

function checkNotTooNew(latestMs: number, topic: string, { timestampAfterMaxMs }: TopicConfig, time: SharedTime): void {
  const nowMs = time.atMost()
  if (latestMs <= nowMs + timestampAfterMaxMs) return
  const [clock, cause] = time.isShared
    ? ["the cluster's time", "the producer's clock is wrong"]
    : ["the node's clock", "the producer's or the node's clock is wrong"]
  throw new TidemarkError(
    'INVALID_TIMESTAMP',
    `timestamp ${isoOf(latestMs)} is ${formatTimeSpan(latestMs - nowMs)} ahead of ${clock} (${isoOf(nowMs)}), and ${topic} accepts at most ${formatDuration(timestampAfterMaxMs)} (message.timestamp.after.max.ms): ${cause}, or the record was given a future timestamp`,
    { outcome: 'failed' },
  )
}

/** Returns the batch's producer id, epoch and sequence range, or undefined for a marker or if the producer is not idempotent. */
export function producerOf(batch: Buffer): ProducerBatch | undefined {
  const producerId = readProducerId(batch)
  if (producerId < 0 || isControl(readAttributes(batch))) return undefined
  // Derive the count from the offsets: compaction removes records but preserves the batch's offset range.
  const recordCount = readLastOffsetDelta(batch) + 1
  return { producerId, epoch: readProducerEpoch(batch), baseSequence: readBaseSequence(batch), recordCount }
}

/** The state against which a follower validates the next replicated batch. */
export interface FollowerLogEnd {
  readonly endOffset: number
  readonly latestEpoch: number
  /** The leader's log may have compaction gaps below this offset. */
  readonly sparseBelow: number
  /** The epoch of the leader that sent the batch. */
  readonly leaderEpoch: number
}

/** Checks that a batch from the leader is intact and continues the log. Throws `CORRUPT_BATCH` or `OFFSET_OUT_OF_RANGE`. */
export function checkReplicatedBatch(
  batch: Buffer,
  partitionName: string,
  { endOffset, latestEpoch, sparseBelow, leaderEpoch }: FollowerLogEnd,
  checkCrc = true,
): { readonly baseOffset: number; readonly epoch: number } {
  // Corruption on the leader or in transit must not spread to this replica.
  if (checkCrc && !isChecksumValid(batch))
    throw new TidemarkError('CORRUPT_BATCH', `a batch of ${partitionName} received from the leader has a wrong checksum`)
  const baseOffset = readBaseOffset(batch)
  const epoch = readLeaderEpoch(batch)
  // Validate the leader epoch separately, because the checksum does not cover it.
  if (epoch > leaderEpoch)
    throw new TidemarkError(
      'CORRUPT_BATCH',
      `a batch of ${partitionName} received from the leader has epoch ${epoch}, above the leader's epoch ${leaderEpoch}`,
    )
  // The checksum does not cover the base offset, so check that the log end offset advances and remains a safe integer.
  const nextOffset = baseOffset + readLastOffsetDelta(batch) + 1
  if (nextOffset <= baseOffset || !Number.isSafeInteger(nextOffset))
    throw new TidemarkError(
      'CORRUPT_BATCH',
      `a batch of ${partitionName} received from the leader has invalid offsets ${baseOffset} to ${nextOffset - 1}`,
    )
  if (follows(baseOffset, endOffset, sparseBelow) && epoch >= latestEpoch) return { baseOffset, epoch }
  throw new TidemarkError(
    'OFFSET_OUT_OF_RANGE',
    `cannot append a batch with offset ${baseOffset} and epoch ${epoch}: ${partitionName} ends at offset ${endOffset} in epoch ${latestEpoch}`,
  )
}
