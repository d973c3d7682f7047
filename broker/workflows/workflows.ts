/** The coordinator of workflow runs, which are stored in `__runs`. It keeps the indexes of its shards, and does their timed work. */
import type { TidemarkError } from '../../protocol/errors.ts'
import { RUNS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { type CoordinatorLease, DELETIONS_PER_TICK, type JournalShard, JournalStore } from '../journals/journal-store.ts'
import type { StoredRecord } from '../journals/journal.ts'
import { Alarm } from '../schedules/alarm.ts'
import { Calls, type CallsDeps } from './calls.ts'
import { endDueWaits, expireLease } from './decisions.ts'
import { RunIndex, type WorkflowRuns } from './run-index.ts'
import { type Lease, Run } from './run.ts'
import { hasStagedStep, Staging } from './staging.ts'
import { Workers } from './workers.ts'

export type RunShard = JournalShard<Run>

/** The maximum number of runs that a shard wakes in one turn of the event loop. */
const WAKES_PER_TURN = 100

export class Workflows {
  readonly runs: JournalStore<Run>
  readonly staging: Staging
  readonly calls: Calls
  readonly workers: Workers
  readonly #broker: CallsDeps
  readonly #graceMs: () => number
  readonly #indexes = new WeakMap<RunShard, RunIndex>()
  /** The leases that a failover has restarted, until their workers call. Their expiry does not make a run a suspect. */
  readonly #inherited = new WeakSet<Lease>()
  readonly #alarm: Alarm
  readonly #unsubscribe: () => void

  constructor(broker: CallsDeps, lease: CoordinatorLease) {
    this.#broker = broker
    this.#graceMs = lease.graceMs
    this.runs = new JournalStore(broker, lease, {
      ...{ topic: RUNS_TOPIC, noun: 'run', plural: 'runs', task: 'workflow-runs' },
      create: (key) => new Run(key),
      isBusy: (run) => run.lease !== undefined || run.staged !== undefined || run.isUnreported,
      activated: (shard) => this.#activate(shard),
      tick: (shard) => this.#tick(shard),
      written: (shard, run, records) => this.#written(shard, run, records),
    })
    this.staging = new Staging(broker, this.runs)
    this.calls = new Calls(broker, this.runs, this.staging)
    this.workers = new Workers(broker.runtime.clock)
    this.#alarm = new Alarm(
      broker.runtime.timers,
      () => this.runs.nowMs(),
      () => this.wakeDue(),
    )
    this.#unsubscribe = broker.view.subscribe((_image, { removedTopics }) => {
      for (const { topicId } of removedTopics) this.workers.forget(topicId)
    })
  }

  /** When the next wait on this node ends. */
  get nextDueMs(): number {
    return Math.min(...this.runs.active().map((shard) => this.#indexOf(shard).nextDueMs))
  }

  /** The shards of this node that have runs of a workflow. */
  shardsOf(topicId: string): { readonly shard: RunShard; readonly runs: WorkflowRuns }[] {
    return this.runs.active().flatMap((shard) => {
      const runs = this.#indexOf(shard).workflows.get(topicId)
      return runs === undefined ? [] : [{ shard, runs }]
    })
  }

  /** The topic ids of the workflows that have runs on this node. */
  topicIds(): Set<string> {
    return new Set(this.runs.active().flatMap((shard) => [...this.#indexOf(shard).workflows.keys()]))
  }

  extend(lease: Lease): void {
    lease.untilMs = this.#broker.runtime.clock.monotonic() + lease.leaseMs
    this.#inherited.delete(lease)
  }

  /** Ends the waits of a run that are due. */
  endDueWaits(shard: RunShard, key: string): void {
    const filed = shard.entities.get(key)?.filed
    if (filed !== undefined && filed.timerId > 0 && filed.dueMs <= this.runs.nowMs()) this.runs.maintain(shard, key, endDueWaits)
  }

  /** Wakes the runs that are due. A failed write is repeated by the next tick. */
  wakeDue(): void {
    const nowMs = this.runs.nowMs()
    for (const shard of this.runs.active()) this.#wakeDueIn(shard, nowMs)
  }

  close(reason: TidemarkError): void {
    this.#unsubscribe()
    this.runs.close(reason)
    this.calls.close()
    this.#alarm.cancel()
  }

  #indexOf(shard: RunShard): RunIndex {
    return this.#indexes.getOrInsertComputed(shard, () => new RunIndex(shard.entities.values()))
  }

  #activate(shard: RunShard): void {
    const fromMs = this.#broker.runtime.clock.monotonic() + this.#graceMs()
    this.#setAlarm(shard)
    for (const run of shard.entities.values()) {
      if (!run.exists) continue
      for (const wait of run.waits) this.calls.watch(shard, run, wait)
      if (run.lease === undefined) continue
      run.lease.untilMs = fromMs + run.lease.leaseMs
      this.#inherited.add(run.lease)
    }
  }

  #written(shard: RunShard, run: Run, records: readonly StoredRecord[]): void {
    this.#indexOf(shard).update(run)
    this.#setAlarm(shard)
    if (!run.exists) return
    if (run.lease?.untilMs === 0) this.extend(run.lease)
    if (run.state === 'waiting') this.runs.waiters.wake(run.topicId)
    for (const { kind, value } of records)
      if (kind === 'record')
        for (const { entry } of value?.entries ?? []) if (entry?.$case === 'wait') this.calls.watch(shard, run, entry.value)
    this.calls.report(shard, run)
  }

  #setAlarm(shard: RunShard): void {
    const { nextDueMs } = this.#indexOf(shard)
    if (nextDueMs < Number.POSITIVE_INFINITY) this.#alarm.set(nextDueMs)
  }

  #wakeDueIn(shard: RunShard, nowMs: number): void {
    const index = this.#indexOf(shard)
    if (index.nextDueMs > nowMs) return this.#setAlarm(shard)
    for (const { key } of index.due(nowMs, WAKES_PER_TURN)) this.runs.maintain(shard, key, endDueWaits)
  }

  #tick(shard: RunShard): void {
    const monotonicMs = this.#broker.runtime.clock.monotonic()
    const nowMs = this.runs.nowMs()
    for (const run of shard.busy) {
      const { lease } = run
      this.staging.tick(shard, run)
      this.calls.report(shard, run)
      if (run.exists && lease !== undefined && lease.untilMs <= monotonicMs && !hasStagedStep(run))
        this.runs.maintain(shard, run.key, (_, draft) => expireLease(run, draft, this.#inherited.has(lease)))
    }
    this.#wakeDueIn(shard, nowMs)
    for (const [topicId, runs] of this.#indexOf(shard).workflows) this.#deleteExpired(shard, topicId, runs, nowMs)
  }

  #deleteExpired(shard: RunShard, topicId: string, runs: WorkflowRuns, nowMs: number): void {
    const { topics, topicNamesById } = this.#broker.view.image
    const retentionMs = topics.get(topicNamesById.get(topicId) ?? '')?.config.retentionMs ?? Number.POSITIVE_INFINITY
    if (this.runs.isOrphaned(topicId)) return this.#deleteOrphans(shard, runs)
    for (let count = 0; count < DELETIONS_PER_TICK; count++) {
      const run = runs.finished.first()
      if (run === undefined || run.isUnreported || nowMs - run.changedMs < retentionMs) return
      this.runs.delete(shard, run)
      if (run.exists) return
    }
  }

  #deleteOrphans(shard: RunShard, runs: WorkflowRuns): void {
    for (const run of runs.all.newestFrom(Number.POSITIVE_INFINITY).take(DELETIONS_PER_TICK).toArray())
      if (run.parent === undefined) this.runs.delete(shard, run)
      else this.calls.report(shard, run, true)
  }
}
