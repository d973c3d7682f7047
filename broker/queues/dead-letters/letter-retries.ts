/**
 * Retries failed jobs and resolves their dead letters, so that a job is not both retried and redriven.
 *
 * The jobs are committed to the journal, then revived by their coordinator, and then their letters are resolved. If a node fails between
 * these steps, the next request about the partition's letters repeats the last two.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { FailedJob, FailedJobs, RetryRefusal } from '../../../protocol/gen/tidemark/v1/job_retries.ts'
import { gapAt } from '../../../protocol/records/offset-gaps.ts'
import type { JobRetries } from '../retries/job-retries.ts'
import { checkIdle, type LetterQueue } from './letter-queue.ts'
import { type Letter, PAGE_SIZE_MAX } from './page.ts'

/** How many offsets before and after a letter are searched for its duplicates, and with how many scans at most. */
const DUPLICATE_DISTANCE_MAX = 10_000
const DUPLICATE_SCANS_MAX = 16

export async function retryLetters(retries: JobRetries, queue: LetterQueue, failed: FailedJobs): Promise<readonly RetryRefusal[]> {
  const letters = await unresolvedLetters(queue, failed)
  const { logStartOffset, highWatermark, gaps } = queue.log
  const refusals: RetryRefusal[] = []
  const jobs = failed.jobs.filter(({ offset, letterOffset }) => {
    const isDeleted = letterOffset < logStartOffset || letterOffset >= highWatermark || gapAt(gaps, letterOffset) !== undefined
    if (letters.has(letterOffset) || isDeleted) return true
    refusals.push({ offset, reason: 'its dead letter was already redriven, dropped or processed' })
    return false
  })
  if (jobs.length === 0) return refusals
  const inDoubt = jobs.filter(({ letterOffset, mayHaveDuplicates }) => mayHaveDuplicates === true && letters.has(letterOffset))
  const duplicates = await duplicateLetters(queue, { ...failed, jobs: inDoubt })
  for (const { letterOffset } of duplicates) letters.add(letterOffset)
  const retrying = { ...failed, jobs: [...jobs, ...duplicates] }
  await queue.commit(
    (journal) => {
      checkIdle(journal)
      return { offsets: [], journal: { ...journal, retrying } }
    },
    [...letters],
  )
  return [...refusals, ...(await complete(retries, queue, retrying, letters))]
}

/** Completes the retry that the journal has, if any. */
export async function recoverRetry(retries: JobRetries, queue: LetterQueue): Promise<void> {
  const { retrying } = queue.journal
  if (retrying !== undefined) await complete(retries, queue, retrying, await unresolvedLetters(queue, retrying))
}

async function complete(
  retries: JobRetries,
  queue: LetterQueue,
  failed: FailedJobs,
  letters: ReadonlySet<number>,
): Promise<readonly RetryRefusal[]> {
  const finish = (offsets: readonly number[]): Promise<void> =>
    queue.commit((journal) => {
      const isOwn =
        journal.retrying?.jobs.map(({ letterOffset }) => letterOffset).join() === failed.jobs.map(({ letterOffset }) => letterOffset).join()
      return { offsets, journal: isOwn ? { ...journal, retrying: undefined } : journal }
    })
  const jobs = [...new Map(failed.jobs.map((job) => [job.offset, job])).values()]
  const refusals = await retries.requestRevival({ ...failed, jobs }).catch(async (error: unknown) => {
    // No job was revived, and a full node must not block the other requests about these letters.
    if (TidemarkError.from(error).code === 'LIMIT_EXCEEDED') await finish([])
    throw error
  })
  const refused = new Set(refusals.map(({ offset }) => offset))
  await finish(failed.jobs.flatMap(({ offset, letterOffset }) => (letters.has(letterOffset) && !refused.has(offset) ? letterOffset : [])))
  return refusals
}

/** One entry for each further unresolved letter of the jobs. Call it before the revival, after which a letter can be that of a new failure. */
async function duplicateLetters(queue: LetterQueue, { jobs, topicId, partition }: FailedJobs): Promise<FailedJob[]> {
  if (jobs.length === 0) return []
  const byOffset = new Map(jobs.map((job) => [job.offset, job]))
  const known = new Set(jobs.map(({ letterOffset }) => letterOffset))
  const upTo = Math.min(Math.max(...known) + DUPLICATE_DISTANCE_MAX, queue.log.stableOffset)
  const isWanted = (letter: Letter): boolean => {
    const { record, origin } = letter
    const isOfJob = origin.topicId === topicId && origin.partition === partition && byOffset.has(origin.offset)
    return isOfJob && queue.isOwn(letter) && !known.has(record.offset)
  }
  const duplicates: FailedJob[] = []
  for (let from = Math.min(...known) - DUPLICATE_DISTANCE_MAX, count = 0; from < upTo && count < DUPLICATE_SCANS_MAX; count++) {
    const scan = await queue.scan({ from, upTo, maxLetters: PAGE_SIZE_MAX, maxBytes: Number.POSITIVE_INFINITY, isWanted })
    for (const { record, origin } of scan.letters)
      duplicates.push({ ...(byOffset.get(origin.offset) as FailedJob), letterOffset: record.offset })
    from = scan.upTo
  }
  return duplicates
}

/** The offsets of the jobs' letters that exist and are unresolved. */
async function unresolvedLetters(queue: LetterQueue, { jobs, topicId, partition }: FailedJobs): Promise<Set<number>> {
  const origins = new Map(jobs.map(({ letterOffset, offset }) => [letterOffset, offset]))
  const offsets = [...origins.keys()].sort((a, b) => a - b)
  const upTo = (offsets.at(-1) ?? 0) + 1
  if (queue.log.stableOffset < Math.min(upTo, queue.log.highWatermark))
    throw new TidemarkError('BUSY', 'the dead letter is behind an open transaction', { retryAfterMs: 200 })
  const isWanted = ({ record, origin }: Letter): boolean =>
    origins.get(record.offset) === origin.offset && origin.partition === partition && origin.topicId === topicId
  const found = new Set<number>()
  let next = 0
  for (const from of offsets) {
    if (from < next) continue
    const scan = await queue.scan({ from, upTo, maxLetters: jobs.length, maxBytes: Number.POSITIVE_INFINITY, isWanted })
    for (const { record } of scan.letters) found.add(record.offset)
    next = scan.upTo
  }
  return found
}
