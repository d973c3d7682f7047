/**
 * Inspects and shortens the waits of a single node: delayed records, schedules, runs, job backoffs and expiries, rate limits and webhook
 * circuit breakers. Backoffs of jobs share their clock with leases, so their end times are moved instead of the clock.
 */
import type { Broker } from '../broker/broker.ts'
import { earlierHold } from '../broker/queues/limits/key-holds.ts'
import { Draft } from '../broker/queues/state/draft.ts'
import { finishOverdue } from '../broker/queues/state/option-decisions.ts'
import { expiryOf } from '../broker/queues/state/option-state.ts'
import type { Job, QueueRecord, QueueState } from '../broker/queues/state/queue-state.ts'
import { QUEUE_STATE_TOPIC, RUNS_TOPIC, SCHEDULED_TOPIC } from '../protocol/naming/internal-topics.ts'

export class NodeWaits {
  readonly #broker: Broker

  constructor(broker: Broker) {
    this.#broker = broker
  }

  get isStopped(): boolean {
    return this.#broker.isStopping
  }

  /** Whether the node is loading its state or delivering due records. */
  get isDelivering(): boolean {
    const { view, queues, workflows } = this.#broker
    const isLoading = (topic: string, count = 0): boolean => count < (view.image.topics.get(topic)?.partitions.length ?? 0)
    return (
      isLoading(SCHEDULED_TOPIC, this.#shards.filter(({ isBusy }) => !isBusy).length) ||
      isLoading(QUEUE_STATE_TOPIC, queues.coordinator.shards().length) ||
      isLoading(RUNS_TOPIC, workflows.runs.active().length) ||
      workflows.nextDueMs <= workflows.runs.nowMs()
    )
  }

  get isServingWorkers(): boolean {
    return this.#queues.some(({ isBusy }) => isBusy) || this.#broker.workflows.calls.isReporting
  }

  /** The number of queue partitions and workflows that a worker is waiting for. */
  get polledCount(): number {
    return this.#queues.filter(({ workerCallCount }) => workerCallCount > 0).length + this.#broker.workflows.runs.waiters.keyCount
  }

  get isDeadLettering(): boolean {
    return this.#states.some(({ state }) => state.counts.dead > 0)
  }

  /** One id for each attempt of a job, step or webhook delivery that is in progress, and for each job that a run awaits. */
  leases(): string[] {
    const jobs = this.#states.flatMap(({ state }) => {
      const leased = state.counts.leased === 0 ? [] : jobsOf(state).filter(([, job]) => job.state === 'leased')
      return leased.map(([offset, { attempts }]) => JSON.stringify([state.queueId, offset, attempts]))
    })
    const runs = this.#broker.workflows.runs.active().flatMap(({ busy }) => [...busy].filter(({ lease }) => lease !== undefined))
    // A run learns of the end of its job some milliseconds later, so its wait counts as new whenever the leased jobs change.
    const calls = this.#broker.workflows.calls.awaitedJobs.map((id) => `${id} ${jobs.length}`)
    return [...jobs, ...calls, ...runs.map(({ key, length }) => `${key} ${length}`)]
  }

  /** The time until the next delayed record or schedule is due. Infinity if there is none. */
  untilDueMs(): number {
    return minimum(this.#shards.map((shard) => shard.nextDueMs - shard.nowMs()))
  }

  /** The time until the next backoff, wait of a run or wait for a rate limit ends, or a job expires. Infinity if there is none. */
  untilRetryMs(): number {
    const { runtime, time, webhooks, workflows } = this.#broker
    return minimum([
      workflows.nextDueMs - workflows.runs.nowMs(),
      ...this.#states.flatMap(({ state, nowMs }) => backoffsOf(state).map(([, job]) => job.timeMs - nowMs)),
      ...this.#states.flatMap(({ state, nowMs }) => jobsOf(state).map(([, job]) => expiryOf(job) - nowMs)),
      ...this.#states.map(({ state, nowMs }) => (state.options.keyHolds.nextEndMs ?? Number.POSITIVE_INFINITY) - nowMs),
      ...this.#queues.flatMap(({ nextStartMs }) => (nextStartMs === undefined ? [] : nextStartMs - runtime.clock.monotonic())),
      ...webhooks.progress.flatMap(({ progress: { heldUntilMs } }) => (heldUntilMs === 0 ? [] : heldUntilMs - time.now())),
    ])
  }

  /** Stores the runs of all schedules in the next `ms` as delayed records. */
  async runSchedulesAhead(ms: number): Promise<void> {
    await Promise.all(this.#shards.map((shard) => shard.recurring.runAhead(shard.nowMs() + ms)))
  }

  /** Shortens the backoffs, expiries and holds by `ms`, and starts the work that is due. */
  async skip(ms: number): Promise<void> {
    const { view, webhooks } = this.#broker
    const changes = this.#states.map(async ({ state: { queueId } }) => {
      const topic = view.image.topicNamesById.get(queueId.topicId)
      if (topic === undefined) return
      await this.#broker.queues.coordinator.change(topic, queueId, (state, nowMs) => ({
        records: shortened(state, ms, nowMs),
        respond() {},
      }))
      await this.#broker.queues.coordinator.change(topic, queueId, (state, nowMs) => ({ records: overdue(state, nowMs), respond() {} }))
    })
    await Promise.all(changes)
    for (const shard of this.#shards) shard.clockAdvanced()
    for (const queue of this.#queues) queue.skip(ms)
    webhooks.skip(ms)
    this.#broker.workflows.wakeDue()
  }

  get #shards() {
    return this.#broker.schedules.shards()
  }

  get #queues() {
    return this.#broker.queues.active()
  }

  get #states() {
    return this.#broker.queues.coordinator.states()
  }
}

