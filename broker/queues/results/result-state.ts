/**
 * The outcomes of a queue's finished jobs, as far as the coordinator holds them. Pure.
 *
 * An outcome is first stored in the state log, in the same batch as the change that finishes its job, so neither can be lost without the
 * other. `archiver.ts` then moves it to the queue's results topic, and only its position remains here, in an index page.
 */
import type { QueuePendingResults } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { isTimedToken } from '../../../protocol/jobs/job-ids.ts'
import { endIndexOf, type IndexPage, PAGE_OFFSETS, pageOf, positionIn, truncatePage } from './index-page.ts'
import { TokenIndex } from './page-tokens.ts'

export interface JobOutcome {
  readonly offset: number
  /** `withdrawn` revokes an outcome that was stored with an acknowledgement in a transaction, because the transaction has aborted. */
  readonly state: 'completed' | 'failed' | 'cancelled' | 'superseded' | 'duplicate' | 'withdrawn'
  readonly attempts: number
  /** In milliseconds since 1970. 0 for a superseded job. */
  readonly finishedMs: number
  readonly result: Buffer | null
  /** Why the job has no result. For a duplicate, `PARTITION-OFFSET-TOKEN_HASH` of the first job, or of a redriven job's copy. */
  readonly reason: string
  /** The token in the job's id. */
  readonly token?: string | undefined
  readonly stack?: string | undefined
  /** See `../retries/retry-info.ts`. */
  readonly retryInfo?: string | undefined
}

/** Where a queue's outcomes are archived. A queue that has this record also stores the outcomes of failed and superseded jobs. */
export interface ResultsLocation {
  /** The id of the results topic. Empty until the first outcomes are archived. */
  readonly topicId: string
  readonly partition: number
  /** The index has lost the outcomes of jobs below this offset to retention, except those that it still lists. */
  readonly expiredUpTo: number
  /** See `pending-step.ts`. */
  readonly pending?: QueuePendingResults | undefined
}

export const NO_LOCATION: ResultsLocation = { topicId: '', partition: 0, expiredUpTo: 0 }

export type ResultRecord =
  | { readonly kind: 'results'; readonly value: ResultsLocation | null }
  /** The outcomes of one decision. Slots are reused, so that compaction leaves few tombstones. */
  | { readonly kind: 'outcomes'; readonly slot: number; readonly value: readonly JobOutcome[] | null }
  | { readonly kind: 'result-page'; readonly page: number; readonly value: IndexPage | null }

/** The approximate memory of an outcome without its result and reason. */
const OUTCOME_OVERHEAD_BYTES = 100

export function sizeOfOutcome({ result, reason, stack }: JobOutcome): number {
  return OUTCOME_OVERHEAD_BYTES + (result?.length ?? 0) + reason.length + (stack?.length ?? 0)
}

/** The memory of an index page without the contents of its arrays. */
const PAGE_OVERHEAD_BYTES = 512

function sizeOfPage(page: IndexPage | null | undefined): number {
  return page ? PAGE_OVERHEAD_BYTES + page.runs.byteLength + (page.tokens?.entries.byteLength ?? 0) : 0
}

export class ResultState {
  #location: ResultsLocation | undefined
  readonly #slots = new Map<number, readonly JobOutcome[]>()
  /** The latest outcome of each job in `#slots`. */
  readonly #unarchived = new Map<number, JobOutcome>()
  /** The entries of `#unarchived` whose ids have no offset, by token. */
  readonly #byToken = new Map<string, JobOutcome>()
  readonly #pages = new Map<number, IndexPage>()
  /** Created with the first page that has tokens. */
  #tokens: TokenIndex | undefined
  #unarchivedBytes = 0
  #pageBytes = 0
  /** All slots below this one are in use. */
  #firstFreeSlot = 0

  /** Undefined if the queue does not keep results. */
  get location(): ResultsLocation | undefined {
    return this.#location
  }

  /** The outcomes that are not archived yet, by slot, oldest first. */
  get slots(): ReadonlyMap<number, readonly JobOutcome[]> {
    return this.#slots
  }

  get pages(): ReadonlyMap<number, IndexPage> {
    return this.#pages
  }

