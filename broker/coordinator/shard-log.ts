/** The log interface of a shard, and its implementation on a partition that this node leads. */
import { BatchBuilder, NO_PRODUCER, type ProducerStamp } from '../../protocol/records/batch-builder.ts'
import { readLastOffset } from '../../protocol/records/batch-header.ts'
import { readRecords } from '../../protocol/records/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { SharedTime } from '../../runtime/shared-time.ts'
import { nextTurn } from '../../runtime/turns.ts'
import { readLog } from '../partitions/log-reads.ts'
import type { Reached } from '../partitions/offset-waiters.ts'
import type { Partition } from '../partitions/partition.ts'

/** How long to wait for a change to be committed. After that, the request fails with an unknown outcome. */
const COMMIT_TIMEOUT_MS = 10_000

/** The read size during replay. All shards that are loading may apply one read in the same turn. */
const REPLAY_STEP_BYTES = 48 * 1024

/** The delay before checking again whether the replayed records are committed. */
const RETRY_MS = 100

/** Bytes added to a batch's estimated size to cover the batch header. */
const BATCH_OVERHEAD_BYTES = 1024

export interface EncodedRecord {
  readonly key: Buffer
  /** The record value. Null is a tombstone, which deletes the key. */
  readonly value: Buffer | null
}

export interface ShardLog {
  /** Appends `records` as one batch, and returns the offset after the last one. If it throws (a `TidemarkError`), nothing was written. */
  append(records: readonly EncodedRecord[]): number
  /**
   * Calls `reached` once, possibly synchronously: without an error when all offsets below `offset` are committed, or with an error if the
   * outcome is unknown.
   */
  whenCommitted(offset: number, reached: Reached): void
  /**
   * Reads the log from its start and calls `apply` for each record. Once all these records are committed, resolves with the offset after
   * the last one. Rejects if the log cannot be read, or if replayed records are rolled back. Stops early when `shouldStop` returns true.
   */
  replay(apply: (key: Buffer | null, value: Buffer | null) => void, shouldStop: () => boolean): Promise<number>
}

export class PartitionShardLog implements ShardLog {
  readonly #partition: Partition
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #time: SharedTime
  readonly #leaderEpoch: number

  constructor(partition: Partition, runtime: Pick<Runtime, 'clock' | 'timers'>, time: SharedTime) {
    this.#partition = partition
    this.#runtime = runtime
    this.#time = time
    this.#leaderEpoch = partition.leaderEpoch
  }

  /**
   * Appends `records` as one batch, and returns the offset after the last one. If the producer id and sequence number in `producer` show
   * that the batch is a duplicate, writes nothing and returns the offset after the original batch.
   */
  append(records: readonly EncodedRecord[], producer: ProducerStamp = NO_PRODUCER): number {
    const partition = this.#partition
    partition.checkLeadership(this.#leaderEpoch)
    partition.checkEnoughReplicas()
    if (partition.log.unwrittenBytes > partition.budget.maxBytes) throw partition.budget.refuse(partition.log.unwrittenBytes)
    return partition.append(this.#batchOf(records, producer)).lastOffset + 1
  }

  whenCommitted(offset: number, reached: Reached): void {
    this.#partition.when('committed', offset, this.#runtime.clock.monotonic() + COMMIT_TIMEOUT_MS, reached)
  }

  async replay(apply: (key: Buffer | null, value: Buffer | null) => void, shouldStop: () => boolean): Promise<number> {
    const { log } = this.#partition
    // The shard is the only writer, so the current log end offset covers everything, including records that the previous leader had not
    // committed.
    const endOffset = log.logEndOffset
    for (let offset = log.logStartOffset; offset < endOffset && !shouldStop();) {
      const batches = await readLog(log, offset, endOffset, REPLAY_STEP_BYTES)
      if (batches.length === 0) break
      for (const batch of batches) {
        for (const record of await readRecords(batch)) apply(record.key, record.value)
        offset = readLastOffset(batch) + 1
      }
      await nextTurn(this.#runtime.timers)
    }
    // Wait until the replayed records are committed, which cannot happen while the ISR is too small.
    while (!shouldStop() && !(await this.#isCommitted(endOffset))) {
      // Records that were already replayed have been rolled back, for example because the disk is full.
      if (log.logEndOffset < endOffset)
        throw new TidemarkError('STORAGE_FAILED', 'records were rolled back while the log was being replayed')
    }
    return endOffset
  }

  #isCommitted(offset: number): Promise<boolean> {
    const { timers } = this.#runtime
    return new Promise((resolve) => {
      this.whenCommitted(offset, (error) => {
        if (error === undefined) resolve(true)
        else timers.after(RETRY_MS, () => resolve(false))
      })
    })
  }

  #batchOf(records: readonly EncodedRecord[], producer: ProducerStamp): Buffer {
    const { maxMessageBytes } = this.#partition.config
    const bytes = records.reduce((sum, { key, value }) => sum + BatchBuilder.sizeBoundBytes(key, value), BATCH_OVERHEAD_BYTES)
    if (bytes > maxMessageBytes) {
      throw new TidemarkError('LIMIT_EXCEEDED', `the change needs a batch of ${bytes} bytes, at most ${maxMessageBytes} are allowed`, {
        outcome: 'failed',
      })
    }
    const builder = new BatchBuilder(bytes)
    const nowMs = this.#time.atMost()
    for (const { key, value } of records) builder.append(key, value, nowMs)
    return builder.buildSync('none', producer)
  }
}
