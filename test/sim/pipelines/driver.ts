/** Applies the steps of a plan to a simulated cluster through the real client, and collects the outcome. It makes no judgement. */
import { FULL_ACCESS } from '../../../broker/access/access.ts'
import { featureWarnings } from '../../../broker/monitoring/features.ts'
import type { RouteDescription } from '../../../client/admin/route-admin.ts'
import { type Tidemark, topic as topicRef } from '../../../client/index.ts'
import type { Transaction } from '../../../client/transactions/types.ts'
import type { OutgoingRecord } from '../../../client/types.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { sleep } from '../../../protocol/retry.ts'
import type { SimCluster } from '../cluster.ts'
import type { Life } from '../node.ts'
import { Broken } from '../oracles.ts'
import { reasonOf } from '../trace.ts'
import { sendWithKafka } from './kafka-writer.ts'
import type { Offsets, Outcome, Phase, QueueOutcome, RouteOutcome, TableOutcome, TopicOutcome, WriteOutcome } from './outcome.ts'
import { describeStep, type Plan, type ReaderPlan, type RoutePlan, type Step, type TopicPlan, type Write } from './plan.ts'
import { Recorder } from './recorder.ts'

type StepOf<Kind> = Extract<Step, { readonly kind: Kind }>

const STEP_INTERVAL_MS = 30
const SAMPLE_INTERVAL_MS = 400
const SETTLE_TIMEOUT_MS = 90_000
const ADMIN_ATTEMPTS = 5
const ABORT = new Error('the plan aborts the transaction')

export class Driver {
  readonly outcome: Outcome
  readonly #cluster: SimCluster
  readonly #plan: Plan
  readonly #tm: Tidemark
  readonly #recorders: ReadonlyMap<string, Recorder>
  /** The event count of each node when its logs were last recorded. They can change only with an event. */
  readonly #recordedAt = new WeakMap<Life, number>()
  readonly #tableSamplers: (() => void)[] = []
  /** The number of steps that are still running in the background. */
  #pendingCount = 0
  #lastFailover: Promise<void> = Promise.resolve()

