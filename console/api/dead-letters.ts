/** Lists, redrives and drops the dead letters of a queue, with the paginated calls of the `DeadLetters` service. */
import type {
  DeadLetterFilter,
  DeadLetter as LetterMessage,
  RedriveDeadLettersResponse,
} from '../../protocol/gen/tidemark/v1/dead_letters.ts'
import { numberOf } from '../parts/format.ts'
import type { Cursor } from '../../protocol/jobs/dead-letter-cursor.ts'
import { call, CallError, checked, type Json } from './call.ts'
import { type WithContent, withContent } from '../api/decoding.ts'
import { backoffMs, isPermanent, READ_TIMEOUT_MS, sleep, withTimeout } from './failures.ts'
import { reportGap } from './gaps.ts'
import type { QueueName } from './queues.ts'

export type DeadLetter = WithContent<Json<LetterMessage>>

export type LetterFilter = Partial<Json<DeadLetterFilter>>

export interface DeadLetterCounts {
  readonly count: number
  /** False if counting timed out or a request failed. There may then be more dead letters than `count`. */
  readonly isComplete: boolean
  /** The number of dead letters for each failure reason, the most frequent first. */
  readonly reasons: readonly (readonly [reason: string, count: number])[]
}

/** Time limit per load for counting the dead letters. */
const COUNT_MS = 10_000

/** Maximum attempts for one page of a redrive or drop before its error is shown. */
const ATTEMPTS_MAX = 4

/** A preview covers the letters that it finds in this time. */
const PREVIEW_MS = 20_000

/** The wait after a page without progress, for example while a leader indexes the keys of a compacted partition. */
const STALLED_MS = 250

/** A search counts all matching letters, and keeps this many. */
const FOUND_MAX = 1000

const PAGE_LETTERS = 50
/** A page is shown after this time even if it is not full. */
const PAGE_MS = 2000

/** One page of dead letters, and the token of the next one. A response covers only one partition, so this can take several requests. */
export async function listDeadLetters(queue: QueueName, from: string, signal: AbortSignal) {
  const rows: DeadLetter[] = []
  const deadlineMs = performance.now() + PAGE_MS
  let pageToken = from
  do {
    const page = await call(
      'DeadLetters',
      'listDeadLetters',
      { ...queue, pageToken, pageSize: PAGE_LETTERS - rows.length },
      { signal },
    ).catch((error: unknown) => reportUnavailable(queue, signal, error, pageToken === from))
    if (page === undefined) break
    rows.push(...(await withContent(page.letters[0]?.topic ?? '', page.letters, signal)))
    pageToken = page.nextPageToken
  } while (pageToken !== '' && rows.length < PAGE_LETTERS && performance.now() < deadlineMs)
  return { rows, next: pageToken }
}

/** Reports a gap if earlier requests have returned data and the error is transient. Otherwise throws the error. */
function reportUnavailable({ topic }: QueueName, signal: AbortSignal, error: unknown, isFirst: boolean): undefined {
  if (isFirst || signal.aborted || isPermanent(error)) throw error
  reportGap(signal, `Some dead letters of ${topic} are unavailable.`)
}

export async function countDeadLetters(
  queue: QueueName & { readonly filter?: LetterFilter },
  signal: AbortSignal,
  limitMs = COUNT_MS,
): Promise<DeadLetterCounts> {
  const reasons = new Map<string, number>()
  const deadlineMs = performance.now() + limitMs
  let [count, pageToken, isComplete] = [0, '', false]
  while (!isComplete && performance.now() < deadlineMs) {
    const page = await call('DeadLetters', 'listDeadLetters', { ...queue, pageToken, countOnly: true }, { signal }).catch(
      (error: unknown) => reportUnavailable(queue, signal, error, pageToken === ''),
    )
    if (page === undefined) break
    for (const { reason, count: added } of page.reasons) reasons.set(reason, (reasons.get(reason) ?? 0) + numberOf(added))
    count += numberOf(page.count)
    pageToken = page.nextPageToken
    isComplete = pageToken === ''
  }
  return { count, isComplete, reasons: [...reasons].sort(([, a], [, b]) => b - a) }
}

