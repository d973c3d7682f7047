/**
 * Decides what happens to the jobs of a partition when workers settle some and request others, and when time passes. Pure: from the state
 * and a request follow the records that change the state.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { afterExpiry, afterReject, afterRelease, afterRetry, isLastAttempt } from './attempts.ts'
import { Draft } from './draft.ts'
import { admit, expire, type IntakeLimits, refill, type ScannedRange } from './intake.ts'
import type { Job, QueueRecord, QueueState, Round } from './queue-state.ts'

/** What a worker has made of a job. */
export type Outcome =
  | { readonly kind: 'done' }
  /** Again, after a pause. */
  | { readonly kind: 'retry'; readonly delayMs: number; readonly reason: string }
  /** Never again. */
  | { readonly kind: 'reject'; readonly reason: string }
  /** It was not begun: it does not count as an attempt. */
  | { readonly kind: 'return' }
  /** The worker is still at it. `isStart`: it is about to run a suspect, and runs nothing else. */
  | { readonly kind: 'extend'; readonly leaseMs: number; readonly isStart?: boolean }
  /** From the leader: the record is no longer in the log. */
  | { readonly kind: 'gone' }

export interface Settlement {
  readonly offset: number
  /** Which time it was handed out; 0: whichever the worker has it for. */
  readonly attempt: number
  readonly outcome: Outcome
}

export interface LeaseRequest {
  /** 0: no jobs are wanted. */
  readonly max: number
  readonly leaseMs: number
  /** How often a job may be handed out. */
  readonly attemptsMax: number
  /** The worker reports when it starts a suspect. Otherwise a suspect counts as started on delivery. */
  readonly reportsStart?: boolean
}

/** What one worker asks for. */
export interface WorkerCall {
  /** Jobs that wait to be tried again need not wait any more. */
  readonly retryNow?: boolean
  readonly worker: string
  readonly settlements: readonly Settlement[]
  readonly wanted: LeaseRequest
}

/** The node that asks for workers, as the leader of the partition. */
export interface LeaderInfo {
  readonly epoch: number
  /**
   * Its log is the one that the leader of an earlier epoch had, up to an offset. All that was committed is below that, unless an unclean
   * election has lost some of it. Undefined: it does not know yet which leader the coordinator has heard last.
   */
  readonly inherited?: { readonly epoch: number; readonly upTo: number } | undefined
}

/** Workers that ask at the same time are answered by one decision, and share its commit. */
export interface WorkRequest {
  /** Undefined: of an earlier version, or one that only settles and may lead no more. */
  readonly leader?: LeaderInfo | undefined
  readonly calls: readonly WorkerCall[]
  readonly seen: ScannedRange
  /** The records from the offset that `rescanOffset` has asked for. */
  readonly rescanned?: ScannedRange | undefined
  /** The workers of the queue disagree on whether jobs are ordered by key. */
  readonly hasMixedOrdering?: boolean
  /** A worker asks to start at the latest offset. Stored if the request creates the queue. */
  readonly fromEnd?: boolean | undefined
  /** Records below it are gone. */
  readonly logStartOffset: number
  /** Stands for the request: who asks again with the same id is told the same. Undefined: nobody will. */
  readonly round?: number | undefined
}

export interface RoundContext extends IntakeLimits {
  /** In milliseconds since 1970. */
  readonly nowMs: number
  /** Jobs that workers may have at the same time. */
  readonly leasesMax: number
  /** Of the topic. */
  readonly partitionCount: number
}

export interface Leased {
  readonly offset: number
  readonly attempt: number
  readonly untilMs: number
  readonly isSuspect: boolean
  readonly isLast: boolean
}

export interface WorkerAnswer {
  /** One for each settlement, in order: why the job is not the worker's any more. */
  readonly refusals: readonly (TidemarkError | undefined)[]
  readonly leased: readonly Leased[]
}

export interface RoundResult {
  readonly records: readonly QueueRecord[]
  /** One for each call, in order. */
  readonly answers: readonly WorkerAnswer[]
}

