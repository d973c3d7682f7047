/** The rules a batch must meet before a log takes it, from a producer or from a leader. */
import {
  AT,
  BATCH_HEADER_BYTES,
  isChecksumRight,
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
} from '../protocol/batch-header.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { isoOf, spanOf, unitMistake } from '../protocol/times.ts'
import { isCompacted, type TopicConfig } from '../protocol/topic-config.ts'
import { formatDuration } from '../protocol/units.ts'
import type { SharedTime } from '../runtime/shared-time.ts'
import type { AppendDecompressor } from './append-decompressor.ts'
import { follows } from './batch-walk.ts'
import type { ProducerBatch } from './producer-state.ts'

interface CheckParts {
  readonly time: SharedTime
  readonly decompressor: AppendDecompressor
}

/** Checks a batch from a producer. Throws `RECORD_TOO_LARGE`, or what is wrong with the batch itself. */
export function checkBatch(batch: Buffer, topic: string, config: TopicConfig, { time, decompressor }: CheckParts): void {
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
  const earliestMs = validateProducedBatch(batch, {
    needsKeys: isCompacted(config),
    decompress: () => decompressor.recordsOf(batch, topic, maxDecompressedBytes),
  })
  if (timestampType !== 'create') return
  checkNotTooOld(earliestMs, topic, config, time)
  checkNotTooNew(readMaxTimestamp(batch), topic, config, time)
}

/** Throws `INVALID_TIMESTAMP` for a timestamp that is not in milliseconds, or outside the range that the topic accepts. */
export function checkTimestamp(timestampMs: number, topic: string, config: TopicConfig, time: SharedTime): void {
  const mistake = unitMistake(timestampMs)
  if (mistake !== undefined) throw new TidemarkError('INVALID_TIMESTAMP', mistake, { outcome: 'failed' })
  checkNotTooOld(timestampMs, topic, config, time)
  checkNotTooNew(timestampMs, topic, config, time)
}

/** Throws `INVALID_TIMESTAMP` if the header has a timestamp in seconds or microseconds. Leaves a damaged batch to `checkBatch`. */
export function checkTimestampUnit(batch: Buffer): void {
  if (batch.length < BATCH_HEADER_BYTES) return
  const mistake = unitMistake(readRoundedInt64(batch, AT.baseTimestamp)) ?? unitMistake(readRoundedInt64(batch, AT.maxTimestamp))
  if (mistake !== undefined && readBatchSize(batch) === batch.length && isChecksumRight(batch))
    throw new TidemarkError('INVALID_TIMESTAMP', mistake, { outcome: 'failed' })
}

function checkNotTooOld(earliestMs: number, topic: string, { timestampBeforeMaxMs }: TopicConfig, time: SharedTime): void {
  if (timestampBeforeMaxMs === Number.POSITIVE_INFINITY) return
  const nowMs = time.atLeast() ?? time.atMost()
  if (earliestMs >= nowMs - timestampBeforeMaxMs) return
  throw new TidemarkError(
    'INVALID_TIMESTAMP',
    `timestamp ${isoOf(earliestMs)} is ${spanOf(nowMs - earliestMs)} old, and ${topic} accepts at most ${formatDuration(timestampBeforeMaxMs)} (message.timestamp.before.max.ms)`,
    { outcome: 'failed' },
  )
}

function checkNotTooNew(latestMs: number, topic: string, { timestampAfterMaxMs }: TopicConfig, time: SharedTime): void {
  const nowMs = time.atMost()
  if (latestMs <= nowMs + timestampAfterMaxMs) return
  const [here, whose] = time.isShared
    ? ['the clocks of the cluster', "the producer's clock is off"]
    : ['the clock of the node', "either the producer's clock is off or the node's"]
  throw new TidemarkError(
    'INVALID_TIMESTAMP',
    `timestamp ${isoOf(latestMs)} is ${spanOf(latestMs - nowMs)} ahead of ${here} (${isoOf(nowMs)}), and ${topic} takes at most ${formatDuration(timestampAfterMaxMs)} (message.timestamp.after.max.ms): ${whose}, or the record was given a time to come`,
    { outcome: 'failed' },
  )
}

/** Undefined for a producer without idempotence. */
export function producerOf(batch: Buffer): ProducerBatch | undefined {
  const producerId = readProducerId(batch)
  if (producerId < 0) return undefined
  // The offsets say how many sequences the batch had: compaction removes records, but no offsets.
  const recordCount = readLastOffsetDelta(batch) + 1
  return { producerId, epoch: readProducerEpoch(batch), baseSequence: readBaseSequence(batch), recordCount }
}

/** The end of a follower's log, and what its leader says of the batches that follow. */
export interface FollowedEnd {
  readonly endOffset: number
  readonly latestEpoch: number
  /** Offsets may be missing below this one in the leader's log. */
  readonly sparseBelow: number
  /** Of the leader that sends. */
  readonly leaderEpoch: number
}

/** Checks a batch from a leader: whole, and following on the end of the log. Throws `CORRUPT_BATCH`, `OFFSET_OUT_OF_RANGE`. */
export function checkFollows(
  batch: Buffer,
  where: string,
  { endOffset, latestEpoch, sparseBelow, leaderEpoch }: FollowedEnd,
): { readonly baseOffset: number; readonly epoch: number } {
  // A flipped bit must not spread to this replica.
  if (!isChecksumRight(batch)) throw new TidemarkError('CORRUPT_BATCH', `a batch of ${where} came from its leader with a wrong checksum`)
  const baseOffset = readBaseOffset(batch)
  const epoch = readLeaderEpoch(batch)
  // The checksum does not cover the epoch.
  if (epoch > leaderEpoch)
    throw new TidemarkError('CORRUPT_BATCH', `a batch of ${where} came from its leader of epoch ${leaderEpoch} with epoch ${epoch}`)
  // Nor does it cover the base offset. A wrong one must not make the log end where it began, or at a number that has no successor.
  const nextOffset = baseOffset + readLastOffsetDelta(batch) + 1
  if (nextOffset <= baseOffset || !Number.isSafeInteger(nextOffset))
    throw new TidemarkError('CORRUPT_BATCH', `a batch of ${where} came from its leader with the offsets ${baseOffset} to ${nextOffset - 1}`)
  if (follows(baseOffset, endOffset, sparseBelow) && epoch >= latestEpoch) return { baseOffset, epoch }
  throw new TidemarkError(
    'OFFSET_OUT_OF_RANGE',
    `${where} ends at offset ${endOffset} in epoch ${latestEpoch}, a batch of offset ${baseOffset} and epoch ${epoch} does not follow`,
  )
}
