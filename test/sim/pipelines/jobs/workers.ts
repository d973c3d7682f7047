/** The worker processes of the jobs workload. They record each run of a job. */
import { RateLimited, Reject, type RunningJob } from '../../../../client/index.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import { sleep, untilAborted } from '../../../../protocol/retry.ts'
import type { SimClient, SimCluster } from '../../cluster.ts'
import type { SimProcess } from '../../process.ts'
import { reasonOf } from '../../trace.ts'
import { type JobsOutcome, LEASE_MS, openQueue, PAUSE_MS, type Run, type Submission } from './outcome.ts'
import type { JobsPlan } from './plan.ts'

type TextJob = RunningJob<string, string>
type Context = { readonly signal: AbortSignal }

const OPTIONS = { concurrency: 3, lease: LEASE_MS, retry: { attempts: 1000, backoff: 100, backoffMax: 200 }, onError() {} }

export class Workers {
  readonly #cluster: SimCluster
  readonly #plan: JobsPlan
  readonly #outcome: JobsOutcome
  readonly #startedMs: number
  readonly #processes: SimProcess[]
  readonly #onStart: (job: TextJob) => void

  constructor(cluster: SimCluster, plan: JobsPlan, outcome: JobsOutcome, onStart: (job: TextJob) => void) {
    this.#onStart = onStart
    this.#cluster = cluster
    this.#plan = plan
    this.#outcome = outcome
    this.#startedMs = cluster.time.nowMs
    this.#processes = [this.#start(), this.#start()]
  }

  /** Kills the oldest process, and starts another. */
  replaceOne(): void {
    this.#processes.shift()?.kill()
    this.#processes.push(this.#start())
  }

  #start(): SimProcess {
    const { time, oracles } = this.#cluster
    const client = this.#cluster.openClient()
    const handler = (job: TextJob, { signal }: Context): Promise<string> => this.#run(client, job, signal)
    const startAt = (ms: number, work: () => Promise<void>): void =>
      void sleep(Math.max(0, this.#startedMs + ms - time.nowMs), client.process.timers)
        .then(work)
        .catch((error: unknown) =>
          TidemarkError.from(error).retriable ? startAt(0, work) : oracles.broke(`a worker failed: ${reasonOf(error)}`),
        )
    const { queues, workers } = this.#plan
    const all = queues.map(({ topic }) => openQueue(client.tm, topic))
    const weights = workers === 'weights' && { weights: queues.map((_, at) => at + 1) }
    for (const [at, { topic, ordering, startMs, concurrency, turns }] of queues.entries()) {
      const limits = { ...(concurrency && { concurrency }), ...(typeof turns === 'number' && { ratePerKey: `1/${turns}ms` }) }
      const [queue, options] = [openQueue(client.tm, topic), { ...OPTIONS, ordering, limits, ...(turns === 'fair' && { fair: true }) }]
      if (workers === 'plain') startAt(startMs, () => queue.work(handler, options))
      else if (workers === 'batches')
        startAt(startMs, () =>
          queue.workBatch(
            (jobs) => Promise.all(jobs.map((job) => handler(job, job).catch((error: unknown) => (job.fail(error), undefined)))),
            {
              ...options,
              size: 4,
              wait: 100,
            },
          ),
        )
      else if (at === 0) startAt(startMs, () => client.tm.work(all, handler, { ...options, ...weights }))
    }
    return client.process
  }

  async #run({ tm, process }: SimClient, job: TextJob, signal: AbortSignal): Promise<string> {
    const { time, trace } = this.#cluster
    const submission = this.#outcome.submissions.get(String(job.value)) as Submission
    const { name, plan, after, runs } = submission
    const run: Run = { attempt: job.attempt, id: job.id, startMs: time.nowMs, endMs: Number.POSITIVE_INFINITY, inputs: new Map() }
    const end = (): void => void (run.endMs = Math.min(run.endMs, time.nowMs))
    const number = runs.push(run)
    trace.say(process.host, `starts ${name}, attempt ${job.attempt}`)
    this.#onStart(job)
    process.onDeath(end)
    try {
      for (const topic of new Set(after.map((dependency) => dependency.plan.topic)))
        run.inputs.set(topic, await untilAborted(job.resultsOf(openQueue(tm, topic)).then(String, finalCodeOf), signal))
      await sleep(plan.runMs, process.timers, signal)
      if (plan.isRateLimited && number === 1) {
        run.isRateLimited = true
        throw new RateLimited(PAUSE_MS, { scope: plan.pauseScope ?? 'queue' })
      }
      if (plan.handler === 'rejects' && submission.retry === undefined) {
        submission.rejection ??= { partition: job.partition, offset: Number(job.offset), atMs: time.nowMs }
        throw new Reject('rejected as planned')
      }
      if (plan.handler === 'retries once' && number === 1) throw new Error('failed as planned')
      return (run.result = `${name}#${number}`)
    } catch (error) {
      // The stack trace is sent and stored, so its frames would make the run depend on the checkout and on `--trace`.
      if (error instanceof Error) error.stack = error.stack?.split('\n')[0] ?? ''
      throw error
    } finally {
      end()
    }
  }
}

/** Rethrows a retriable error. */
export function finalCodeOf(caught: unknown): string {
  const error = TidemarkError.from(caught)
  if (error.retriable) throw error
  return error.code
}
