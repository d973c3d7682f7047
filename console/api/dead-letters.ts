/** Lists, redrives and drops the dead letters of a queue, with the paginated calls of the `DeadLetters` service. */
import type { DeadLetter as LetterMessage } from '../../protocol/gen/tidemark/v1/dead_letters.ts'
import { numberOf } from '../parts/format.ts'
import { call, CallError, type Json } from './call.ts'
import { type WithContent, withContent } from '../api/decoding.ts'
import { backoffMs, isPermanent, sleep } from './failures.ts'
import { reportGap } from './gaps.ts'

export type DeadLetter = WithContent<Json<LetterMessage>>

interface QueueName {
  readonly topic: string
  readonly group: string
}

export interface DeadLetterListing {
  /** The first dead letters of the queue, without their record values. */
  readonly letters: readonly DeadLetter[]
  readonly count: number
  /** False if counting timed out or a request failed. There may then be more dead letters than `count`. */
  readonly isComplete: boolean
  /** The number of dead letters for each failure reason, the most frequent first. */
  readonly reasons: readonly (readonly [reason: string, count: number])[]
}

/** Time limit per load for counting the dead letters beyond those that are shown. */
const COUNT_MS = 10_000

/** Maximum attempts for one page of a redrive or drop before its error is shown. */
const ATTEMPTS_MAX = 4

export async function listDeadLetters(queue: QueueName, shownMax: number, signal: AbortSignal): Promise<DeadLetterListing> {
  const letters: Json<LetterMessage>[] = []
  const reasons = new Map<string, number>()
  const deadlineMs = performance.now() + COUNT_MS
  let [count, pageToken, isComplete] = [0, '', false]
  while (!isComplete && (letters.length < shownMax || performance.now() < deadlineMs)) {
    const request = { ...queue, pageToken, keysOnly: true, countOnly: letters.length >= shownMax }
    const page = await call('DeadLetters', 'listDeadLetters', request, { signal }).catch((error: unknown) => {
      if (pageToken === '' || signal.aborted || isPermanent(error)) throw error
      reportGap(signal, `Some dead letters of ${queue.topic} are unavailable.`)
    })
    if (page === undefined) break
    letters.push(...page.letters.slice(0, shownMax - letters.length))
    for (const { reason, count: added } of page.reasons) reasons.set(reason, (reasons.get(reason) ?? 0) + numberOf(added))
    count += numberOf(page.count)
    pageToken = page.nextPageToken
    isComplete = pageToken === ''
  }
  const decoded = await withContent(letters[0]?.topic ?? '', letters, signal)
  return { letters: decoded, count, isComplete, reasons: [...reasons].sort(([, a], [, b]) => b - a) }
}

export interface DeadLetterChange extends QueueName {
  readonly action: 'redrive' | 'drop'
  /** Selects only the dead letters with exactly this failure reason. Undefined selects all. */
  readonly reason: string | undefined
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