  constructor(cluster: SimCluster, plan: Plan) {
    this.#cluster = cluster
    this.#plan = plan
    this.#tm = cluster.openClient('app').tm
    this.#recorders = new Map(plan.topics.map(({ name }) => [name, new Recorder(cluster, name)]))
    const topics = new Map(plan.topics.map((one) => [one.name, { ...one, history: this.#recorder(one.name).history, hasGrown: false }]))
    this.outcome = { topics, writes: [], routes: [], tables: [], queues: [], healthWarnings: new Set() }
  }

  /** Applies every step, and waits until all faults have ended and the routes have caught up. */
  async run(): Promise<void> {
    const cluster = this.#cluster
    await cluster.begin()
    await cluster.run(Promise.all(this.#plan.topics.map((topic) => this.#createTopic(topic))))
    cluster.oracles.also(() => this.#record())
    void this.#sampleForever().catch((error: unknown) => cluster.oracles.broke(`sampling failed: ${reasonOf(error)}`))
    for (const step of this.#plan.steps) {
      cluster.trace.say('plan', describeStep(step))
      await cluster.run(this.#apply(step))
      await cluster.advance(STEP_INTERVAL_MS)
    }
    if (!(await cluster.until(() => this.#pendingCount === 0, SETTLE_TIMEOUT_MS))) throw new Broken('a step does not end')
    await this.#settle()
  }

  /** Adds the present state of the tables, the routes and the health warnings to the outcome. */
  async sample(): Promise<RouteDescription[]> {
    for (const sample of this.#tableSamplers) sample()
    for (const { life, isUp } of this.#cluster.nodes) {
      const broker = isUp ? life?.inside?.broker() : undefined
      for (const { message } of broker ? featureWarnings(FULL_ACCESS, broker) : []) this.outcome.healthWarnings.add(message)
    }
    const routes = await this.#tm.admin.routes.list().catch(() => [])
    for (const description of routes.filter(({ partitions }) => partitions.length > 0)) {
      const { name, copied, lost, warnings } = description
      const sample = { atMs: this.#cluster.time.nowMs, positions: description.partitions.map(({ offset }) => Number(offset)) }
      this.outcome.routes.find((route) => route.name === name)?.samples.push({ ...sample, copied, lost, warnings })
    }
    return routes
  }

  /** Resolves when the next step may begin. Writes, pauses and failovers continue in the background. */
  async #apply(step: Step): Promise<void> {
    switch (step.kind) {
      case 'write':
        for (const write of step.writes) this.#inBackground(this.#send(write))
        return
      case 'transaction':
        return this.#inBackground(this.#transact(step))
      case 'create route':
        return this.#createRoute(step.route)
      case 'update route':
        return this.#updateRoute(step)
      case 'pause route': {
        const { routes } = this.#tm.admin
        await this.#retry(() => routes.pause(step.name))
        return this.#inBackground(this.#sleep(step.ms).then(() => this.#retry(() => routes.resume(step.name))))
      }
      case 'open table':
        return this.#inBackground(this.#openTable(step.table))
      case 'start queue':
        return this.#startQueue(step.queue)
      case 'add partition':
        return this.#addPartition(step.topic)
      case 'failover':
        // One node at a time, so that every partition keeps a majority.
        await this.#lastFailover
        this.#lastFailover = this.#failOver(step)
        return this.#inBackground(this.#lastFailover)
      case 'wait':
        return this.#sleep(step.ms)
    }
  }

  #createTopic({ name, partitions, partitioner, compaction, deleteRetentionMs }: TopicPlan): Promise<unknown> {
    const configs = {
      partitioner,
      ...(compaction !== 'none' && { 'cleanup.policy': 'compact', 'delete.retention.ms': String(deleteRetentionMs) }),
      // Without the hold, a tombstone can expire ahead of a route, which must report that.
      ...(compaction === 'eager' && {
        'max.compaction.lag.ms': '300',
        'min.cleanable.dirty.ratio': '0',
        'retention.hold.unfinished': 'false',
      }),
    }
    return this.#tm.admin.createTopic(name, { partitions, replicas: 3, configs })
  }

  async #send(write: Write): Promise<void> {
    const outcome = this.#track([write])
    if (!write.isFromKafka) await this.#tm.producer().send(write.topic, recordOf(write))
    else if (!(await sendWithKafka(this.#cluster, write))) return
    Object.assign(outcome, { status: 'acknowledged', acknowledgedMs: this.#cluster.time.nowMs })
  }

  async #transact({ writes, openMs, end }: StepOf<'transaction'>): Promise<void> {
    const outcome = this.#track(writes)
    const doomed = end === 'crash' ? this.#cluster.openClient() : undefined
    const crashed = new Promise<void>((resolve) => doomed?.process.onDeath(resolve))
    const work = async (tx: Transaction): Promise<void> => {
      for (const write of writes) await tx.send(write.topic, recordOf(write))
      await this.#sleep(openMs)
      doomed?.process.kill()
      if (end !== 'commit') throw ABORT
    }
    if (end !== 'commit') outcome.status = 'aborted'
    try {
      // With the smallest buffer, the records are written while the transaction is open.
      await Promise.race([(doomed?.tm ?? this.#tm).transaction(work, { bufferBytes: 1 }), crashed])
      if (end === 'commit') Object.assign(outcome, { status: 'acknowledged', acknowledgedMs: this.#cluster.time.nowMs })
    } catch (error) {
      if (error === ABORT) return
      this.#cluster.trace.say('app', `a transaction failed: ${reasonOf(error)}`)
      if (TidemarkError.from(error).outcome === 'failed') outcome.status = 'aborted'
    }
  }

  #track(writes: readonly Write[]): WriteOutcome {
    const outcome: WriteOutcome = { writes, status: 'unknown', acknowledgedMs: Number.POSITIVE_INFINITY }
    this.outcome.writes.push(outcome)
    return outcome
  }

  async #createRoute(plan: RoutePlan): Promise<void> {
    const { name, from, to, filter, start } = plan
    const source = this.#recorder(from)
    const before = source.positions
    const duplicate = this.outcome.routes.find((other) => other.from === from && other.to === to)
    const create = (): Promise<unknown> => this.#tm.admin.routes.create(name, { from, to, filter, start })
    await (duplicate === undefined ? this.#retry(create) : this.#changeRoute(duplicate, { hasDuplicate: true }, create))
    const [earliestStart, latestStart] = start === 'latest' ? [before, source.highWatermarks] : [[], []]
    const phase = { filter, hasDuplicate: duplicate !== undefined, earliestStart, latestStart }
    this.outcome.routes.push({ ...plan, phases: [phase], samples: [] })
  }

  #updateRoute({ name, filter }: StepOf<'update route'>): Promise<void> {
    const route = this.outcome.routes.find((one) => one.name === name) as RouteOutcome
    return this.#changeRoute(route, { filter }, () => this.#tm.admin.routes.update(name, { filter }))
  }

  /** Begins a new phase of a route, somewhere between its position before the request and the end of its source afterwards. */
  async #changeRoute(route: RouteOutcome, change: Partial<Phase>, request: () => Promise<unknown>): Promise<void> {
    const previous = route.phases.at(-1) as Phase
    const earliestStart: Offsets = route.samples.at(-1)?.positions ?? previous.earliestStart
    await this.#retry(request)
    route.phases.push({ ...previous, ...change, earliestStart, latestStart: this.#recorder(route.from).highWatermarks })
  }

  async #openTable(plan: ReaderPlan): Promise<void> {
    const outcome: TableOutcome = { ...plan, samples: [], decoded: [] }
    const decode = (bytes: Buffer): string => {
      outcome.decoded.push(String(bytes))
      return String(bytes)
    }
    const ref = topicRef(plan.topic, { key: 'string', value: { encode: (text: string) => Buffer.from(text), decode } })
    const table = await this.#cluster.openClient(plan.name).tm.table(ref, { filter: plan.filter })
    table.on('error', (error) => this.#cluster.oracles.broke(`${plan.name} emitted ${error.code}: ${error.message}`))
    this.outcome.tables.push(outcome)
    this.#tableSamplers.push(() =>
      outcome.samples.push({ atMs: this.#cluster.time.nowMs, isCurrent: table.isCurrent, contents: new Map(table) }),
    )
  }

  #startQueue(plan: ReaderPlan): void {
    const outcome: QueueOutcome = { ...plan, jobs: [] }
    this.outcome.queues.push(outcome)
    this.#cluster
      .openClient(plan.name)
      .tm.queue(plan.topic, { group: plan.name, filter: plan.filter })
      .work(
        ({ partition, offset, value }) => void outcome.jobs.push({ partition, offset: Number(offset), value: value && String(value) }),
        {
          ordering: 'key',
          concurrency: 4,
          lease: '3s',
        },
      )
      .catch((error: unknown) => this.#cluster.oracles.broke(`the worker of ${plan.name} failed: ${reasonOf(error)}`))
  }

  async #addPartition(topic: string): Promise<void> {
    const count = this.#partitionCount(topic) + 1
    const outcome = this.outcome.topics.get(topic) as TopicOutcome
    outcome.hasGrown = true
    await this.#retry(async () => this.#partitionCount(topic) === count || this.#tm.admin.growTopic(topic, count, { force: true }))
  }

  async #failOver({ nodeId, fault, ms }: StepOf<'failover'>): Promise<void> {
    const node = this.#cluster.node(nodeId)
    if (fault === 'freeze') node.life?.process.pause()
    else if (fault === 'kill') node.kill()
    else await node.stop()
    await this.#sleep(ms)
    if (fault === 'freeze') node.life?.process.resume()
    else node.start()
    do await this.#sleep(SAMPLE_INTERVAL_MS)
    while (!this.#cluster.isWhole)
  }

  /** Waits until no log has changed during a sample in which every route had caught up. */
  async #settle(): Promise<void> {
    const cluster = this.#cluster
    const recorders = [...this.#recorders.values()]
    const ends = (): string => recorders.map(({ highWatermarks }) => highWatermarks).join(' ')
    for (const deadlineMs = cluster.time.nowMs + SETTLE_TIMEOUT_MS; ; await cluster.advance(SAMPLE_INTERVAL_MS)) {
      const [before, wasComplete] = [ends(), recorders.every(({ isComplete }) => isComplete)]
      const routes = await cluster.run(this.sample())
      const behind = routes.filter(({ state, lag }) => state !== 'running' || lag !== 0)
      if (wasComplete && routes.length === this.outcome.routes.length && behind.length === 0 && ends() === before) return
      const states = behind.map(({ name, state, lag, error = 'none' }) => `${name} is ${state} with lag ${lag} and error ${error}`)
      if (cluster.time.nowMs > deadlineMs) throw new Broken(`the pipeline does not settle: ${states.join('; ') || 'a transaction is open'}`)
    }
  }

  #record(): void {
    for (const { life } of this.#cluster.nodes) {
      if (life === undefined || !life.isStarted || this.#recordedAt.get(life) === life.process.happenings) continue
      this.#recordedAt.set(life, life.process.happenings)
      for (const partition of life.inside?.broker()?.partitions.open() ?? [])
        if (partition.isLeader) this.#recorders.get(partition.topic)?.follow(partition)
    }
  }

  async #sampleForever(): Promise<void> {
    for (;;) {
      await this.#sleep(SAMPLE_INTERVAL_MS)
      await this.sample()
    }
  }

  #inBackground(work: Promise<unknown>): void {
    this.#pendingCount++
    work.then(
      () => this.#pendingCount--,
      (error: unknown) => this.#cluster.oracles.broke(`a step failed: ${reasonOf(error)}`),
    )
  }

  /** Repeats an idempotent request that a failover has interrupted. */
  async #retry(request: () => Promise<unknown>): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      try {
        {
          await request()
          return
        }
      } catch (error) {
        if (attempt === ADMIN_ATTEMPTS || !TidemarkError.from(error).retriable) throw error
      }
    }
  }

  #sleep(ms: number): Promise<void> {
    return sleep(ms, this.#cluster.time)
  }

  #partitionCount(topic: string): number {
    return this.#cluster.image.topics.get(topic)?.partitions.length ?? 0
  }

  #recorder(topic: string): Recorder {
    return this.#recorders.get(topic) as Recorder
  }
}

function recordOf({ id, key, value, type }: Write): OutgoingRecord<string, string> {
  return { key, value, headers: { id, type } }
}
