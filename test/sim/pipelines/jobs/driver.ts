/** Applies a plan of jobs and the simulation's faults to a cluster, waits for the queues to drain, and collects the outcome. */
import type { QueueCoordinator } from '../../../../broker/queues/coordinator/coordinator.ts'
import { openAdvanceLease } from '../../../../broker/queues/state/advance-lease.ts'
import type { QueueState } from '../../../../broker/queues/state/queue-state.ts'
import type { QueueSummary } from '../../../../broker/queues/coordinator/queue-summary.ts'
import type { Tidemark } from '../../../../client/index.ts'
import { formatJobId, parseJobId } from '../../../../protocol/jobs/job-ids.ts'
import { between, streamOf } from '../../../support/random.ts'
import type { SimCluster } from '../../cluster.ts'
import { FAULT_NAMES, Faults } from '../../faults.ts'
import { reasonOf } from '../../trace.ts'
import type { Verdict } from '../verdict.ts'
import { type JobsOutcome, openQueue, type Submission, textOf, textTopic } from './outcome.ts'
import type { JobStep, JobsPlan, QueuePlan, Series } from './plan.ts'
import { Submitter } from './submitter.ts'
import { finalCodeOf, Workers } from './workers.ts'

/** The queues are stalled if no job has finished for this long, which exceeds the timeouts of requests and long polls. */
const STALLED_MS = 45_000
const POLL_MS = 500

/** How long a series may be stalled before the run continues. It is long enough for a failover. */
const SERIES_WAIT_MS = 3000

/** A clock that jumps by an hour would postpone delayed jobs beyond the end of the run. */
const FAULTS = FAULT_NAMES.filter((name) => name !== 'clock')

export class JobsDriver {
  readonly outcome: JobsOutcome = { submissions: new Map(), summaries: new Map(), retryCounts: new Map() }
  readonly #cluster: SimCluster
  readonly #plan: JobsPlan
  readonly #verdict: Verdict
  readonly #tm: Tidemark
  readonly #submitter: Submitter
  readonly #faults: Faults
  #pendingCount = 0

  constructor(cluster: SimCluster, plan: JobsPlan, verdict: Verdict) {
    this.#cluster = cluster
    this.#plan = plan
    this.#verdict = verdict
    this.#tm = cluster.openClient('admin').tm
    this.#submitter = new Submitter(cluster, this.outcome, verdict)
    this.#faults = new Faults(cluster, streamOf(cluster.seed, 'faults'), FAULTS)
  }

  /** Applies every step, and then repairs all faults. */
  async run(): Promise<void> {
    const cluster = this.#cluster
    const chance = streamOf(cluster.seed, 'pauses')
    await cluster.begin()
    await cluster.run(Promise.all(this.#plan.queues.map((queue) => this.#createTopic(queue))))
    const workers = new Workers(cluster, this.#plan, this.outcome, ({ topic, partition, offset }) => {
      const states = this.#statesOf(topic).filter(({ queueId }) => queueId.partition === partition)
      if (states.length === 1 && openAdvanceLease(states[0]?.progress)?.offset === Number(offset)) this.#verdict.count('advance deliveries')
    })
    for (const step of this.#plan.steps) {
      if (step.kind === 'series') await this.#runSeries(step, workers)
      else this.#apply(step, workers)
      await cluster.advance(chance() < 0.15 ? between(chance, 400, 1500) : between(chance, 1, 100))
    }
    this.#faults.heal()
    this.#verdict.count('faults', this.#faults.count)
  }

  /** Waits until all jobs have finished, or returns false if the queues stall. Then collects the outcome. */
  async drain(): Promise<boolean> {
    const cluster = this.#cluster
    let [progress, progressMs, isDrained] = ['', cluster.time.nowMs, false]
    while (!isDrained && cluster.time.nowMs - progressMs < STALLED_MS) {
      await cluster.advance(POLL_MS)
      const offsets = this.#plan.queues.flatMap(({ topic }) => this.#summariesOf(topic).map((one) => `${one.nextOffset}/${one.ready}`))
      if (progress !== offsets.sort().join()) [progress, progressMs] = [offsets.join(), cluster.time.nowMs]
      isDrained = this.#pendingCount === 0 && cluster.isWhole && (await cluster.run(this.#isEmpty().catch(() => false)))
    }
    for (const { topic } of this.#plan.queues) await cluster.run(this.#collect(topic))
    return isDrained
  }

  async #runSeries({ jobs, interruption }: Series, workers: Workers): Promise<void> {
    const cluster = this.#cluster
    let [index, isDone] = [0, false]
    const addAll = async (): Promise<void> => {
      for (const job of jobs) {
        await this.#submitter.add(job)
        index++
      }
      isDone = true
    }
    this.#inBackground([addAll()])
    await cluster.until(() => index >= interruption.index, SERIES_WAIT_MS)
    await cluster.advance(interruption.delayMs)
    const hasLease = this.#coordinators.some((one) => one.states().some(({ state }) => openAdvanceLease(state.progress) !== undefined))
    if (hasLease) this.#verdict.count('interruptions of advance leases')
    for (const step of interruption.steps) this.#apply(step, workers)
    for (let count = 0; count < 3; count++) {
      await cluster.until(() => isDone, SERIES_WAIT_MS)
      this.#apply({ kind: 'repair' }, workers)
    }
  }

  #apply(step: JobStep, workers: Workers): void {
    const { image, nodes } = this.#cluster
    switch (step.kind) {
      case 'add':
        return this.#inBackground(step.jobs.map((job) => this.#submitter.add(job)))
      case 'transactions':
        return this.#inBackground(step.transactions.map((transaction) => this.#submitter.transact(transaction)))
      case 'add partition': {
        const count = (image.topics.get(step.topic)?.partitions.length ?? 0) + 1
        return this.#inBackground([this.#tm.admin.growTopic(step.topic, count, { force: true }).catch(() => {})])
      }
      case 'kill worker':
        return workers.replaceOne()
      case 'fault':
        return this.#faults.step()
      case 'repair':
        for (const node of nodes) this.#faults.relieve(node)
    }
  }

