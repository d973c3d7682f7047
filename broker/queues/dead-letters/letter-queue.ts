/**
 * The dead letters of one queue in one partition of its dead-letter topic. Runs on the queue coordinator for that partition.
 *
 * A dead letter is *resolved* once it has been redriven or dropped. This is tracked by treating the dead-letter partition as a queue of the
 * same group, in which a resolved letter is a finished job. Older clients lease and acknowledge dead letters through that same queue state,
 * so they see the same result. The state's `intent` field stores the `RedriveJournal`.
 *
 * In a dead-letter target (`jobs.dead.letter.topic`), the queue is that of the target's group. It may have workers, and it also tracks the
 * letters of other sources and the target's own records.
 */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { readBaseOffset, readLastOffset } from '../../../protocol/records/batch-header.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { asBuffer } from '../../../protocol/bytes/buffers.ts'
import { deadLetterTopics, NO_HISTORY, originOf } from '../../../protocol/jobs/dead-letters.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { RedriveJournal } from '../../../protocol/gen/tidemark/v1/redrive.ts'
import { skipGap, stepForward } from '../../../protocol/records/offset-gaps.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { LogPositionsDeps } from '../../records/log-positions.ts'
import { decodablePortions, type LogRange, logRangeOf, readBatches } from '../../records/read-batches.ts'
import type { Target } from '../../records/router.ts'
import { hashOf } from '../leader/job-reader.ts'
import { refreshLeader, type SharedCallDeps } from '../coordinator/shared-calls.ts'
import type { QueueId, QueueState } from '../state/queue-state.ts'
import type { Queues } from '../queues.ts'
import { type Letter, sizeOf } from './page.ts'
import { isInProgress, isUnresolved, resolveLetters } from './resolution.ts'

export type LetterQueueDeps = Pick<NodeServices, 'readMemory'> & LogPositionsDeps & SharedCallDeps & { readonly queues: Queues }

/** A scan ends after this many offsets, or once it has decoded this many bytes. */
const SCANNED_OFFSETS_MAX = 10_000
const SCANNED_BYTES_MAX = 8 * 1024 * 1024

/** How many recent requests the journal remembers, so that it can recognize their retries. */
const RECEIPTS_MAX = 8

export interface LetterQueueName {
  /** The queue's source topic, as opposed to its dead-letter topic. */
  readonly topic: string
  readonly group: string
  readonly deadTopic: TopicMetadata
  /** Set if `deadTopic` is a dead-letter target and not the queue's companion topic. */
  readonly targetGroup?: string | undefined
  readonly partition: number
}

export interface ScanRequest {
  readonly from: number
  readonly upTo: number
  readonly maxLetters: number
  /** Maximum total size of the returned dead letters. The first one is returned even if it is larger. */
  readonly maxBytes: number
  /** Also receives the letters of other queues that share the dead-letter topic, and a target's own records, whose origin has no group. */
  readonly isWanted: (letter: Letter) => boolean
}

export interface Scan {
  /** The dead letters that match `isWanted` and have not been redriven or dropped yet, in offset order. */
  readonly letters: readonly Letter[]
  /** The offsets of all unresolved dead letters of this queue in the scanned range, whether or not they match `isWanted`. */
  readonly own: ReadonlySet<number>
  readonly from: number
  /** The first offset that was not scanned. */
  readonly upTo: number
}

/** An atomic change to the queue state: the offsets to mark as finished, and the new redrive journal. */
export interface Resolution {
  readonly offsets: readonly number[]
  readonly journal: RedriveJournal
}

export class LetterQueue {
  readonly name: LetterQueueName
  readonly log: LogRange
  readonly #broker: LetterQueueDeps
  /** The key hashes of the scanned dead letters, by offset. */
  readonly #keys = new Map<number, number>()
  #state: QueueState

  private constructor(broker: LetterQueueDeps, name: LetterQueueName, log: LogRange, state: QueueState) {
    this.#broker = broker
    this.name = name
    this.log = log
    this.#state = state
  }

