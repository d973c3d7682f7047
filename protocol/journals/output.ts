/** Follows the output of a run or a job to its end, for the library and for server-sent events. */
import { linkAbort } from '../../runtime/abort.ts'
import type { Timers } from '../../runtime/runtime.ts'
import { TidemarkError } from '../errors.ts'
import type { JournalPage, RunEnded } from '../gen/tidemark/v1/journals.ts'
import { isFinalState, type JobStateName, missingResultError, type NamedJob, nameOfJob } from '../jobs/job-states.ts'
import { doubledMs, sleep } from '../retry.ts'

/** `id` is where to resume after the item. */
export type OutputEvent<Outcome> = { readonly id: string } & (
  | { readonly type: 'chunk'; readonly json: string; readonly step: string }
  | { readonly type: 'retry'; readonly step: string }
  | { readonly type: 'end'; readonly outcome: Outcome }
)

/** A place in a journal. `source` identifies the journal, and `index` counts the chunks of the record at `position` that were read. */
interface Place {
  readonly source: string
  readonly position: number
  readonly index: number
  /** The attempt of the job that wrote the last chunk. */
  readonly attempt: number
}

const DELAYED_POLL_MAX_MS = 2000

function parsePlace(id: string | undefined): Place | undefined {
  if (id === undefined) return undefined
  const [, source, ...numbers] = /^([\d-]{1,30})\.(\d{1,15})\.(\d{1,9})\.(\d{1,9})$/.exec(id) ?? []
  if (source === undefined) throw new TidemarkError('INVALID_REQUEST', `${JSON.stringify(id.slice(0, 80))} is not the id of an output item`)
  const [position = 0, index = 0, attempt = 0] = numbers.map(Number)
  return { source, position, index, attempt }
}

function formatPlace({ source, position, index, attempt }: Place): string {
  return `${source}.${position}.${index}.${attempt}`
}

/** Yields the chunks of a page that follow `place`, and returns the place after the page. */
function* chunksOf({ records, next }: JournalPage, place: Place): Generator<OutputEvent<never>, Place> {
  let { attempt } = place
  for (const record of records) {
    const { position, entries } = record
    attempt = record.attempt
    for (const [at, { entry }] of entries.entries()) {
      if (entry?.$case !== 'chunk' || (position === place.position && at < place.index)) continue
      const { json, step, isRetry } = entry.value
      const id = formatPlace({ source: place.source, position, index: at + 1, attempt })
      yield isRetry ? { id, type: 'retry', step } : { id, type: 'chunk', json, step }
    }
  }
  return next === place.position ? place : { source: place.source, position: next, index: 0, attempt }
}

/** `watch` waits until the run has finished, or its journal has records from this position on. */
export async function* followRun(
  watch: (from: number | undefined) => Promise<JournalPage>,
  from: string | undefined,
): AsyncGenerator<OutputEvent<RunEnded>, void, undefined> {
  for (let place = parsePlace(from); ;) {
    const page = await watch(place?.position)
    const source = String(page.startedMs)
    if (place !== undefined && place.source !== source)
      throw new TidemarkError('RESULT_EXPIRED', 'the output is that of an earlier run with the same id, which has expired')
    place = yield* chunksOf(page, place ?? { source, position: -1, index: 0, attempt: 0 })
    if (page.outcome !== undefined) return yield { id: formatPlace(place), type: 'end', outcome: page.outcome }
  }
}

export interface FollowedStatus {
  readonly state: JobStateName
  readonly reason: string
  readonly attempts: number
  /** The job that runs: for a duplicate, the first job. */
  readonly partition: number
  readonly offset: number
}

export interface FollowedJob<Status extends FollowedStatus> {
  readonly name: NamedJob
  readonly timers: Timers
  readonly signal: AbortSignal | undefined
  status(): Promise<Status>
  finished(signal: AbortSignal): Promise<Status>
  /** With `signal`, waits until the journal has records from this position on. `job` is `PARTITION-OFFSET`. */
  read(job: string, from: number, signal?: AbortSignal): Promise<JournalPage>
}

export async function* followJob<Status extends FollowedStatus>(
  job: FollowedJob<Status>,
  from: string | undefined,
): AsyncGenerator<OutputEvent<Status>, void, undefined> {
  const given = parsePlace(from)
  let status = await job.status()
  // A delayed job has no offset yet.
  for (let count = 0; status.state === 'delayed' && status.attempts === 0; count++) {
    await sleep(doubledMs(50, count, DELAYED_POLL_MAX_MS), job.timers, job.signal)
    status = await job.status()
  }
  const wasUnrecorded = status.state === 'finished'
  let place = yield* moveTo(status, job.name, given)
  if (!isFinalState(status.state)) {
    const { signal, abort, release } = linkAbort(job.signal)
    const finished = job.finished(signal).finally(abort)
    finished.catch(() => {})
    try {
      while (!signal.aborted) {
        const page = await job.read(place.source, place.position, signal).catch((error: unknown) => {
          if (!signal.aborted) throw error
        })
        if (page !== undefined) place = yield* chunksOf(page, place)
      }
      status = await finished
    } finally {
      abort()
      release()
    }
    place = yield* moveTo(status, job.name, place)
  }
  for (let page: JournalPage | undefined; page === undefined || page.next < page.length;) {
    page = await job.read(place.source, place.position)
    if (wasUnrecorded && page.length === 0)
      throw new TidemarkError('RESULT_EXPIRED', `the job ${nameOfJob(job.name)} has no outcome, and its output has expired if it had any`)
    place = yield* chunksOf(page, place)
  }
  if (status.state === 'completed' && place.attempt > 0 && place.attempt < status.attempts) {
    place = { ...place, attempt: 0 }
    yield { id: formatPlace(place), type: 'retry', step: '' }
  }
  yield { id: formatPlace(place), type: 'end', outcome: status }
}

/** Starts over if another record now stands for the job, as after a redrive. */
function* moveTo(status: FollowedStatus, name: NamedJob, place: Place | undefined): Generator<OutputEvent<never>, Place> {
  if (status.state === 'unknown' || status.state === 'expired') throw missingResultError(name, status) as TidemarkError
  const start = { source: `${status.partition}-${status.offset}`, position: 0, index: 0, attempt: 0 }
  if (place?.source === start.source) return place
  if (place !== undefined && place.position + place.index > 0) yield { id: formatPlace(start), type: 'retry', step: '' }
  return start
}
