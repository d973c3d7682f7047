/** Adds, awaits, cancels and retries the jobs of a plan through the real client. */
import type { AddOptions, Tidemark } from '../../../../client/index.ts'
import type { Transaction } from '../../../../client/transactions/types.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import { sleep } from '../../../../protocol/retry.ts'
import type { SimCluster } from '../../cluster.ts'
import { reasonOf } from '../../trace.ts'
import type { Verdict } from '../verdict.ts'
import { type JobsOutcome, openQueue, type Submission } from './outcome.ts'
import type { JobPlan, TransactionPlan } from './plan.ts'
import { finalCodeOf } from './workers.ts'

const ABORT = new Error('the plan aborts the transaction')

export class Submitter {
  readonly #cluster: SimCluster
  readonly #outcome: JobsOutcome
  readonly #verdict: Verdict
  /** One for each node, so that a job is also looked up through nodes that have not seen it being added. */
  readonly #clients: readonly Tidemark[]
  readonly #acknowledged: Submission[] = []
  #callCount = 0

  constructor(cluster: SimCluster, outcome: JobsOutcome, verdict: Verdict) {
    this.#cluster = cluster
    this.#outcome = outcome
    this.#verdict = verdict
    this.#clients = cluster.nodes.map(({ nodeId }) => cluster.openClient(`app${nodeId}`, nodeId).tm)
  }

  /** Resolves when the job has finished, or could not be added. */
  async add(plan: JobPlan): Promise<void> {
    const job = this.#submission(plan, [])
    try {
      job.id = await openQueue(this.#nextClient(), plan.topic).add(job.name, optionsOf(job))
    } catch (error) {
      return this.#failed([job], error)
    }
    await this.#follow(job)
  }

  async transact({ jobs: plans, openMs, isBuffered, end }: TransactionPlan): Promise<void> {
    const doomed = end === 'crash' ? this.#cluster.openClient() : undefined
    const crashed = new Promise<never>((_, reject) => doomed?.process.onDeath(() => reject(ABORT)))
    const tm = doomed?.tm ?? this.#nextClient()
    let jobs: Submission[] = []
    const work = async (tx: Transaction): Promise<void> => {
      this.#failed(jobs, ABORT)
      const own: Submission[] = (jobs = [])
      for (const plan of plans) {
        const job = this.#submission(plan, own)
        own.push(job)
        job.id = await tx.add(openQueue(tm, plan.topic), job.name, optionsOf(job))
      }
      await sleep(openMs, this.#cluster.time)
      doomed?.process.kill()
      if (end !== 'commit') throw ABORT
    }
    try {
      await Promise.race([tm.transaction(work, { timeout: '8s', ...(!isBuffered && { bufferBytes: 1 }) }), crashed])
    } catch (error) {
      return this.#failed(jobs, error)
    }
    for (const { plan } of jobs) if (plan.delayMs !== undefined) this.#verdict.count('delayed jobs committed in transactions')
    await Promise.all(jobs.map((job) => this.#follow(job)))
  }

  #submission(plan: JobPlan, unwritten: readonly Submission[]): Submission {
    const { submissions } = this.#outcome
    const nowMs = Math.floor(this.#cluster.time.nowMs)
    const known = [...this.#acknowledged, ...unwritten]
    const job: Submission = {
      name: submissions.has(plan.name) ? `${plan.name}.${submissions.size}` : plan.name,
      plan,
      after: plan.after.flatMap((age) => known.at(-1 - age) ?? []),
      addedMs: nowMs,
      expiresAtMs: nowMs + (plan.expiresMs ?? Number.POSITIVE_INFINITY),
      dueMs: nowMs + (plan.delayMs ?? 0),
      runs: [],
      write: 'unknown',
    }
    submissions.set(job.name, job)
    return job
  }

  #failed(jobs: readonly Submission[], caught: unknown): void {
    const { code, outcome, retriable, message } = TidemarkError.from(caught)
    if (caught === ABORT || outcome === 'failed') for (const job of jobs) job.write = 'failed'
    if (caught === ABORT) return
    this.#cluster.trace.say('app', `cannot add ${jobs.map(({ name }) => name).join()}: ${reasonOf(caught)}`)
    // An outage can outlast the timeout of a transaction.
    const hasTimedOut = code === 'DELIVERY_TIMED_OUT' && message.includes('transaction') && outcome === 'indeterminate'
    const isExpected =
      retriable || hasTimedOut || code === 'BACKLOG_FULL' || code === 'TRANSACTION_ABORTED' || message.includes('the job would expire')
    if (!isExpected) this.#verdict.fail('add-refused', `${jobs.at(-1)?.name}: ${code}: ${message}`)
  }

  async #follow(job: Submission): Promise<void> {
    this.#cluster.trace.say('app', `added ${job.name} as ${job.id}`)
    job.write = 'acknowledged'
    this.#acknowledged.push(job)
    const cancelled = this.#cancel(job)
    await this.#awaitResult(job)
    const { retryAfterMs } = job.plan
    if (retryAfterMs !== undefined && job.rejection !== undefined && job.awaited?.text === 'JOB_FAILED') {
      await Promise.all(retryAfterMs.map((delayMs) => this.#retry(job, delayMs)))
      if (job.retry !== undefined) job.retry.endMs = this.#cluster.time.nowMs
      delete job.awaited
      await this.#awaitResult(job)
    }
    await cancelled
  }

  async #retry(job: Submission, delayMs: number): Promise<void> {
    const { time, trace } = this.#cluster
    await sleep(delayMs, time)
    job.retry ??= { startMs: time.nowMs, endMs: Number.POSITIVE_INFINITY }
    for (;;) {
      try {
        return trace.say('app', `retried ${job.name}: ${await openQueue(this.#nextClient(), job.plan.topic).retry(job.id as string)}`)
      } catch (error) {
        if (!TidemarkError.from(error).retriable) return this.#verdict.fail('retry-refused', `${job.name}: ${reasonOf(error)}`)
        await sleep(100, time)
      }
    }
  }

  async #awaitResult(job: Submission): Promise<void> {
    const { time, trace } = this.#cluster
    while (job.awaited === undefined) {
      const result = openQueue(this.#nextClient(), job.plan.topic).result(job.id as string, { onWarning() {} })
      const text = await result.catch(finalCodeOf).catch(() => sleep(100, time))
      if (typeof text === 'string') job.awaited = { text, atMs: time.nowMs }
    }
    trace.say('app', `${job.name} has ended with ${job.awaited.text}`)
  }

  async #cancel(job: Submission): Promise<void> {
    if (job.plan.cancelAfterMs === undefined) return
    await sleep(job.plan.cancelAfterMs, this.#cluster.time)
    job.cancellation = 'unknown'
    try {
      job.cancellation = await openQueue(this.#nextClient(), job.plan.topic).cancel(job.id as string, { onWarning() {} })
    } catch (error) {
      const { code, retriable } = TidemarkError.from(error)
      if (!retriable && code !== 'LIMIT_EXCEEDED') this.#verdict.fail('cancel-refused', `${job.name}: ${reasonOf(error)}`)
    }
  }

  #nextClient(): Tidemark {
    return this.#clients[this.#callCount++ % this.#clients.length] as Tidemark
  }
}

function optionsOf({ plan, after }: Submission): AddOptions<string> {
  const { key = null, dedupe, customId, priority, delayMs, expiresMs, ifDependencyFails } = plan
  const dependencies = after.map(({ id }) => id as string)
  return { key, dedupe, id: customId, priority, delay: delayMs, expires: expiresMs, ifDependencyFails, after: dependencies }
}
