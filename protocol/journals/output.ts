/** Follows the output of a run or a job to its end, for the library and for server-sent events. */
import { keepObserved, linkAbort } from '../../runtime/abort.ts'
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

/** Yields the events of a page together, because each step of an asynchronous generator costs more than a chunk. */
export type OutputEvents<Outcome> = AsyncGenerator<OutputEvent<Outcome>[], void, undefined>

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

/** The chunks of a page that follow `place`. */
function chunksOf({ records }: JournalPage, place: Place): OutputEvent<never>[] {
  const events: OutputEvent<never>[] = []
  for (const { position, entries, attempt } of records) {
    for (const [at, { entry }] of entries.entries()) {
      if (entry?.$case !== 'chunk' || (position === place.position && at < place.index)) continue
      const { json, step, isRetry } = entry.value
      const id = formatPlace({ source: place.source, position, index: at + 1, attempt })
      events.push(isRetry ? { id, type: 'retry', step } : { id, type: 'chunk', json, step })
    }
  }
  return events
}

function placeAfter({ records, next }: JournalPage, place: Place): Place {
  if (next === place.position) return place
  return { source: place.source, position: next, index: 0, attempt: records.at(-1)?.attempt ?? place.attempt }
}

/** `watch` waits until the run has finished, or its journal has records from this position on. */
export async function* followRun(
  watch: (from: number | undefined) => Promise<JournalPage>,
  from: string | undefined,
): OutputEvents<RunEnded> {
  for (let place = parsePlace(from); ;) {
    const page = await watch(place?.position)
    const source = String(page.startedMs)
    if (place !== undefined && place.source !== source)
      throw new TidemarkError('RESULT_EXPIRED', 'the output is that of an earlier run with the same id, which has expired')
    place ??= { source, position: -1, index: 0, attempt: 0 }
    yield chunksOf(page, place)
    place = placeAfter(page, place)
    if (page.outcome !== undefined) return yield [{ id: formatPlace(place), type: 'end', outcome: page.outcome }]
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

export async function* followJob<Status extends FollowedStatus>(job: FollowedJob<Status>, from: string | undefined): OutputEvents<Status> {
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
    keepObserved(signal)
    const finished = job.finished(signal).finally(abort)
    finished.catch(() => {})
    try {
      while (!signal.aborted) {
        const page = await job.read(place.source, place.position, signal)
        yield chunksOf(page, place)
        place = placeAfter(page, place)
      }
    } catch (error) {
      if (!signal.aborted) throw error
    } finally {
      abort()
      release()
    }
    status = await finished
    place = yield* moveTo(status, job.name, place)
  }
  for (let page: JournalPage | undefined; page === undefined || page.next < page.length;) {
    page = await job.read(place.source, place.position)
    if (wasUnrecorded && page.length === 0)
      throw new TidemarkError('RESULT_EXPIRED', `the job ${nameOfJob(job.name)} has no outcome, and its output has expired if it had any`)
    yield chunksOf(page, place)
    place = placeAfter(page, place)
  }
  if (status.state === 'completed' && place.attempt > 0 && place.attempt < status.attempts) {
    place = { ...place, attempt: 0 }
    yield [{ id: formatPlace(place), type: 'retry', step: '' }]
  }
  yield [{ id: formatPlace(place), type: 'end', outcome: status }]
}

/** Starts over if another record now stands for the job, as after a redrive. */
function* moveTo(status: FollowedStatus, name: NamedJob, place: Place | undefined): Generator<OutputEvent<never>[], Place> {
  if (status.state === 'unknown' || status.state === 'expired') throw missingResultError(name, status) as TidemarkError
  const start = { source: `${status.partition}-${status.offset}`, position: 0, index: 0, attempt: 0 }
  if (place?.source === start.source) return place
  if (place !== undefined && place.position + place.index > 0) yield [{ id: formatPlace(start), type: 'retry', step: '' }]
  return start
}
