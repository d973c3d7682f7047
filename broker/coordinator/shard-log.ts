/** What a shard needs of a log, and how a partition that this node leads provides it. */
import { BatchBuilder, NO_PRODUCER, type ProducerStamp } from '../../protocol/batch-builder.ts'
import { readLastOffset } from '../../protocol/batch-header.ts'
import { readRecords, splitBatches } from '../../protocol/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { SharedTime } from '../../runtime/shared-time.ts'
import type { Reached } from '../partitions/offset-waiters.ts'
import type { Partition } from '../partitions/partition.ts'

/** How long a change may take to be committed. After that its author is told that the outcome is unknown. */
const COMMIT_TIMEOUT_MS = 10_000

/** How many bytes are read at once when a shard reads its log. */
const REPLAY_STEP_BYTES = 1024 * 1024

/** How often to check whether the records that were read are committed. */
const RETRY_MS = 100

/** Room for the parts of a batch that are not records. */
const BATCH_SPARE_BYTES = 1024

export interface EncodedRecord {
  readonly key: Buffer
  /** Null: what the key names does not exist any more. */
  readonly value: Buffer | null
}

export interface ShardLog {
  /** Writes all of `records` in one batch, and returns the offset behind them. Throws a `TidemarkError`, and then writes nothing. */
  append(records: readonly EncodedRecord[]): number
  /**
   * Calls `reached` once: when everything below `offset` is committed, or with an error when the outcome is unknown. That may be before it
   * returns.
   */
  whenCommitted(offset: number, reached: Reached): void
  /**
   * Calls `apply` for each record, in order. Resolves with the offset behind the last one when all are committed. Rejects when the log
   * cannot be read, or loses some of these records meanwhile. Stops early when `isOver` returns true.
   */
  replay(apply: (key: Buffer | null, value: Buffer | null) => void, isOver: () => boolean): Promise<number>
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

  /** A batch that the log has already, by its `producer`, is not written again: then the offset is the one behind the first copy. */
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

  async replay(apply: (key: Buffer | null, value: Buffer | null) => void, isOver: () => boolean): Promise<number> {
    const { log } = this.#partition
    // Nobody else writes to this log. So its present end includes everything, also records of the former leader that were not committed
    // then.
    const endOffset = log.logEndOffset
    for (let offset = log.logStartOffset; offset < endOffset && !isOver(); ) {
      const batches = (await log.read(offset, REPLAY_STEP_BYTES, endOffset)).flatMap(splitBatches)
      if (batches.length === 0) break
      for (const batch of batches) {
        const records = await readRecords(batch).catch(async (error: unknown) => {
          // Reading again with checksums makes the log find the damage. This replica is then given up, so that a sound one leads.
          await log.read(offset, REPLAY_STEP_BYTES, endOffset, true)
          throw error
        })
        for (const record of records) apply(record.key, record.value)
        offset = readLastOffset(batch) + 1
      }
      await new Promise<void>((resolve) => this.#runtime.timers.nextTurn(resolve))
    }
    // Nothing is committed while too few replicas are in sync.
    while (!isOver() && !(await this.#isCommitted(endOffset))) {
      // As when the disk is full: some applied records are not in the log, and never will be.
      if (log.logEndOffset < endOffset) throw new TidemarkError('STORAGE_FAILED', 'some records were taken back while they were read')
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
    const bytes = records.reduce((sum, { key, value }) => sum + BatchBuilder.sizeBoundBytes(key, value), BATCH_SPARE_BYTES)
    if (bytes > maxMessageBytes) {
      throw new TidemarkError(
        'LIMIT_EXCEEDED',
        `a change of ${bytes} bytes is too large to be made at once, at most ${maxMessageBytes} are`,
        {
          outcome: 'failed',
        },
      )
    }
    const builder = new BatchBuilder(bytes)
    const nowMs = this.#time.atMost()
    for (const { key, value } of records) builder.append(key, value, nowMs)
    return builder.buildSync('none', producer)
  }
}