  /**
   * Reads the current queue state and the log's offset range, without creating the queue. Rejects unless this node is the coordinator and
   * has loaded the state.
   */
  static async open(broker: LetterQueueDeps, name: LetterQueueName): Promise<LetterQueue> {
    const [state, log] = await Promise.all([
      broker.queues.coordinator.change(name.deadTopic.name, queueIdOf(name), (present) => ({ records: [], respond: () => present })),
      logRangeOf(broker, targetOf(name)),
    ])
    return new LetterQueue(broker, name, log, state)
  }

  get journal(): RedriveJournal {
    return journalOf(this.#state)
  }

  /** Whether a worker on the dead-letter topic, such as an older client, is handling the letter. */
  isLeased({ record }: Letter): boolean {
    return isInProgress(this.#state, record.offset)
  }

  isOwn({ origin }: Letter): boolean {
    return origin.topic === this.name.topic && origin.group === this.name.group
  }

  async scan({ isWanted, maxLetters, maxBytes, ...range }: ScanRequest): Promise<Scan> {
    const from = Math.max(range.from, this.log.logStartOffset, this.#state.progress?.startOffset ?? 0)
    const endOffset = Math.min(range.upTo, this.log.stableOffset, stepForward(this.log.gaps, from, SCANNED_OFFSETS_MAX))
    const letters: Letter[] = []
    const own = new Set<number>()
    let [next, scannedBytes, letterBytes] = [from, 0, 0]
    while (next < endOffset && scannedBytes < SCANNED_BYTES_MAX) {
      const batches = await readBatches(this.#broker, targetOf(this.name), next)
      if (batches.length === 0) next = endOffset
      // The next scan starts at the next batch, however wide the gap before it is.
      else if (readBaseOffset(batches[0] as Buffer) > endOffset)
        return { letters, own, from, upTo: Math.min(range.upTo, this.log.stableOffset, readBaseOffset(batches[0] as Buffer)) }
      for (const batch of batches) {
        if (next >= endOffset || scannedBytes >= SCANNED_BYTES_MAX) break
        scannedBytes += batch.length
        for await (const record of this.#recordsOf(batch, next, endOffset)) {
          if (scannedBytes >= SCANNED_BYTES_MAX && record.offset > from) return { letters, own, from, upTo: record.offset }
          const bytes = sizeOf(record)
          scannedBytes += bytes
          const origin = this.#unresolvedOrigin(record)
          if (origin === undefined) continue
          if (origin.group === this.name.group && this.#canOwn(origin.topic)) own.add(record.offset)
          if (!isWanted({ record, origin })) continue
          letterBytes += bytes
          if (letters.length >= maxLetters || (letters.length > 0 && letterBytes > maxBytes))
            return { letters, own, from, upTo: record.offset }
          letters.push({ record, origin })
        }
        next = Math.min(endOffset, readLastOffset(batch) + 1)
      }
    }
    return { letters, own, from, upTo: next }
  }

  /**
   * Marks offsets as finished and replaces the redrive journal, in one atomic change. `decide` receives the current journal, and may throw
   * to abort. Throws `BUSY` if one of the `claimed` letters was resolved or leased after the scan.
   */
  async commit(decide: (journal: RedriveJournal) => Resolution, claimed: readonly number[] = []): Promise<void> {
    const { logStartOffset, gaps } = this.log
    this.#state = await this.#broker.queues.coordinator.change(this.name.deadTopic.name, queueIdOf(this.name), (state) => {
      if (claimed.some((offset) => !isUnresolved(state, offset, this.#keys) || isInProgress(state, offset)))
        throw new TidemarkError('BUSY', 'another request has resolved or leased some of these dead letters', { retryAfterMs: 10 })
      const { offsets, journal } = decide(journalOf(state))
      const intent = asBuffer(RedriveJournal.encode(journal).finish())
      return { records: resolveLetters(state, { logStartOffset, gaps, offsets, intent }, this.#keys), respond: () => state }
    })
    // A resolved letter may have blocked its key for the target's workers.
    const { targetGroup: group, deadTopic, partition } = this.name
    if (group !== undefined)
      void refreshLeader(this.#broker, { group, topic: deadTopic.name, topicId: deadTopic.topicId }, partition, { keepsPosition: true })
  }

  /**
   * Returns the scanned offsets that hold no dead letter of this queue, and that should be marked as finished along with `resolved`. Left
   * unfinished, they would keep the queue's start offset from advancing.
   *
   * Marking them does not affect other groups, which have their own queue state. Offsets after an unresolved dead letter are left for a
   * later scan, because marking them now would only enlarge the state.
   */
  strayOffsets({ own, from, upTo }: Scan, resolved: readonly number[]): number[] {
    // In a target, those offsets are the jobs of its own queue.
    if (this.name.targetGroup !== undefined) return []
    const state = this.#state
    const { logStartOffset, gaps } = this.log
    const nextOffset = skipGap(gaps, Math.max(state.progress?.nextOffset ?? 0, logStartOffset))
    if (from > nextOffset) return []
    const isResolved = new Set(resolved)
    const strays: number[] = []
    const endOffset = Math.min(upTo, stepForward(gaps, from, SCANNED_OFFSETS_MAX))
    for (let offset = skipGap(gaps, from); offset < endOffset; offset = skipGap(gaps, offset + 1)) {
      if (!state.isUnfinished(offset) || isResolved.has(offset)) continue
      if (!own.has(offset)) strays.push(offset)
      else if (offset >= nextOffset) break
    }
    return strays
  }

  /** Returns undefined unless the record is an unresolved dead letter, or an unfinished record of a target. */
  #unresolvedOrigin({ offset, key, headers, isFromNode }: RecordView): Letter['origin'] | undefined {
    const { targetGroup, deadTopic, partition } = this.name
    this.#keys.set(offset, hashOf(key))
    if (!isUnresolved(this.#state, offset, this.#keys)) return undefined
    if (targetGroup === undefined) return originOf(headers)
    // Only nodes write dead letters to a target. A producer's record belongs to the target, whatever headers it has.
    const origin = isFromNode === true ? originOf(headers) : undefined
    const { name: topic, topicId } = deadTopic
    return origin ?? { topic, topicId, partition, offset, group: '', attempts: 0, reason: '', history: NO_HISTORY }
  }

  async *#recordsOf(batch: Buffer, from: number, upTo: number): AsyncGenerator<RecordView> {
    for await (const records of decodablePortions(this.#broker.readMemory, batch, { from, upTo })) yield* records
  }

  /**
   * Whether the dead letters of `topic` are tracked in this queue state. Long topic names are truncated in the name of the dead-letter
   * topic, so the queues of one group on two topics can share a dead-letter topic and its state.
   */
  #canOwn(topic: string): boolean {
    return topic === this.name.topic || deadLetterTopics(topic, this.name.group).includes(this.name.deadTopic.name)
  }
}

/** Throws `BUSY` while the journal has an unfinished redrive or retry. */
export function checkIdle({ pending, retrying }: RedriveJournal): void {
  if (pending !== undefined || retrying !== undefined)
    throw new TidemarkError('BUSY', 'another request is redriving dead letters of this partition', { retryAfterMs: 10 })
}

/** How many dead letters were already redriven or dropped by earlier attempts of the request. */
export function resolvedBy({ receipts }: RedriveJournal, requestId: string): number {
  return receipts.find((receipt) => receipt.requestId === requestId)?.count ?? 0
}

export function withReceipt(journal: RedriveJournal, requestId: string, count: number): RedriveJournal {
  if (count === 0) return journal
  const others = journal.receipts.filter((receipt) => receipt.requestId !== requestId)
  return { ...journal, receipts: [...others, { requestId, count: resolvedBy(journal, requestId) + count }].slice(-RECEIPTS_MAX) }
}

export function queueIdOf({ group, targetGroup, deadTopic, partition }: LetterQueueName): QueueId {
  return { group: targetGroup ?? group, topicId: deadTopic.topicId, partition }
}

function targetOf({ deadTopic, partition }: LetterQueueName): Target {
  return { topic: deadTopic.name, topicId: deadTopic.topicId, partition }
}

function journalOf({ progress }: QueueState): RedriveJournal {
  return decodeJournal(progress?.intent ?? Buffer.alloc(0))
}

/** Throws `CORRUPT_LOG` if the journal is malformed. */
export function decodeJournal(bytes: Buffer): RedriveJournal {
  try {
    return RedriveJournal.decode(bytes)
  } catch (error) {
    throw new TidemarkError('CORRUPT_LOG', `cannot decode the redrive journal of a dead-letter queue: ${String(error)}`, { cause: error })
  }
}
