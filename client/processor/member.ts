/** Runs the tasks of one group member in rounds. A round processes records for a short time, and commits all its tasks in one transaction. */
import { TidemarkError } from '../../protocol/errors.ts'
import { backoffMs, sleep, untilAborted } from '../../protocol/retry.ts'
import type { PartitionFetch } from '../consumer/partition-fetch.ts'
import { OffsetEnlistment } from '../group/offset-enlistment.ts'
import type { GroupSession } from '../group/session.ts'
import { isSchemaMissing } from '../serialization.ts'
import { isWorthRestart } from '../transactions/transient-errors.ts'
import { type Input, PROBE_INTERVAL_MS } from './inputs.ts'
import { checkPartitionCount } from './plan.ts'
import { isDamage } from './state-file.ts'
import { Task, type TaskParts } from './task.ts'
import type { ProcessorPartition } from './types.ts'

/** A round ends when no record is left. With a backlog, it ends after this time, or once its changes use this much memory. */
const ROUND_MS = 500
const ROUND_BYTES = 16 * 1024 * 1024

/** How long closing waits for a handler and for the last commit. */
const CLOSE_TIMEOUT_MS = 10_000

export class Member {
  readonly #parts: TaskParts
  readonly #session: GroupSession<unknown, unknown>
  readonly #stopping: AbortSignal
  readonly #tasks = new Map<number, Task>()
  /** The inputs of the tasks that are ready. */
  readonly #inputs = new Map<PartitionFetch | undefined, { readonly task: Task; readonly input: Input }>()
  /** By partition. See `Task.barrier`. */
  readonly #barriers = new Map<number, string>()
  /** Aborts when closing has taken too long. */
  readonly #overdue = new AbortController()
  #stoppingMs = 0
  /** The handler that has not returned. */
  #waiting: { readonly task: Task; readonly reject: (error: unknown) => void; waitedMs: number } | undefined
  #roundEndMs: number | undefined
  #failureCount = 0
  #isWoken = true

  constructor(parts: Omit<TaskParts, 'wake'>, stopping: AbortSignal) {
    this.#parts = { ...parts, wake: () => this.wake() }
    this.#session = parts.session
    this.#stopping = stopping
  }

  readonly wake = (): void => {
    this.#isWoken = true
    this.#session.reader.wake()
  }