/** Jobs whose time is over, in one decision. */
const DUE_MAX = 1000

/** Throws `FENCED_LEADER_EPOCH` when a later leader was heard: what this one has may not be in the partition. */
export function work(state: QueueState, request: WorkRequest, context: RoundContext): RoundResult {
  const { leader, round } = request
  const last = state.progress?.round
  if (last !== undefined && last.id === round) return { records: [], answers: tellAgain(state, request.calls, last) }
  const draft = new Draft(
    state,
    { offset: request.seen.from, partitionCount: context.partitionCount, fromEnd: request.fromEnd },
    leader?.epoch,
  )
  const isHeir = leader === undefined || succeed(draft, leader)
  endWaits(state, draft, context.nowMs)
  const refusals = request.calls.map(({ worker, settlements }) =>
    settlements.map((settlement) => settle(draft, worker, settlement, request.logStartOffset, context.nowMs)),
  )
  if (request.calls.some(({ retryNow }) => retryNow)) endPauses(draft)
  if (isHeir) {
    expire(draft, request.logStartOffset, context.nowMs)
    if (request.rescanned !== undefined) refill(draft, request.rescanned, context.unfinishedMax)
    admit(draft, request.seen, context)
  }
  const leased = isHeir ? lease(state, draft, request.calls, context) : []
  const answers = request.calls.map((_, at) => ({ refusals: refusals[at] ?? [], leased: leased[at] ?? [] }))
  draft.round = round === undefined ? undefined : { id: round, answers: answers.map(kept) }
  return { records: draft.records(), answers }
}

function kept({ refusals, leased }: WorkerAnswer): Round['answers'][number] {
  return {
    lost: refusals.flatMap((refusal, place) => (refusal === undefined ? [] : [place])),
    leased: leased.map(({ offset }) => offset),
  }
}

/** Nobody has heard of these jobs yet. Those whose lease is over are with others by now. */
function tellAgain(state: QueueState, calls: readonly WorkerCall[], { answers }: Round): WorkerAnswer[] {
  return calls.map(({ worker, settlements }, at) => {
    const { lost, leased } = answers[at] ?? { lost: [], leased: [] }
    return {
      refusals: settlements.map(({ offset }, place) => (lost.includes(place) ? notWith(offset) : undefined)),
      leased: leased.flatMap((offset) => {
        const job = state.job(offset)
        return job?.state === 'leased' && job.worker === worker ? [leaseOf(offset, job)] : []
      }),
    }
  })
}

function notWith(offset: number): TidemarkError {
  return new TidemarkError('INVALID_RECORD_STATE', `record ${offset} is not with this worker any more`, { outcome: 'failed' })
}

/** Leases that ran out and pauses that are over. */
export function passTime(state: QueueState, nowMs: number): readonly QueueRecord[] {
  if ((state.nextTimeMs ?? Number.POSITIVE_INFINITY) > nowMs) return []
  const draft = new Draft(state)
  endWaits(state, draft, nowMs)
  return draft.records()
}

/** False: it has to say first how much it has of what an earlier leader told of. */
function succeed(draft: Draft, { epoch, inherited }: LeaderInfo): boolean {
  const { leaderEpoch } = draft
  if (leaderEpoch === undefined || leaderEpoch === epoch) return true
  if (leaderEpoch > epoch)
    throw new TidemarkError('FENCED_LEADER_EPOCH', `the partition has had a leader of epoch ${leaderEpoch} since that of ${epoch}`, {
      outcome: 'failed',
    })
  if (inherited?.epoch !== leaderEpoch) return false
  draft.truncate(inherited.upTo, epoch)
  return true
}

function endWaits(state: QueueState, draft: Draft, nowMs: number): void {
  for (const offset of state.due(nowMs, DUE_MAX)) {
    const job = draft.job(offset) as Job
    if (draft.isLost(offset)) draft.set(offset, undefined)
    else if (job.state === 'ready') draft.set(offset, { ...job, timeMs: 0 })
    else {
      draft.set(offset, afterExpiry(job, nowMs))
      if (job.isolation !== 'pending') draft.totals.failed++
    }
  }
}

