/** Compares the outcome of the jobs workload with the promises of the pages in `docs/jobs/`. */
import type { Verdict } from '../verdict.ts'
import { type JobsOutcome, LEASE_MS, PAUSE_MS, type Submission, textOf } from './outcome.ts'
import type { JobsPlan, QueuePlan } from './plan.ts'

/** How far the cluster time may differ from the true time while the network is slow. */
const CLOCK_ERROR_MS = 100

export class JobsModel {
  readonly #plan: JobsPlan
  readonly #outcome: JobsOutcome
  readonly #verdict: Verdict
  readonly #jobs: readonly Submission[]

  constructor(plan: JobsPlan, outcome: JobsOutcome, verdict: Verdict) {
    this.#plan = plan
    this.#outcome = outcome
    this.#verdict = verdict
    this.#jobs = [...outcome.submissions.values()]
  }

  judge(): void {
    for (const job of this.#jobs) {
      const { record, status, runs, write } = job
      if (job.plan.customId !== undefined) this.#checkCustomId(job)
      if (record) this.#check(write !== 'failed', 'failed-but-written', job)
      else this.#check(write !== 'acknowledged' || job.plan.customId !== undefined, 'job-lost', job)
      if (record === undefined) {
        this.#check(status === undefined && runs.length === 0, 'unwritten-job-exists', job)
        this.#verdict.count('jobs not written')
      } else if (textOf(job) === undefined) this.#check(false, 'job-unfinished', job)
      else
        this.#verdict.compare('jobs', () => {
          this.#checkResponses(job)
          const cause = this.#causeOf(job)
          this.#check(cause !== undefined, `${status?.duplicateOf ? 'duplicate' : status?.state}-without-cause`, job)
          this.#verdict.count(`jobs ${cause}`)
          this.#checkRuns(job)
          return 'exact'
        })
    }
    for (const queue of this.#plan.queues) {
      const jobs = this.#jobs.filter(({ plan, record }) => plan.topic === queue.topic && record !== undefined)
      for (const a of jobs) for (const b of jobs) this.#checkPair(queue, a, b)
      this.#checkTotals(queue, jobs)
      this.#checkConcurrency(queue, jobs)
      this.#checkPauses(jobs)
      this.#checkKeyRates(queue, jobs)
    }
  }

  /** Each run of a job must follow the previous one, with a higher attempt number. The plan must have no rate-limited jobs. */
  checkAttempts(): void {
    for (const job of this.#jobs)
      for (const [at, { attempt, startMs }] of job.runs.entries()) {
        this.#check(attempt > (job.runs[at - 1]?.attempt ?? 0), 'attempt-not-counted', job)
        this.#check(startMs >= (job.runs[at - 1]?.endMs ?? 0), 'runs-overlap', job)
      }
  }

  /** An id stands for the one job that was added with it and is no duplicate. An add writes nothing only if there is such a job. */
  #checkCustomId(job: Submission): void {
    const { write, awaited, textOfId, cancellation } = job
    const holder = this.#firstOf(job)
    this.#check(textOfId === (holder.record === undefined ? 'UNKNOWN_JOB' : textOf(holder)), 'id-names-other-job', job, holder)
    if (write !== 'acknowledged' || job.record !== undefined) return
    this.#check(holder.record !== undefined, 'job-lost', job)
    this.#check(awaited?.text === textOfId, 'result-changed', job, holder)
    this.#check(typeof cancellation !== 'boolean' || cancellation === (textOfId === 'JOB_CANCELLED'), 'cancel-wrong', job, holder)
    this.#verdict.count('adds of a taken id')
  }

  /** Only a retry can outdate a response, and only one that has reported a failure. */
  #checkResponses(job: Submission): void {
    const { write, awaited, cancellation, status, retry } = job
    const mayHaveFailed = this.#retriedCausesOf(job).length > 0
    const isResumed = mayHaveFailed && retry === undefined && awaited?.text === 'JOB_FAILED'
    this.#check(write !== 'acknowledged' || awaited?.text === textOf(job) || isResumed, 'result-changed', job)
    if (cancellation === true || (cancellation === false && !mayHaveFailed))
      this.#check(cancellation === (status?.state === 'cancelled'), 'cancel-wrong', job)
    if (status?.state !== 'completed' || status.duplicateOf !== undefined) return
    if (retry !== undefined || isResumed) this.#verdict.count(isResumed ? 'resumed jobs completed' : 'retried jobs completed')
  }

  /** The retried jobs whose failures may have made this job fail for a while, including itself. */
  #retriedCausesOf(job: Submission): Submission[] {
    const reached = new Set([this.#firstOf(job)])
    for (const { plan, after } of reached) if (plan.ifDependencyFails === 'fail') for (const one of after) reached.add(this.#firstOf(one))
    return [...reached].filter(({ retry }) => retry !== undefined)
  }

  /** Whether the job may have started at this time because of a failure of the dependency that a retry has undone since. */
  #toleratesRetried(job: Submission, dependency: Submission, startMs: number): boolean {
    const waitingSinceMs = job.retry !== undefined && startMs >= job.retry.startMs ? job.retry.startMs : job.addedMs
    if (job.plan.ifDependencyFails === 'fail' || Number(this.#firstOf(dependency).retry?.endMs) < waitingSinceMs) return false
    return this.#retriedCausesOf(dependency).some(({ rejection }) => Number(rejection?.atMs) <= startMs)
  }

  /** Why the job has its final state. Undefined if nothing justifies it. */
  #causeOf(job: Submission): string | undefined {
    const { plan, status, runs, after } = job
    const { state, result, attempts, finishedAt = 0 } = status ?? {}
    // Omit the error of the job that failed first.
    const reason = status?.reason.replace(/(did not complete)(:|, because) .*/, '$1') ?? ''
    const given = (isJustified: boolean, cause: string): string | undefined => (isJustified ? cause : undefined)
    if (status?.duplicateOf !== undefined) {
      const first = this.#firstOf(job)
      const isSame =
        first !== job && plan.dedupe === first.plan.dedupe && plan.customId === first.plan.customId && textOf(job) === textOf(first)
      const kind = plan.customId === undefined ? 'deduplicated' : 'with a repeated id'
      const cause = first.record?.partition === job.record?.partition ? kind : `${kind} across partitions`
      return given(isSame && runs.length === 0 && this.#jobs.some((other) => this.#areDuplicates(job, other)), cause)
    }
    if (state === 'completed')
      return given(
        runs.some((run) => run.result === result && run.attempt === attempts),
        'completed',
      )
    if (state === 'failed' && job.retry !== undefined) return undefined
    if (state === 'cancelled')
      return given(
        this.#jobs.some((one) => one.cancellation && (this.#firstOf(one) === job || this.#isCancelledWith(job, one))),
        'cancelled',
      )
    if (reason.includes('rejected as planned')) return given(plan.handler === 'rejects' && runs.length > 0, 'rejected')
    // The caller of a resumed job may have seen its earlier failure.
    const awaitedMs = this.#retriedCausesOf(job).length > 0 ? undefined : job.awaited?.atMs
    // A rate-limited run uses no attempt, so its job can still become overdue.
    if (reason.startsWith('overdue') && runs.every(({ isRateLimited }) => isRateLimited))
      return given(Math.min(finishedAt, awaitedMs ?? finishedAt) >= job.expiresAtMs - CLOCK_ERROR_MS, 'overdue')
    if (runs.length > 0) return undefined
    const isNamed = ({ generatedId }: Submission): boolean => reason.includes(`${generatedId} `)
    const named = after.flatMap((one) => this.#withSameId(one)).find(isNamed)
    if (named === undefined) return undefined
    if (reason.includes('cycle')) return given(this.#leadsTo(named, job), 'failed in a cycle')
    const isCancelled = this.#jobs.some((one) => one.cancellation !== undefined && this.#firstOf(one) === job)
    if ((isCancelled || reason.includes('must be retried separately')) && this.#retriedCausesOf(named).length > 0)
      return given(plan.ifDependencyFails === 'fail', 'not resumed')
    return given(plan.ifDependencyFails === 'fail' && named.status?.state !== 'completed', 'failed by a dependency')
  }

  #checkRuns(job: Submission): void {
    for (const { id, attempt, startMs, inputs } of job.runs) {
      this.#check(id === (job.id ?? id), 'id-differs', job)
      this.#check(startMs >= job.dueMs - CLOCK_ERROR_MS, 'started-before-due', job)
      // A worker cannot distinguish a slow response from clock skew, so only the lease limits the time in transit.
      this.#check(attempt > 1 || startMs <= job.expiresAtMs + LEASE_MS, 'started-after-expiry', job)
      for (const dependency of job.after) {
        const { status, runs } = this.#firstOf(dependency)
        const isCompleted = status?.state === 'completed'
        const endMs = isCompleted
          ? runs.find(({ result }) => result === status.result)?.endMs
          : (status?.finishedAt ?? startMs) - CLOCK_ERROR_MS
        const isOver = endMs !== undefined && endMs <= startMs && (isCompleted || job.plan.ifDependencyFails === 'run')
        this.#check(isOver || this.#toleratesRetried(job, dependency, startMs), 'started-before-dependency', job, dependency)
        this.#verdict.count('dependencies of started jobs')
      }
      for (const [topic, input] of inputs) {
        const dependencies = job.after.filter(({ plan }) => plan.topic === topic)
        if (input === 'JOB_FAILED' && dependencies.some((one) => this.#toleratesRetried(job, one, startMs))) continue
        const texts = dependencies.map((one) => textOf(this.#firstOf(one)))
        const codes = texts.filter((text) => text?.startsWith('JOB_'))
        this.#check(codes.length > 0 ? codes.includes(input) : input === texts.join(), 'results-of-wrong', job)
      }
    }
  }

  #checkPair({ ordering }: QueuePlan, a: Submission, b: Submission): void {
    // A job that was cancelled before the queue read it does not become a duplicate.
    const isJob = ({ status, runs }: Submission): boolean => runs.length > 0 || (status?.state === 'failed' && !status.duplicateOf)
    this.#check(!(this.#areDuplicates(a, b) && isJob(a) && isJob(b)), 'duplicate-ran', a, b)
    if (ordering === 'none' || a.plan.key === undefined || a.plan.key !== b.plan.key || a.record?.partition !== b.record?.partition) return
    const mustPrecede = a.after.length === 0 && Number(a.record?.offset) < Number(b.record?.offset)
    for (const one of a.runs)
      for (const other of b.runs) {
        this.#check(one === other || one.endMs <= other.startMs || other.endMs <= one.startMs, 'key-overlap', a, b)
        this.#check(!mustPrecede || one.startMs <= other.startMs || one.startMs >= Number(a.retry?.startMs), 'key-order', a, b)
      }
  }

  #checkConcurrency({ concurrency }: QueuePlan, jobs: readonly Submission[]): void {
    if (concurrency === undefined) return
    for (const { startMs } of jobs.flatMap(({ runs }) => runs)) {
      const running = jobs.filter(({ runs }) => runs.some((run) => run.startMs <= startMs && startMs < run.endMs))
      this.#check(running.length <= concurrency, 'concurrency-exceeded', ...running)
      if (running.length === concurrency) this.#verdict.count('starts at the concurrency limit')
    }
  }

  #checkPauses(jobs: readonly Submission[]): void {
    for (const job of jobs) {
      const startsMs = startsOf(job.plan.pauseScope === 'key' ? jobs.filter((other) => haveSameKey(job, other)) : jobs)
      const [limited, next] = job.runs
      // If a fault loses the settlement, the lease expires instead, which uses an attempt.
      if (!limited?.isRateLimited || next?.attempt !== limited.attempt) continue
      this.#check(next.startMs >= limited.endMs + PAUSE_MS - CLOCK_ERROR_MS, 'pause-too-short', job)
      // The pause begins at an unknown time between the two runs, and applies to the whole queue or key.
      const between = startsMs.filter((ms) => ms > limited.endMs && ms <= next.startMs)
      const longestGapMs = Math.max(...between.map((ms, at) => ms - (between[at - 1] ?? limited.endMs)))
      this.#check(longestGapMs >= PAUSE_MS - LEASE_MS, 'started-during-pause', job)
      this.#verdict.count(job.plan.pauseScope === 'key' ? 'pauses of a key' : 'pauses that used no attempt')
    }
  }

  /** A job starts at most a lease after its slot, so any series of a key's starts lasts at least as long as its slots, less a lease. */
  #checkKeyRates({ turns }: QueuePlan, jobs: readonly Submission[]): void {
    if (typeof turns !== 'number') return
    for (const job of jobs.filter(({ plan }) => plan.key !== undefined)) {
      const aheadMs = startsOf(jobs.filter((other) => haveSameKey(job, other))).map((ms, at) => at * turns - ms)
      this.#check(
        aheadMs.every((ms, at) => ms - Math.min(...aheadMs.slice(0, at)) <= LEASE_MS),
        'key-rate-exceeded',
        job,
      )
      this.#verdict.count('jobs under a rate per key')
    }
  }

  #checkTotals({ topic, dropsOverdue }: QueuePlan, jobs: readonly Submission[]): void {
    const byTotal = Object.groupBy(jobs, ({ status }): string => {
      if (status?.duplicateOf !== undefined) return 'duplicates'
      if (status?.state !== 'failed') return String(status?.state)
      return dropsOverdue && status.reason.startsWith('overdue') ? 'overdue' : 'deadLettered'
    })
    for (const job of jobs)
      this.#check(job.hasLetter === (byTotal['deadLettered'] ?? []).includes(job), job.hasLetter ? 'letter-unresolved' : 'letter-lost', job)
    for (const name of ['completed', 'cancelled', 'duplicates', 'overdue', 'deadLettered', 'expired', 'compacted', 'purged'] as const) {
      const total = this.#outcome.summaries.get(topic)?.reduce((sum, { totals }) => sum + totals[name], 0)
      const expected = (byTotal[name]?.length ?? 0) + (name === 'deadLettered' ? (this.#outcome.retryCounts.get(topic) ?? 0) : 0)
      if (total !== expected) this.#verdict.fail('totals-wrong', `${topic} counts ${total} as ${name}, expected ${expected}`)
    }
  }

  #areDuplicates(a: Submission, b: Submission): boolean {
    if (a !== b && this.#withSameId(a).includes(b)) return true
    if (a === b || a.plan.topic !== b.plan.topic || a.plan.dedupe === undefined || a.plan.dedupe !== b.plan.dedupe) return false
    const { windowMs } = this.#plan.queues.find(({ topic }) => topic === a.plan.topic) as QueuePlan
    return Math.abs(Number(a.record?.timestamp) - Number(b.record?.timestamp)) < windowMs
  }

  /** A cancellation includes the duplicates that the queue has not recognized yet. It compares due times while they are delayed. */
  #isCancelledWith(job: Submission, cancelled: Submission): boolean {
    const { plan, record, dueMs } = cancelled
    if (this.#withSameId(job).includes(cancelled)) return true
    if (job.plan.topic !== plan.topic || plan.dedupe === undefined || job.plan.dedupe !== plan.dedupe) return false
    const { windowMs } = this.#plan.queues.find(({ topic }) => topic === plan.topic) as QueuePlan
    const times = [dueMs, Number(record?.timestamp)]
    return [job.dueMs, Number(job.record?.timestamp)].some((ms) => times.some((other) => Math.abs(ms - other) < windowMs + CLOCK_ERROR_MS))
  }

  /** The job itself, and the others with its custom id. */
  #withSameId(job: Submission): Submission[] {
    const { topic, customId } = job.plan
    return customId === undefined ? [job] : this.#jobs.filter(({ plan }) => plan.topic === topic && plan.customId === customId)
  }

  /** The job for which this one's id stands. */
  #firstOf(job: Submission): Submission {
    if (job.record === undefined) return this.#withSameId(job).find(({ status }) => status && !status.duplicateOf) ?? job
    const first = job.status?.duplicateOf
    const isFirst = ({ plan, record }: Submission): boolean =>
      plan.topic === job.plan.topic && record?.partition === first?.partition && record?.offset === Number(first?.offset)
    return (first && this.#jobs.find(isFirst)) ?? job
  }

  #leadsTo(from: Submission, to: Submission): boolean {
    const reached = new Set([this.#firstOf(from)])
    for (const { after } of reached) for (const dependency of after) reached.add(dependency).add(this.#firstOf(dependency))
    return reached.has(to)
  }

  #check(isTrue: boolean, kind: string, ...jobs: Submission[]): void {
    if (!isTrue) this.#verdict.fail(kind, jobs.map(describeJob).join(' and '))
  }
}

function startsOf(jobs: readonly Submission[]): number[] {
  return jobs.flatMap(({ runs }) => runs.map(({ startMs }) => startMs)).sort((a, b) => a - b)
}

/** Limits apply to a key in each partition. It has two after the topic has grown. */
function haveSameKey(a: Submission, b: Submission): boolean {
  return a.plan.key === b.plan.key && a.record?.partition === b.record?.partition
}

export function describeJob({ name, plan: { key, dedupe, customId }, after, runs, ...observed }: Submission): string {
  const described = runs.map(({ attempt, startMs, endMs, inputs }) => [attempt, Math.floor(startMs), Math.floor(endMs), ...inputs.values()])
  return `${name} ${JSON.stringify({ key, dedupe, customId, after: after.map((one) => one.name), runs: described, ...observed })}`
}
