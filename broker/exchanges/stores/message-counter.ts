/**
 * Counts the messages of a durable queue, on its partition leader.
 *
 * The coordinator knows only the records that the queue has scanned. The offsets after them can also belong to transaction markers, or to
 * aborted, compacted or filtered records. The counter then reads each of those offsets once, and remembers which ones are messages.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { countOffsets } from '../../../protocol/records/offset-gaps.ts'
import { waitAtMost } from '../../../protocol/retry.ts'
import { nextTurn } from '../../../runtime/turns.ts'
import { NODE_ACCESS } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { Batcher } from '../../limits/batcher.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { QueueSummary } from '../../queues/coordinator/queue-summary.ts'
import { scanFiltered } from '../../queues/leader/filtered-scan.ts'
import { RecordReader } from '../../queues/leader/record-reader.ts'
import { listQueues } from '../../queues/list-queues.ts'
import { SHARED_PARTITION } from '../../queues/limits/shared-state.ts'
import { ensureQueue } from '../../queues/operations/ensure-queue.ts'
import type { QueueName } from '../../queues/operations/reset-queues.ts'
import { DecodingFilter } from '../../records/decoding-filter.ts'
import { OffsetSet } from '../../records/offset-set.ts'
import type { ExchangeDeps } from '../services.ts'

const COORDINATOR_RETRY_MS = 5000
/** How long after the start of a scan a count that is only reported waits for it. A new leader may have gigabytes to read. */
const REPORT_WAIT_MS = 5000
/** After a longer scan, the coordinator is asked again, because consumers have taken messages meanwhile. */
const SUMMARY_AGE_MAX_MS = 20
/** The most messages that one append can have. A count that is this far below the length limit decides nothing. */
const APPEND_MESSAGES_MAX = 2048
const SCAN_MESSAGES = 1000

export interface MessageCounts {
  readonly ready: number
  /** The messages that are neither ready nor finished. */
  readonly held: number
}

/** The messages among the offsets `[from, upTo)`. */
interface Index {
  /** Identifies the leader epoch and the filter. */
  readonly key: string
  readonly offsets: OffsetSet
  from: number
  upTo: number
  scan?: { readonly startedMs: number; readonly done: Promise<void> } | undefined
}

export class MessageCounter {
  readonly #broker: ExchangeDeps
  readonly #context: RequestContext
  readonly #name: QueueName
  readonly #lengthMax: number
  /** Counts run one at a time, so that the index sees the queue's positions in order. */
  readonly #counts = new Batcher<undefined, MessageCounts>(() => this.#count())
  #index: Index | undefined

  constructor(broker: ExchangeDeps, context: RequestContext, name: QueueName, lengthMax: number) {
    this.#broker = broker
    this.#context = context
    this.#name = name
    this.#lengthMax = lengthMax
  }

  /** `ready` can be an upper bound during a long scan, but only if the queue is neither empty nor near its length limit. */
  count(): Promise<MessageCounts> {
    return this.#counts.add(undefined)
  }

  async #count(): Promise<MessageCounts> {
    const { partitions, runtime } = this.#broker
    const partition = partitions.find(this.#name.topic, 0, undefined)
    partition.checkLeadership(undefined)
    partition.checkWatermarkKnown()
    // With a later end, the count would add new messages to some that have left before those arrived.
    const { stableOffset: endOffset, leaderEpoch } = partition
    for (;;) {
      const { nextOffset, ready, leased, delayed, dead, finishedAhead = 0, filter = [] } = await this.#summary(partition)
      const summaryMs = runtime.clock.monotonic()
      partition.checkLeadership(leaderEpoch)
      const held = leased + delayed + dead
      const from = Math.max(nextOffset, partition.records.logStartOffset)
      const index = this.#indexAt(from, JSON.stringify([leaderEpoch, filter]))
      const readyOf = (unscanned: number): number => ready + Math.max(0, unscanned - finishedAhead)
      const upperBound = (): number => readyOf(index.offsets.size + countOffsets(partition.gaps, index.upTo, endOffset))
      const isFarFromLimit = upperBound() + APPEND_MESSAGES_MAX <= this.#lengthMax
      const isContiguous = partition.records.transactions === undefined && from >= partition.log.compactor.sparseBelow
      if (isFarFromLimit && isContiguous && filter.length === 0) return { ready: upperBound(), held }
      while (index.upTo < endOffset) {
        index.scan ??= { startedMs: runtime.clock.monotonic(), done: this.#scan(partition, index, filter, endOffset) }
        const { startedMs, done } = index.scan
        const waitMs = startedMs + REPORT_WAIT_MS - runtime.clock.monotonic()
        if (waitMs <= 0 && isFarFromLimit && readyOf(index.offsets.size) > 0) break
        await waitAtMost(runtime.timers, waitMs > 0 ? waitMs : REPORT_WAIT_MS, done)
      }
      if (runtime.clock.monotonic() - summaryMs <= SUMMARY_AGE_MAX_MS) return { ready: upperBound(), held }
    }
  }

  /** Creates the queue if its declaration was interrupted. */
  async #summary({ topicId }: Partition): Promise<QueueSummary> {
    const { group } = this.#name
    const knownQueues = [SHARED_PARTITION, 0].map((partition) => ({ group, topicId, partition }))
    const [summary] = await listQueues(this.#broker, { group, topicId, knownQueues }, COORDINATOR_RETRY_MS)
    if (summary !== undefined) return summary
    await ensureQueue(this.#context, this.#broker, this.#name)
    const [created] = await listQueues(this.#broker, { group, topicId, knownQueues }, COORDINATOR_RETRY_MS)
    if (created === undefined) throw new TidemarkError('UNAVAILABLE', `group ${group} has no queue yet`)
    return created
  }

  /** Moves the start of the index to `from`. Begins a new index if the queue was reset to an earlier offset. */
  #indexAt(from: number, key: string): Index {
    if (this.#index?.key !== key || from < this.#index.from) this.#index = { key, offsets: new OffsetSet(), from, upTo: from }
    const index = this.#index
    index.offsets.removeBelow(from)
    index.from = from
    index.upTo = Math.max(index.upTo, from)
    return index
  }

  async #scan(partition: Partition, index: Index, conditions: readonly string[], endOffset: number): Promise<void> {
    const { readMemory, runtime } = this.#broker
    const { leaderEpoch } = partition
    const reader = new RecordReader(partition, readMemory)
    const filter = conditions.length === 0 ? undefined : new DecodingFilter(this.#broker, conditions, { access: NODE_ACCESS })
    const scan = { group: this.#name.group, filter, count: SCAN_MESSAGES, timers: runtime.timers }
    try {
      do {
        const from = index.upTo
        const range = await scanFiltered(reader, { ...scan, from, convert: ({ offset }) => offset, mayContinue: () => true })
        this.#context.signal.throwIfAborted()
        partition.checkLeadership(leaderEpoch)
        if (range.upTo === from) throw range.blocked ?? new TidemarkError('BUSY', 'limits.read_memory is exhausted', { retryAfterMs: 100 })
        for (const offset of range.matches) if (offset < endOffset) index.offsets.add(offset)
        index.upTo = Math.max(index.upTo, Math.min(range.upTo, endOffset))
        if (index.upTo < endOffset) await nextTurn(runtime.timers)
      } while (index.upTo < endOffset && index === this.#index)
    } finally {
      index.scan = undefined
      reader.close()
    }
  }
}