  get unarchivedBytes(): number {
    return this.#unarchivedBytes
  }

  get memoryBytes(): number {
    return this.#unarchivedBytes + this.#pageBytes
  }

  get freeSlot(): number {
    while (this.#slots.has(this.#firstFreeSlot)) this.#firstFreeSlot++
    return this.#firstFreeSlot
  }

  unarchived(offset: number): JobOutcome | undefined {
    return this.#unarchived.get(offset)
  }

  unarchivedOffsetOf(token: string): number | undefined {
    return this.#byToken.get(token)?.offset
  }

  /** The offsets whose archived outcomes may have this token. */
  archivedOffsetsOf(token: string): number[] {
    return this.#tokens?.offsetsOf(token) ?? []
  }

  /** The offset of a job's archived outcome in the results topic. */
  positionOf(offset: number): number | undefined {
    const page = this.#pages.get(pageOf(offset))
    return page && positionIn(page, offset)
  }

  apply(record: ResultRecord): void {
    if (record.kind === 'results') this.#location = record.value ?? undefined
    else if (record.kind === 'outcomes') this.#setSlot(record.slot, record.value)
    else this.#setPage(record.page, record.value)
  }

  /** The records that delete this state. The location comes last, so that they can be written in several batches. */
  tombstones(): ResultRecord[] {
    return [
      ...Array.from(this.#slots.keys(), (slot): ResultRecord => ({ kind: 'outcomes', slot, value: null })),
      ...Array.from(this.#pages.keys(), (page): ResultRecord => ({ kind: 'result-page', page, value: null })),
      ...(this.#location === undefined ? [] : [{ kind: 'results', value: null } as const]),
    ]
  }

  /** The records that forget the outcomes of the jobs from `offset` on. They can be written in several batches. */
  truncation(offset: number): ResultRecord[] {
    const records: ResultRecord[] = []
    for (const [slot, outcomes] of this.#slots) {
      if (outcomes.every((outcome) => outcome.offset < offset)) continue
      // The slot becomes the newest one, so it must not keep an outcome that another slot has replaced.
      const kept = outcomes.filter((outcome) => outcome.offset < offset && this.#unarchived.get(outcome.offset) === outcome)
      records.push({ kind: 'outcomes', slot, value: kept.length === 0 ? null : kept })
    }
    for (const [page, value] of this.#pages) {
      const index = offset - page * PAGE_OFFSETS
      if (index < endIndexOf(value)) records.push({ kind: 'result-page', page, value: index > 0 ? truncatePage(value, index) : null })
    }
    const location = this.#location
    if (location !== undefined && location.expiredUpTo > offset)
      records.push({ kind: 'results', value: { ...location, expiredUpTo: offset } })
    return records
  }

  #setPage(number: number, page: IndexPage | null): void {
    this.#pageBytes += sizeOfPage(page) - sizeOfPage(this.#pages.get(number))
    if (page?.tokens !== undefined) this.#tokens ??= new TokenIndex()
    this.#tokens?.set(number, page?.tokens)
    if (page === null) this.#pages.delete(number)
    else this.#pages.set(number, page)
  }

  #setSlot(slot: number, outcomes: readonly JobOutcome[] | null): void {
    for (const outcome of this.#slots.get(slot) ?? []) {
      this.#unarchivedBytes -= sizeOfOutcome(outcome)
      if (this.#unarchived.get(outcome.offset) === outcome) this.#unarchived.delete(outcome.offset)
      if (isTimedToken(outcome.token) && this.#byToken.get(outcome.token) === outcome) this.#byToken.delete(outcome.token)
    }
    // Delete before setting, because the order of the map must be the order of the log.
    this.#slots.delete(slot)
    this.#firstFreeSlot = Math.min(this.#firstFreeSlot, slot)
    if (outcomes === null) return
    this.#slots.set(slot, outcomes)
    for (const outcome of outcomes) {
      this.#unarchivedBytes += sizeOfOutcome(outcome)
      this.#unarchived.set(outcome.offset, outcome)
      if (isTimedToken(outcome.token)) this.#byToken.set(outcome.token, outcome)
    }
  }
}