function endPauses(draft: Draft): void {
  for (const [offset, job] of draft.jobs()) if (job.state === 'ready' && job.timeMs > 0) draft.set(offset, { ...job, timeMs: 0 })
}

function settle(
  draft: Draft,
  worker: string,
  { offset, attempt, outcome }: Settlement,
  logStartOffset: number,
  nowMs: number,
): TidemarkError | undefined {
  const job = draft.job(offset)
  if (job?.state !== 'leased' || job.worker !== worker || (attempt !== 0 && job.attempts !== attempt)) return notWith(offset)
  if (draft.isLost(offset)) {
    draft.set(offset, undefined)
    return new TidemarkError('INVALID_RECORD_STATE', `the partition has lost record ${offset}`, { outcome: 'failed' })
  }
  const { totals } = draft
  switch (outcome.kind) {
    case 'done':
      draft.set(offset, undefined)
      totals.completed++
      totals.lastCompletedMs = nowMs
      break
    case 'retry':
      draft.set(offset, afterRetry(job, nowMs, outcome.delayMs, outcome.reason))
      totals.failed++
      break
    case 'reject':
      draft.set(offset, afterReject(job, nowMs, outcome.reason))
      totals.failed++
      break
    case 'return':
      draft.set(offset, afterRelease(job))
      break
    case 'extend': {
      const isolation = outcome.isStart === true && job.isSuspect ? 'alone' : job.isolation
      draft.set(offset, { ...job, isolation, timeMs: nowMs + outcome.leaseMs, leaseMs: outcome.leaseMs })
      break
    }
    case 'gone':
      draft.set(offset, undefined)
      totals[offset < logStartOffset ? 'expired' : 'compacted']++
      if (offset < logStartOffset) totals.lastExpiredMs = nowMs
      break
  }
  return undefined
}

/** The oldest jobs go to the worker that asked first. A suspect is the only job in its response. */
function lease(state: QueueState, draft: Draft, calls: readonly WorkerCall[], { nowMs, leasesMax }: RoundContext): Leased[][] {
  const wantedCount = calls.reduce((sum, { wanted }) => sum + wanted.max, 0)
  const max = Math.min(wantedCount, leasesMax - state.counts.leased)
  const offsets = max > 0 ? draft.available(max) : []
  let at = 0
  return calls.map(({ worker, wanted }) => {
    const { leaseMs, attemptsMax } = wanted
    const leased: Leased[] = []
    for (; at < offsets.length && leased.length < wanted.max; at++) {
      const offset = offsets[at] as number
      const job = draft.job(offset) as Job
      if (leased.length > 0 && (job.isSuspect || leased[0]?.isSuspect === true)) break
      // In the field order of `NEW_JOB`, and without a spread: this runs for every job.
      const held: Job = {
        state: 'leased',
        timeMs: nowMs + leaseMs,
        worker,
        leaseMs,
        reason: '',
        isolation: isolationOf(job, wanted),
        attempts: job.attempts + 1,
        key: job.key,
        attemptsMax,
        excusedCount: job.excusedCount,
        isSuspect: job.isSuspect,
      }
      draft.set(offset, held)
      leased.push(leaseOf(offset, held))
    }
    return leased
  })
}

/** A worker that does not report starts is taken to work on one response at a time. */
function isolationOf({ isSuspect }: Job, { max, reportsStart }: LeaseRequest): Job['isolation'] {
  if (reportsStart === true) return isSuspect ? 'pending' : 'shared'
  return isSuspect || max === 1 ? 'alone' : 'shared'
}

function leaseOf(offset: number, job: Job): Leased {
  return { offset, attempt: job.attempts, untilMs: job.timeMs, isSuspect: job.isSuspect, isLast: isLastAttempt(job) }
}
