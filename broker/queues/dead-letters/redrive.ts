/**
 * Writes the batches of a redrive so that each dead letter is written exactly once.
 *
 * ```
 * begin    the letters' offsets and the batch's producer id and sequence are committed to the journal
 * append   the batch is committed in the destination partition
 * link     the ids of the failed jobs are made to stand for the new records
 * resolve  the letters are marked as finished and the journal entry is removed, in one change
 * ```
 * If a node fails between these steps, the next redrive or drop on the partition first completes the journal entry. It searches the
 * destination log for the batch, because a partition's producer state expires after a day. If the batch is not there, it is sent again with
 * the same producer id and sequence, so that the leader can deduplicate it against an attempt that is still in flight.
 */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import { fromErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import {
  patchProducer,
  readBaseOffset,
  readBaseSequence,
  readLastOffset,
  readLastOffsetDelta,
  readProducerId,
} from '../../../protocol/records/batch-header.ts'
import { applicationHeaders } from '../../../protocol/jobs/dead-letters.ts'
import { type ErrorCode, TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import type { PendingRedrive } from '../../../protocol/gen/tidemark/v1/redrive.ts'
import { tokenOf } from '../../../protocol/jobs/job-headers.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { withNodeStamp } from '../../records/append.ts'
import { nodeContext } from '../../records/node-context.ts'
import { logRangeOf, readBatches } from '../../records/read-batches.ts'
import { copyTokenOf } from '../leader/record-options.ts'
import { checkIdle, type LetterQueue, type LetterQueueDeps, withReceipt } from './letter-queue.ts'
import { APPEND_TIMEOUT_MS } from './originals.ts'
import { inPartition, type Letter } from './page.ts'
import { type PlannedBatch, type PlanParts, planRedrive } from './plan.ts'

/** How long one request searches the destination log for the batch of an interrupted redrive. The next request continues the search. */
const SEARCH_MS = 2000

/** Added to the append timeout, to give the leader time to check keys and respond. */
const RESPONSE_MS = 5000

/**
 * Errors which mean that the batch was not written because the destination has changed since the batch was planned. The batch must be
 * planned again.
 */
const OUTDATED: ReadonlySet<ErrorCode> = new Set(['RECORD_TOO_LARGE', 'INVALID_RECORD', 'OUT_OF_ORDER_SEQUENCE'])

/** The records of a pending batch that the destination has. */
interface Written {
  readonly baseOffset: number
  readonly count: number
}

const NOT_WRITTEN: Written = { baseOffset: 0, count: 0 }

type RedriveParts = PlanParts & { readonly broker: LetterQueueDeps }

export class Redrive {
  readonly #parts: RedriveParts
  readonly #queue: LetterQueue

  constructor(parts: RedriveParts, queue: LetterQueue) {
    this.#parts = parts
    this.#queue = queue
  }

  /** Writes the batch with the caller's permissions, and marks its dead letters as resolved. */
  async write(context: RequestContext, source: TopicMetadata, requestId: string, planned: PlannedBatch): Promise<void> {
    const { partition, searchFrom, letters, group } = planned
    const { topicId } = source
    const offsets = letters.map(({ record }) => record.offset)
    let appendError: TidemarkError | undefined
    await withNodeStamp(this.#parts.broker, { topicId, partition }, letters.length, async ({ id: producerId, baseSequence }) => {
      const pending = { requestId, topicId, partition, producerId, baseSequence, searchFrom, offsets, group }
      try {
        await this.#begin(pending)
        const error = await this.#append(context, source, pending, planned)
        await this.#resolve(pending, error === undefined ? offsets.length : 0)
        appendError = error
        if (error !== undefined) throw error
      } catch (error) {
        // Report an indeterminate outcome, so that the producer pool does not reuse this producer id and sequence for another batch. They
        // may already be in the journal.
        throw withOutcome(TidemarkError.from(error), 'indeterminate')
      }
    }).catch((error: unknown) => {
      throw appendError === undefined ? error : retriableIfOutdated(appendError)
    })
  }

  /**
   * Completes the batch that an interrupted redrive left in the journal, if there is one. Returns false if another call is needed to finish
   * it.
   */
  async recover(): Promise<boolean> {
    const { pending } = this.#queue.journal
    if (pending === undefined) return true
    const source = await this.#destinationOf(pending)
    const written = source === undefined ? NOT_WRITTEN : await this.#search(source, pending)
    if (written === undefined) return false
    // The batch may belong to another source of a dead-letter target. Resolving its letters requires the keys that the scan reads.
    const { offsets } = pending
    const wanted = new Set(offsets)
    const { letters } = await this.#queue.scan({
      from: offsets[0] ?? 0,
      upTo: (offsets.at(-1) ?? 0) + 1,
      maxLetters: offsets.length,
      maxBytes: Number.POSITIVE_INFINITY,
      isWanted: ({ record }) => wanted.has(record.offset),
    })
    await this.#link(pending, letters, written)
    const count = written.count > 0 || source === undefined ? written.count : await this.#resend(source, pending, letters)
    if (count !== undefined) await this.#resolve(pending, count)
    return count !== undefined
  }

  /**
   * Stores the batch in the journal as pending. Throws `BUSY` if another batch is pending, or if any of its dead letters was resolved
   * or leased since it was planned.
   */
  #begin(pending: PendingRedrive): Promise<void> {
    return this.#queue.commit((journal) => {
      checkIdle(journal)
      return { offsets: [], journal: { ...journal, pending } }
    }, pending.offsets)
  }

  /**
   * Marks the batch's first `count` dead letters as resolved, and removes the batch from the journal. Its other dead letters stay
   * unresolved.
   */
  #resolve(pending: PendingRedrive, count: number): Promise<void> {
    return this.#queue.commit((journal) => {
      if (!isSameBatch(journal.pending, pending)) return { offsets: [], journal }
      return {
        offsets: pending.offsets.slice(0, count),
        journal: withReceipt({ ...journal, pending: undefined }, pending.requestId, count),
      }
    })
  }

  /**
   * Appends the batch to the destination partition. Resolves with undefined on success, or with the error if nothing was written. Rejects
   * if the outcome is unknown.
   */
  async #append(
    context: RequestContext,
    source: TopicMetadata,
    pending: PendingRedrive,
    { batch, letters }: PlannedBatch,
  ): Promise<TidemarkError | undefined> {
    const { broker, originals } = this.#parts
    const { topicId, partition, producerId, baseSequence } = pending
    patchProducer(batch, 0, { id: producerId, epoch: 0, baseSequence })
    const originOffsets = letters.map(({ origin }) => origin.offset)
    const request = { topic: source.name, topicId, partition, batch, originOffsets }
    let baseOffset: number
    try {
      // Do not pass on `isForwarded` from the context: the page request may have been forwarded, but this append is a separate call.
      baseOffset = await broker.router.toLeader({ access: context.access, clientId: context.clientId }, request, {
        kind: 'write',
        permissions: [['write', 'topic', source.name]],
        timeoutMs: APPEND_TIMEOUT_MS + RESPONSE_MS,
        local: () => originals.append(context, request),
        remote: async (node) => {
          const response = await node.call('Redrive/AppendRedriven', request)
          if (response.error !== undefined) throw fromErrorDetail(response.error, response.notWritten ? 'failed' : 'indeterminate')
          return response.baseOffset as number
        },
      })
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (error.outcome === 'failed') return error
      throw error
    }
    await this.#link(pending, letters, { baseOffset, count: letters.length })
    return undefined
  }

  /** Makes the ids of the written letters' jobs stand for the new records. */
  async #link({ topicId, partition, offsets }: PendingRedrive, letters: readonly Letter[], { baseOffset, count }: Written): Promise<void> {
    const { queues } = this.#parts.broker
    const copyOffsets = new Map(offsets.slice(0, count).map((offset, at) => [offset, baseOffset + at]))
    const jobs = letters.flatMap(({ record, origin }) => {
      const [token, copyOffset] = [tokenOf(applicationHeaders(record.headers), origin.topic), copyOffsets.get(record.offset)]
      if (token === undefined || copyOffset === undefined || record.isFromNode !== true || origin.topicId !== topicId) return []
      const { group, offset, attempts, history } = origin
      return { group, offset, attempts, copyOffset, token: history.redriven > 0 ? copyTokenOf(token) : token }
    })
    for (const [group, some] of Map.groupBy(jobs, (job) => job.group))
      await queues.retries.requestLinks({ group, topicId, partition, jobs: some })
  }

  /** Searches the destination partition for the pending batch. If the search times out, stores its position and returns undefined. */
  async #search(source: TopicMetadata, pending: PendingRedrive): Promise<Written | undefined> {
    const { broker } = this.#parts
    const { clock } = broker.runtime
    const deadlineMs = clock.monotonic() + SEARCH_MS
    const target = { topic: source.name, topicId: source.topicId, partition: pending.partition }
    const { logStartOffset, highWatermark } = await logRangeOf(broker, target)
    let next = Math.max(pending.searchFrom, logStartOffset)
    while (next < highWatermark) {
      if (clock.monotonic() > deadlineMs) {
        const moved = { ...pending, searchFrom: next }
        await this.#queue.commit((journal) => ({
          offsets: [],
          journal: isSameBatch(journal.pending, pending) ? { ...journal, pending: moved } : journal,
        }))
        return undefined
      }
      // The batch may have been appended behind an open transaction. Missing it there would write the records twice.
      const batches = await readBatches(broker, target, next, 'uncommitted')
      const found = batches.find(
        (batch) => readProducerId(batch) === pending.producerId && readBaseSequence(batch) === pending.baseSequence,
      )
      if (found !== undefined) return { baseOffset: readBaseOffset(found), count: readLastOffsetDelta(found) + 1 }
      const last = batches.at(-1)
      next = last === undefined ? highWatermark : readLastOffset(last) + 1
    }
    return NOT_WRITTEN
  }

  /**
   * Resends the pending batch, or a prefix of it, and resolves with the number of dead letters written. Resolves with 0 if the batch cannot
   * be rebuilt, for example because a key has changed, and with undefined if the leader needs more time.
   *
   * Uses the node's own permissions, because the batch was authorized before it was stored in the journal.
   */
  async #resend(source: TopicMetadata, pending: PendingRedrive, letters: readonly Letter[]): Promise<number | undefined> {
    const { offsets } = pending
    const plan = await planRedrive(this.#parts, source, {
      letters: letters.map((letter) => inPartition(letter, pending.partition)),
      limit: offsets.length,
      isLeased: () => false,
      ignoresRedriveLimit: true,
      group: pending.group,
    })
    if (plan.cutOffset === offsets[0]) return undefined
    const [planned] = plan.batches
    if (planned === undefined || planned.letters.some(({ record }, at) => record.offset !== offsets[at])) return 0
    const appendError = await this.#append(nodeContext(this.#parts.broker, 'redriven records'), source, pending, planned)
    if (appendError === undefined) return planned.letters.length
    if (OUTDATED.has(appendError.code)) return 0
    throw appendError
  }

  /** Returns the topic that the pending batch is written to, or undefined if the topic was deleted. */
  async #destinationOf({ topicId }: PendingRedrive): Promise<TopicMetadata | undefined> {
    const { view, catchUp } = this.#parts.broker
    if (topicById(view.image, topicId) === undefined && !(await catchUp.sync()))
      throw new TidemarkError('UNAVAILABLE', `cannot determine whether topic ${topicId} still exists: no controller is reachable`)
    return topicById(view.image, topicId)
  }
}

function isSameBatch(stored: PendingRedrive | undefined, { producerId, baseSequence }: PendingRedrive): boolean {
  return stored?.producerId === producerId && stored.baseSequence === baseSequence
}

function retriableIfOutdated(error: TidemarkError): TidemarkError {
  return OUTDATED.has(error.code) ? new TidemarkError('BUSY', error.message, { retryAfterMs: 50, outcome: 'failed', cause: error }) : error
}