export interface Found {
  /** The first matching letters. */
  readonly rows: readonly DeadLetter[]
  readonly count: number
  /** Where the search continues. Undefined once it has reached the end. */
  readonly next: Cursor | undefined
}

/** Searches all dead letters, and yields the result so far after each page. */
export async function* searchDeadLetters(queue: QueueName, filter: LetterFilter, signal: AbortSignal): AsyncGenerator<Found> {
  let rows: readonly DeadLetter[] = []
  let [count, pageToken] = [0, '']
  do {
    const request = { ...queue, filter, pageToken, pageSize: FOUND_MAX - rows.length, countOnly: rows.length === FOUND_MAX }
    const page = await withTimeout(READ_TIMEOUT_MS, signal, (own) => call('DeadLetters', 'listDeadLetters', request, { signal: own }))
    const added = await withContent(page.letters[0]?.topic ?? '', page.letters, signal)
    // Only the beginning of each value is kept.
    rows = [...rows, ...added.map((row) => ({ ...row, record: row.record && { timestampMs: row.record.timestampMs, headers: [] } }))]
    count += numberOf(page.count)
    pageToken = page.nextPageToken
    yield { rows, count, next: pageToken === '' ? undefined : cursorOf(pageToken) }
  } while (pageToken !== '')
}

/** The parts of a page token (see `protocol/jobs/dead-letter-cursor.ts`). */
function cursorOf(token: string): Cursor {
  const [topicId = '', partition, offset, , stopOffset] = token.split('.')
  return { topicId, partition: Number(partition), offset: Number(offset), stopOffset: Number(stopOffset) }
}

/** A page token that covers the offsets of one partition from `offset` to before `endOffset`. */
function boundOf({ topicId, partition, offset, endOffset }: Cursor): string {
  return [topicId, partition, offset, endOffset, ''].join('.')
}

function partitionOf(token: string): string {
  return token.split('.', 2).join('.')
}

type LetterPosition = Pick<DeadLetter, 'topic' | 'partition' | 'offset'>

/** The bounds that cover exactly the given letters. Adjacent letters share one. */
async function boundsOf(letters: readonly LetterPosition[]): Promise<string[]> {
  const described = await call('Cluster', 'describeTopics', { topics: [...new Set(letters.map(({ topic }) => topic))] })
  const ids = new Map(
    described.topics.map(checked).map(({ name, topicId }) => [name, topicId.slice(0, 22).replaceAll('+', '-').replaceAll('/', '_')]),
  )
  const ranges: Cursor[] = []
  const inOrder = letters
    .map(({ topic, partition, offset }) => ({ topicId: ids.get(topic) ?? '', partition: numberOf(partition), offset: numberOf(offset) }))
    .sort((a, b) => a.topicId.localeCompare(b.topicId) || a.partition - b.partition || a.offset - b.offset)
  for (const letter of inOrder) {
    const last = ranges.at(-1)
    const isAdjacent = last?.topicId === letter.topicId && last.partition === letter.partition && last.endOffset === letter.offset
    ranges.push({ ...((isAdjacent && ranges.pop()) || letter), endOffset: letter.offset + 1 })
  }
  return ranges.map(boundOf)
}

export interface DeadLetterChange extends QueueName {
  readonly action: 'redrive' | 'drop'
  readonly filter?: LetterFilter
  /** Selects only these letters. */
  readonly letters?: readonly LetterPosition[]
  /** Whether every group of the topic receives the redriven records. */
  readonly allGroups?: true
}

export interface ChangeProgress {
  readonly count: number
  /** The number of dead letters that were skipped, by the reason for skipping them. */
  readonly skipped: ReadonlyMap<string, number>
}