  #createTopic({ topic, partitions, windowMs, dropsOverdue }: QueuePlan): Promise<unknown> {
    const { backlogMax } = this.#plan
    const configs = {
      ...(backlogMax !== undefined && { 'backlog.max.records': String(backlogMax) }),
      'jobs.dedupe.window.ms': String(windowMs),
      ...(dropsOverdue && { 'jobs.overdue': 'drop' }),
    }
    return this.#tm.admin.createTopic(topic, { partitions, replicas: 3, configs })
  }

  async #isEmpty(): Promise<boolean> {
    const { admin } = this.#tm
    for (const { topic } of this.#plan.queues) {
      const { waiting, due } = await admin.delayed.count(topic)
      if (waiting + due > 0) return false
      for (const { partition, highWatermark } of await admin.offsets(topic))
        if ((this.#summariesOf(topic).find((one) => one.partition === partition)?.startOffset ?? 0) < highWatermark) return false
    }
    return this.#plan.queues.every(({ topic }) =>
      this.#statesOf(topic).every((state) => state.trackedCount === 0 && !this.#mustResume(state)),
    )
  }

  /** Whether a job's cause has completed after a retry. This reads the state, because a status request would itself resume the job. */
  #mustResume({ options: { causes } }: QueueState): boolean {
    const completed = [...this.outcome.submissions.values()].filter(({ retry, awaited }) => retry && !awaited?.text.startsWith('JOB_'))
    return [...causes.of(causes.offsets()).values()].some(({ id, partition, offset }) =>
      completed.some(
        ({ plan, rejection }) => plan.topic === parseJobId(id).topic && rejection?.partition === partition && rejection.offset === offset,
      ),
    )
  }

  get #coordinators(): QueueCoordinator[] {
    return this.#cluster.nodes.flatMap(({ life, isUp }) => (isUp && life?.inside?.broker()?.queues.coordinator) || [])
  }

  #statesOf(topic: string): QueueState[] {
    const topicId = this.#cluster.image.topics.get(topic)?.topicId
    return this.#coordinators.flatMap((one) => one.states().flatMap(({ state }) => (state.queueId.topicId === topicId ? state : [])))
  }

  #summariesOf(topic: string): QueueSummary[] {
    const topicId = this.#cluster.image.topics.get(topic)?.topicId
    return this.#coordinators.flatMap((coordinator) => coordinator.list({ topicId: topicId ?? '' }).queues)
  }

  async #collect(topic: string): Promise<void> {
    const { submissions, summaries, retryCounts } = this.outcome
    summaries.set(topic, this.#summariesOf(topic))
    retryCounts.set(
      topic,
      this.#statesOf(topic).reduce((sum, { progress }) => sum + (progress?.retryCount ?? 0), 0),
    )
    const letters = new Set<string>()
    await this.#tm.admin.queues.deadLetters.list({ topic, group: 'g' }, { onLetter: ({ value }) => void letters.add(String(value)) })
    await using consumer = this.#tm.consumer(textTopic(topic), { start: 'earliest', end: 'now' })
    const seen = new Set<Submission>()
    for await (const { value, partition, offset, timestamp, headers } of consumer) {
      const job = submissions.get(String(value)) as Submission
      if (seen.has(job)) this.#verdict.fail('written-twice', job.name)
      seen.add(job)
      job.hasLetter = letters.has(job.name)
      job.record = { partition, offset: Number(offset), timestamp }
      const [token = ''] = String(headers.get('tidemark-job-id')).split('~')
      job.generatedId = formatJobId({ topic, group: 'g', token, ...job.record })
    }
    await this.#checkResultsTopic(`${topic}.g.results`)
    const queue = openQueue(this.#tm, topic)
    const describe = async (job: Submission): Promise<void> => {
      const { customId } = job.plan
      if (customId !== undefined) job.textOfId = await queue.status(customId).then((status) => textOf({ status }), finalCodeOf)
      const named = customId === undefined ? (job.id ?? job.record) : job.generatedId
      const status = named && (await queue.status(named).catch(finalCodeOf))
      if (typeof status === 'object') job.status = status
    }
    await Promise.all([...submissions.values()].filter(({ plan }) => plan.topic === topic).map(describe))
  }

  /** A retried job has several outcomes, but none is written twice. */
  async #checkResultsTopic(topic: string): Promise<void> {
    if (!this.#cluster.image.topics.has(topic)) return
    const seen = new Set<string>()
    for await (const { key, headers } of this.#tm.consumer(topic, { start: 'earliest', end: 'now' })) {
      const outcome = [key, ...headers.values()].join(' ')
      if (seen.has(outcome)) this.#verdict.fail('result-written-twice', `${topic} has ${outcome} twice`)
      seen.add(outcome)
    }
  }

  #inBackground(work: readonly Promise<unknown>[]): void {
    this.#pendingCount++
    Promise.all(work).then(
      () => this.#pendingCount--,
      (error: unknown) => this.#cluster.oracles.broke(`a step failed: ${reasonOf(error)}`),
    )
  }
}