function shortened(state: QueueState, ms: number, nowMs: number): readonly QueueRecord[] {
  const { progress, queueId } = state
  if (progress?.shared !== undefined) {
    const { nextStartMs, pause } = progress.shared
    if (Math.max(nextStartMs, pause?.untilMs ?? 0) <= nowMs) return []
    const earlier = (timeMs: number): number => Math.max(nowMs, timeMs - ms)
    const shared = {
      ...progress.shared,
      nextStartMs: earlier(nextStartMs),
      pause: pause && { ...pause, untilMs: Math.floor(earlier(pause.untilMs)) },
    }
    return [{ kind: 'progress', ...queueId, value: { ...progress, shared } }]
  }
  if (progress === undefined) return []
  const draft = new Draft(state)
  for (const [offset, job] of backoffsOf(state)) draft.set(offset, { ...job, timeMs: job.timeMs - ms > nowMs ? job.timeMs - ms : 0 })
  for (const [offset, job] of draft.jobs())
    if (job.options?.expiresMs && ms > 0)
      draft.set(offset, { ...job, options: { ...job.options, expiresMs: Math.max(1, job.options.expiresMs - ms) } })
  for (const [key, hold] of state.options.keyHolds.all) draft.setHold(key, earlierHold(hold, ms))
  return draft.records()
}

function overdue(state: QueueState, nowMs: number): readonly QueueRecord[] {
  if (state.progress === undefined || state.progress.shared !== undefined) return []
  const draft = new Draft(state)
  finishOverdue(state, draft, nowMs)
  return draft.records()
}

function backoffsOf(state: QueueState): (readonly [number, Job])[] {
  return state.counts.delayed === 0 ? [] : jobsOf(state).filter(([, job]) => job.state === 'ready' && job.timeMs > 0)
}

function jobsOf(state: QueueState): (readonly [number, Job])[] {
  return [...new Draft(state).jobs()]
}

function minimum(values: readonly number[]): number {
  return values.reduce((least, value) => Math.min(least, value), Number.POSITIVE_INFINITY)
}