export interface ChangePreview extends ChangeProgress {
  /** Page tokens that cover the previewed letters and none that arrive later. */
  readonly bounds: readonly string[]
  /** False if time ran out, so that more letters may match than the preview covers. */
  readonly isComplete: boolean
}

const NO_PROGRESS: ChangeProgress = { count: 0, skipped: new Map() }

export async function previewChange(change: DeadLetterChange, signal: AbortSignal): Promise<ChangePreview> {
  const deadlineMs = performance.now() + PREVIEW_MS
  const selected = change.letters && (await boundsOf(change.letters))
  const bounds = new Map<string, string>()
  let [progress, isComplete] = [NO_PROGRESS, true]
  for await (const { page, bound } of pagesOf(change, selected ?? [''], true, signal)) {
    isComplete = performance.now() < deadlineMs
    if (!isComplete) break
    progress = withPage(progress, page)
    if (numberOf(page.count) + page.skipped.length === 0) continue
    const cursor = cursorOf(page.samePageToken)
    const offset = bound === '' ? 0 : cursorOf(bound).offset
    bounds.set(bound || partitionOf(page.samePageToken), boundOf({ ...cursor, offset, endOffset: cursor.stopOffset }))
  }
  return { ...progress, bounds: [...bounds.values()], isComplete }
}

/**
 * Redrives or drops the letters within the bounds of a preview, and calls `onProgress` after each page. When the signal aborts, it stops
 * after the page in flight.
 */
export async function changeDeadLetters(
  change: DeadLetterChange,
  bounds: readonly string[],
  signal: AbortSignal,
  onProgress: (progress: ChangeProgress) => void,
): Promise<ChangeProgress> {
  let progress = NO_PROGRESS
  for await (const { page } of pagesOf(change, bounds, false, signal)) {
    progress = withPage(progress, page)
    onProgress(progress)
  }
  return progress
}

/** Requests the pages of each bound until the signal aborts. An empty bound covers all partitions. */
async function* pagesOf(selection: DeadLetterChange, bounds: readonly string[], dryRun: boolean, signal: AbortSignal) {
  const { action, letters: _, ...change } = selection
  for (const bound of bounds) {
    const isWithinBound = (token: string): boolean => bound === '' || partitionOf(token) === partitionOf(bound)
    let pageToken = bound
    do {
      if (signal.aborted) return
      const request = { ...change, pageToken, dryRun, requestId: crypto.getRandomValues(new Uint32Array(4)).join('-') }
      const page = await retried(() => call('DeadLetters', `${action}DeadLetters`, request), signal)
      yield { page, bound }
      if (page.nextPageToken !== '' && page.nextPageToken === pageToken) await sleep(STALLED_MS)
      pageToken = page.nextPageToken
    } while (pageToken !== '' && isWithinBound(pageToken))
  }
}

function withPage(progress: ChangeProgress, page: Json<RedriveDeadLettersResponse>): ChangeProgress {
  const skipped = new Map(progress.skipped)
  for (const { reason } of page.skipped) skipped.set(reason, (skipped.get(reason) ?? 0) + 1)
  return { count: progress.count + numberOf(page.count), skipped }
}

export async function redriveLetter(queue: QueueName, letter: LetterPosition) {
  const [pageToken = ''] = await boundsOf([letter])
  return call('DeadLetters', 'redriveDeadLetters', { ...queue, pageToken, pageSize: 1 })
}

/**
 * Runs the request for one page, and retries transient errors with backoff. The request has an idempotency key, so a retry is safe even if
 * the outcome of an attempt is unknown.
 */
async function retried<Result>(attempt: () => Promise<Result>, signal: AbortSignal): Promise<Result> {
  for (let attempts = 1; ; attempts++) {
    try {
      return await attempt()
    } catch (error) {
      const isTransient = error instanceof CallError && (error.outcome !== 'failed' || error.code === 'BUSY') && !isPermanent(error)
      if (!isTransient || attempts >= ATTEMPTS_MAX || signal.aborted) throw error
    }
    await sleep(backoffMs(attempts - 1))
  }
}
