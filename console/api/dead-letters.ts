/** Lists, redrives and drops the dead letters of a queue, with the paginated calls of the `DeadLetters` service. */
import type { DeadLetter as LetterMessage } from '../../protocol/gen/tidemark/v1/dead_letters.ts'
import { numberOf } from '../parts/format.ts'
import { call, CallError, checked, type Json } from './call.ts'
import { type WithContent, withContent } from '../api/decoding.ts'
import { backoffMs, isPermanent, sleep } from './failures.ts'
import { reportGap } from './gaps.ts'
import type { QueueName } from './queues.ts'

export type DeadLetter = WithContent<Json<LetterMessage>>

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

export async function countDeadLetters(queue: QueueName, signal: AbortSignal): Promise<DeadLetterCounts> {
  const reasons = new Map<string, number>()
  const deadlineMs = performance.now() + COUNT_MS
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

export interface DeadLetterChange extends QueueName {
  readonly action: 'redrive' | 'drop'
  /** Selects only the dead letters with exactly this failure reason. Undefined selects all. */
  readonly reason: string | undefined
  /** Whether every group of the topic receives the redriven records. */
  readonly allGroups?: true
}

export interface ChangeProgress {
  readonly count: number
  /** The number of dead letters that were skipped, by the reason for skipping them. */
  readonly skipped: ReadonlyMap<string, number>
}

/**
 * Redrives or drops the selected dead letters page by page, and calls `onProgress` after each page. When the signal aborts, it stops after
 * the page in flight.
 */
export async function changeDeadLetters(
  { action, reason, ...queue }: DeadLetterChange,
  signal: AbortSignal,
  onProgress: (progress: ChangeProgress) => void,
): Promise<ChangeProgress> {
  const skipped = new Map<string, number>()
  let [count, pageToken] = [0, '']
  do {
    const requestId = crypto.getRandomValues(new Uint32Array(4)).join('-')
    const request = { ...queue, filter: reason === undefined ? {} : { reason }, pageToken, requestId }
    const page = await retried(() => call('DeadLetters', action === 'redrive' ? 'redriveDeadLetters' : 'dropDeadLetters', request), signal)
    count += numberOf(page.count)
    for (const letter of page.skipped) skipped.set(letter.reason, (skipped.get(letter.reason) ?? 0) + 1)
    onProgress({ count, skipped })
    pageToken = page.nextPageToken
  } while (pageToken !== '' && !signal.aborted)
  return { count, skipped }
}

/** Redrives one dead letter, with a page token that covers only its offset (see `broker/queues/dead-letters/page.ts`). */
export async function redriveLetter(queue: QueueName, { topic, partition, offset }: { topic: string; partition: number; offset: number }) {
  const { topicId } = checked((await call('Cluster', 'describeTopics', { topics: [topic] })).topics[0])
  const urlSafeId = topicId.slice(0, 22).replaceAll('+', '-').replaceAll('/', '_')
  const pageToken = [urlSafeId, partition, offset, offset + 1, offset + 1].join('.')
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