  get partitions(): ProcessorPartition[] {
    return Array.from(this.#tasks.values(), ({ view }) => view).sort((a, b) => a.partition - b.partition)
  }

  async run(): Promise<void> {
    const ticker = this.#parts.plan.client.runtime.timers.every(PROBE_INTERVAL_MS, () => this.#tick())
    this.#stopping.addEventListener('abort', this.wake)
    try {
      while (!this.#stopping.aborted && (await this.#turn()));
      await this.#commit()
    } catch (error) {
      // The other tasks have whole records only.
      await this.#commit().catch(() => {})
      throw error
    } finally {
      ticker.cancel()
      for (const task of this.#tasks.values()) this.#close(task)
    }
  }

  /** Processes one batch, or whatever else is due. Returns false once the session has closed. */
  async #turn(): Promise<boolean> {
    const { reader } = this.#session
    if (this.#isWoken) {
      this.#isWoken = false
      if (this.#tasks.values().some(({ isAssigned }) => !isAssigned)) await this.#commit()
      this.#followAssignment()
      for (const task of [...this.#tasks.values()]) await this.#process(task)
    }
    const canAccept = (fetch: PartitionFetch): boolean => this.#inputs.has(fetch) && this.#inputs.get(fetch)?.input.batch === undefined
    const taken = await reader.next(() => this.#isWoken || this.#roundEndMs !== undefined, { canAccept, joins: true })
    const { task, input } = this.#inputs.get(taken?.partition) ?? {}
    if (taken === undefined) await this.#commit()
    else if (task !== undefined && input !== undefined && this.#session.isCurrent(taken)) {
      task.inputs.add(input, taken)
      await this.#process(task)
    }
    return !reader.isClosed
  }

  #followAssignment(): void {
    const { inputs, changelog } = this.#parts.plan
    for (const task of this.#tasks.values()) if (!task.isAssigned) this.#close(task)
    const reading = [...this.#session.assigned].filter(({ state }) => state === 'reading')
    for (const [partition, assigned] of Map.groupBy(reading, (one) => one.partition)) {
      if (assigned.length < inputs.length || this.#tasks.has(partition)) continue
      if (partition >= changelog.partitions.length) return void this.#checkInputs().catch((error: unknown) => this.#session.fail(error))
      const task = new Task(
        this.#parts,
        assigned.sort((a, b) => inputs.indexOf(a.topic) - inputs.indexOf(b.topic)),
        this.#barriers.get(partition),
      )
      this.#tasks.set(partition, task)
      this.#barriers.delete(partition)
      void this.#load(task)
    }
  }

  async #load(task: Task): Promise<void> {
    try {
      await task.load()
      for (const input of task.inputs.all) this.#inputs.set(input.assigned.fetch, { task, input })
      this.wake()
    } catch (error) {
      if (task.isClosed || !task.isAssigned) return this.#close(task)
      this.#close(task, error)
      if (!isDamage(error) && !isPassing(error)) this.#session.fail(error)
      else this.#warn(`cannot restore partition ${task.partition} yet`, error)
    }
  }

  /** Takes the steps that a task can take now, and commits whenever the round is over. */
  async #process(task: Task): Promise<void> {
    const { slice, runtime } = this.#parts.plan.client
    const isSpent = slice.sampler()
    for (let hasMore = true; hasMore && task.isReady && task.isAssigned && !this.#session.reader.isHeld && !this.#stopping.aborted;) {
      try {
        task.readClocks()
        do {
          const stepped = task.step()
          hasMore = typeof stepped === 'boolean' ? stepped : await this.#watched(task, stepped)
        } while (hasMore && !isSpent() && task.memoryBytes < ROUND_BYTES)
      } catch (error) {
        return this.#onFailure(task, error)
      }
      const nowMs = runtime.clock.monotonic()
      const { hasChanges, isAtBarrier } = task
      task.hold(hasChanges)
      if (hasChanges) this.#roundEndMs ??= nowMs + ROUND_MS
      if (isAtBarrier || nowMs >= (this.#roundEndMs ?? Number.POSITIVE_INFINITY) || this.#memoryBytes() >= ROUND_BYTES) await this.#commit()
      else if (hasMore) await slice.next()
      hasMore ||= isAtBarrier
    }
  }

  /** Lets `#tick` end the wait for a handler. */
  #watched(task: Task, stepped: Promise<boolean>): Promise<boolean> {
    return new Promise<boolean>((resolve, reject) => {
      this.#waiting = { task, reject, waitedMs: 0 }
      stepped.then(resolve, reject)
    }).finally(() => (this.#waiting = undefined))
  }

  #tick(): void {
    const waiting = this.#waiting
    if (this.#stopping.aborted && (this.#stoppingMs += PROBE_INTERVAL_MS) >= CLOSE_TIMEOUT_MS) {
      this.#overdue.abort()
      waiting?.reject(new TidemarkError('CANCELLED'))
    } else if (waiting !== undefined && (waiting.waitedMs += PROBE_INTERVAL_MS) > this.#parts.stallTimeoutMs)
      waiting.reject(new TidemarkError('STALLED', `the handler of ${waiting.task.current} has not returned within stallTimeout`))
    this.wake()
  }

  #onFailure(task: Task, error: unknown): void {
    const { current, partition, barrier } = task
    const code = TidemarkError.is(error) ? error.code : undefined
    // A record without a valid time, or in the wrong partition, has changed nothing.
    if (current === undefined && (code === 'INVALID_TIMESTAMP' || code === 'INVALID_RECORD')) throw error
    this.#close(task, error)
    if (isDamage(error) || isSchemaMissing(error)) return this.#warn(`restarts partition ${partition}`, error)
    // The error is the application's own, so it cannot name the record.
    if (task.isAtRecord && current === barrier)
      this.#parts.plan.client.warnings.warn('TIDEMARK_HANDLER_FAILED', `processor ${this.#session.calls.group}`, `it stops at ${current}`)
    if (current === undefined || current === barrier || code === 'STALLED' || this.#stopping.aborted) throw error
    this.#barriers.set(partition, current)
    this.#isWoken = true
  }

  async #commit(): Promise<void> {
    const { plan, runner } = this.#parts
    const { random, timers } = plan.client.runtime
    const tasks = [...this.#tasks.values()].filter((task) => task.hasChanges && task.mayCommit)
    this.#roundEndMs = undefined
    if (tasks.length === 0) return
    try {
      const buffers = await Promise.all(tasks.map((task) => task.prepare()))
      const offsets = Object.assign(new OffsetEnlistment(this.#session.calls.group, this.#session.commits), {
        admit: () => this.#checkInputs(),
      })
      for (const task of tasks) task.enlist(offsets)
      await untilAborted(runner.commit(buffers, [offsets], { signal: this.#overdue.signal }), this.#overdue.signal)
      for (const task of tasks) task.onCommitted()
      this.#failureCount = 0
    } catch (error) {
      for (const task of tasks) this.#close(task, error)
      if (!isDamage(error) && !isPassing(error)) throw error
      this.#warn('repeats its uncommitted work', error)
      await sleep(backoffMs(++this.#failureCount, random), timers, this.#stopping).catch(() => {})
      this.#isWoken = true
    }
  }

  async #checkInputs(): Promise<void> {
    const { client, inputs, changelog } = this.#parts.plan
    const [current, ...infos] = await Promise.all([changelog.name, ...inputs].map((name) => client.refresh(name)))
    if (!current?.topicId.equals(changelog.topicId))
      throw new TidemarkError('USAGE', `topic ${changelog.name} was replaced while it was in use`)
    for (const info of infos) checkPartitionCount(info, changelog)
  }

  #memoryBytes(): number {
    return this.#tasks.values().reduce((sum, task) => sum + (task.isReady ? task.memoryBytes : 0), 0)
  }

  #close(task: Task, error?: unknown): void {
    task.close(error)
    if (this.#tasks.get(task.partition) !== task) return
    this.#tasks.delete(task.partition)
    for (const { assigned } of task.inputs.all) this.#inputs.delete(assigned.fetch)
  }

  #warn(what: string, error: unknown): void {
    const { warnings } = this.#parts.plan.client
    warnings.warn('TIDEMARK_RETRYING', `processor ${this.#session.calls.group}`, `${what}: ${TidemarkError.from(error).message}`)
  }
}

function isPassing(error: unknown): boolean {
  return TidemarkError.is(error) && error.code !== 'UNKNOWN_TOPIC' && error.code !== 'UNKNOWN_TOPIC_ID' && isWorthRestart(error)
}
