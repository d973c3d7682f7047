/**
 * Runs the schedules of one partition of `__scheduled`. Each run is stored as a delayed record that is already due. That record is written
 * in the same batch as the schedule's next run time, so a failure can neither lose nor duplicate the run.
 *
 * A run stays due while the partition has no leader, the topic is missing or the owner is not authorized. It then replaces all the runs
 * that were missed.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Schedule as ScheduleMessage } from '../../protocol/gen/tidemark/v1/schedules.ts'
import { nextTurn } from '../../runtime/turns.ts'
import type { Access } from '../access/access.ts'
import type { AccessServices } from '../access/services.ts'
import type { EncodedRecord } from '../coordinator/shard-log.ts'
import { LastingError } from '../limits/lasting-error.ts'
import { Alarm } from './alarm.ts'
import { ambiguityOf } from './cron-ambiguity.ts'
import { nextRun } from './cron.ts'
import { afterChange, afterRun, recordOf, type Schedule, type ScheduleChange, type ScheduleStep } from './recurring.ts'
import { authorizeChange, authorizeRun, blockedReason, checkTakeover, describeSchedule, ownerFor } from './schedule-access.ts'
import { encodeSchedule } from './schedule-records.ts'
import type { WaitingRecord } from './waiting-record.ts'
import { SCHEDULES_MAX } from './shard-limits.ts'

export type ScheduleRunnerDeps = Pick<AccessServices, 'guard' | 'runtime' | 'stateMemory' | 'time' | 'view'> & {
  readonly router: { readonly failoverMs: number }
}

export interface ScheduleStatus extends Pick<Schedule, 'name' | 'topic'> {
  /** The error that blocks the schedule's runs. Undefined while it is paused or has no future runs. */
  readonly error: string | undefined
}

/** Backoff before runs that could not be stored are retried. */
const RETRY_MS = 200

/** The number of runs after which `runAhead` yields to the event loop. */
const RUNS_AHEAD_MAX = 100

/** The memory of a schedule without its key, value and headers, and of a header without its name and value. */
const SCHEDULE_BYTES = 1024
const HEADER_BYTES = 256

export interface RunnerHost {
  readonly isClosed: boolean
  nowMs(): number
  /** Throws while the log is being read, and after the shard is closed. */
  checkActive(): void
  /**
   * Appends the schedule's new state and, if there is a `run`, its delayed record in the same batch. If it throws synchronously, nothing
   * was appended. Resolves when the batch is committed.
   */
  writeSchedule(state: EncodedRecord, run: (WaitingRecord & { readonly dueMs: number }) | undefined): Promise<void>
}

export class ScheduleRunner {
  readonly #broker: ScheduleRunnerDeps
  readonly #host: RunnerHost
  readonly #alarm: Alarm
  /** The error that keeps due runs from being stored. */
  readonly #runError: LastingError
  #schedules = new Map<string, Schedule>()
  #memoryBytes = 0
  /** The names of the schedules for which `schedule.blocked` has been logged. */
  readonly #blocked = new Set<string>()
  /** The names of the blocked schedules with a due run. Only a change of the schedule or of the metadata can unblock one. */
  readonly #held = new Set<string>()
  readonly #unsubscribe: () => void
  #isRunning = false

  constructor(broker: ScheduleRunnerDeps, host: RunnerHost) {
    this.#broker = broker
    this.#host = host
    this.#runError = new LastingError(broker.runtime.clock, broker.router.failoverMs)
    this.#alarm = new Alarm(
      broker.runtime.timers,
      () => host.nowMs(),
      () => void this.#runDue(),
    )
    this.#unsubscribe = broker.view.subscribe((_, { changedAccess }) => {
      if (changedAccess.length > 0) for (const schedule of this.#schedules.values()) this.#logStatus(schedule)
      if (this.#held.size === 0) return
      this.#held.clear()
      this.#setAlarm(RETRY_MS)
    })
  }

  /** Starts with the schedules that were replayed from the log. */
  start(schedules: Map<string, Schedule>): void {
    this.#schedules = schedules
    for (const schedule of schedules.values()) {
      this.#memoryBytes += memoryOf(schedule)
      this.#logStatus(schedule)
      const reason = ambiguityOf(schedule)
      if (reason !== undefined) this.#broker.runtime.log.warn('schedule.ambiguous', { schedule: schedule.name, reason })
    }
    const count = [...schedules.values()].filter(({ owner }) => owner === undefined).length
    if (count > 0 && this.#broker.guard !== undefined)
      this.#broker.runtime.log.warn('schedules.without-owner', { count, hint: '`tidemark schedule list`, `tidemark schedule adopt`' })
    this.#setAlarm()
  }

  /** Describes the schedules of this partition. Throws while the log is being replayed, and after the shard is closed. */
  list(): Iterable<ScheduleMessage> {
    this.#host.checkActive()
    return this.#schedules.values().map((schedule) => describeSchedule(this.#broker, schedule))
  }

  get statuses(): ScheduleStatus[] {
    const nowMs = this.#host.nowMs()
    const runError = this.#runError.blocking && `its run cannot be stored: ${this.#runError.blocking.message}`
    return Array.from(this.#schedules.values(), (schedule) => {
      const { name, topic, nextMs } = schedule
      if (nextMs === undefined) return { name, topic, error: undefined }
      return { name, topic, error: blockedReason(this.#broker, schedule) ?? (nextMs <= nowMs ? runError : undefined) }
    })
  }

  /** Authorizes and applies a change. Resolves once it is committed, with the updated schedule, or with undefined if it was deleted. */
  async change(change: ScheduleChange, access: Access): Promise<ScheduleMessage | undefined> {
    this.#host.checkActive()
    const current = this.#schedules.get(change.name)
    authorizeChange(access, change, current)
    checkTakeover(this.#broker, access, change, current)
    if (change.kind !== 'pause' && change.kind !== 'delete') this.#broker.time.checkDecided()
    const step = afterChange(current, change, this.#host.nowMs(), nextRun, ownerFor(access))
    if (step === undefined) return current && describeSchedule(this.#broker, current)
    if (current === undefined && this.#schedules.size >= SCHEDULES_MAX)
      throw new TidemarkError(
        'LIMIT_EXCEEDED',
        `cannot create the schedule: its partition of __scheduled has reached the limit of ${this.#schedules.size} schedules`,
        {
          outcome: 'failed',
        },
      )
    const growthBytes = memoryOf(step.schedule) - memoryOf(current)
    if (growthBytes > 0) this.#broker.stateMemory.checkNew('store the schedule', growthBytes)
    if (step.runMs !== undefined && this.#topicIdOf(current) === undefined)
      throw new TidemarkError('UNKNOWN_TOPIC', `the schedule's topic ${current?.topic} does not exist`, { outcome: 'failed' })
    await this.#applyStep(change.name, step)
    return step.schedule && describeSchedule(this.#broker, step.schedule)
  }

  get count(): number {
    return this.#schedules.size
  }

  get memoryBytes(): number {
    return this.#memoryBytes
  }

  /** The earliest next run that is not held. Infinity if there is none. */
  get nextRunMs(): number {
    let nextMs = Number.POSITIVE_INFINITY
    for (const schedule of this.#unheld()) nextMs = Math.min(nextMs, schedule.nextMs ?? nextMs)
    return nextMs
  }

  /** Stores every run up to `untilMs` as a delayed record. The test clock calls this before it advances, so that no run counts as missed. */
  async runAhead(untilMs: number): Promise<void> {
    while (this.nextRunMs <= untilMs) {
      const runs: Promise<void>[] = []
      for (let runMs = this.nextRunMs; runMs <= untilMs && runs.length < RUNS_AHEAD_MAX; runMs = this.nextRunMs)
        for (const schedule of this.#unheld()) if (schedule.nextMs === runMs) runs.push(this.#run(schedule, runMs))
      await Promise.all(runs)
      await nextTurn(this.#broker.runtime.timers)
    }
  }

  clockAdvanced(): void {
    this.#alarm.cancel()
    this.#setAlarm()
  }

  close(): void {
    this.#alarm.cancel()
    this.#unsubscribe()
  }

  #unheld(): Iterable<Schedule> {
    return this.#held.size === 0 ? this.#schedules.values() : this.#schedules.values().filter(({ name }) => !this.#held.has(name))
  }

  /** Runs all schedules that are due, and sets the alarm for the next run. Never rejects. */
  async #runDue(): Promise<void> {
    if (this.#isRunning) return
    this.#isRunning = true
    try {
      const nowMs = this.#host.nowMs()
      const due = [...this.#unheld()].filter(({ nextMs }) => nextMs !== undefined && nextMs <= nowMs)
      await Promise.all(due.map((schedule) => this.#run(schedule, nowMs)))
      this.#runError.clear()
    } catch (caught) {
      const error = TidemarkError.from(caught)
      const { code, message } = error
      this.#runError.failed(error)
      if (!this.#host.isClosed) this.#broker.runtime.log.warn('schedule.held-up', { code, error: message })
    }
    this.#isRunning = false
    this.#setAlarm(RETRY_MS)
  }

  /**
   * Runs one due schedule, or holds its run if it is blocked. The method is async so that a synchronous error becomes a
   * rejection, and does not prevent other schedules from running.
   */
  async #run(schedule: Schedule, nowMs: number): Promise<void> {
    if (authorizeRun(this.#broker, schedule) && this.#topicIdOf(schedule) !== undefined)
      return this.#applyStep(schedule.name, afterRun(schedule, nowMs, nextRun))
    this.#held.add(schedule.name)
    this.#logStatus(schedule)
  }

  /** Stores a schedule's new state together with its run, if any. Resolves when the write is committed. */
  async #applyStep(name: string, { schedule, runMs }: ScheduleStep): Promise<void> {
    const topicId = this.#topicIdOf(schedule)
    const run =
      schedule === undefined || runMs === undefined || topicId === undefined
        ? undefined
        : { ...recordOf(schedule, topicId, runMs), dueMs: runMs }
    const committed = this.#host.writeSchedule(encodeSchedule(name, schedule), run)
    this.#memoryBytes += memoryOf(schedule) - memoryOf(this.#schedules.get(name))
    this.#held.delete(name)
    if (schedule === undefined) {
      this.#schedules.delete(name)
      this.#blocked.delete(name)
    } else {
      this.#schedules.set(name, schedule)
      this.#logStatus(schedule)
    }
    this.#setAlarm()
    await committed
  }

  /** Logs when a schedule becomes blocked or unblocked. */
  #logStatus(schedule: Schedule): void {
    const { log } = this.#broker.runtime
    const { name, topic, owner } = schedule
    const reason = blockedReason(this.#broker, schedule)
    if (reason === undefined) {
      if (this.#blocked.delete(name)) log.info('schedule.unblocked', { schedule: name, topic, owner: owner?.principal })
    } else if (!this.#blocked.has(name)) {
      this.#blocked.add(name)
      log.warn('schedule.blocked', { schedule: name, topic, owner: owner?.principal, reason })
    }
  }

  #topicIdOf(schedule: Schedule | undefined): string | undefined {
    return schedule && this.#broker.view.image.topics.get(schedule.topic)?.topicId
  }

  /** Sets the alarm for the earliest next run, but at least `minDelayMs` from now. */
  #setAlarm(minDelayMs = 0): void {
    if (this.#isRunning || this.#host.isClosed) return
    const nextMs = this.nextRunMs
    if (nextMs < Number.POSITIVE_INFINITY) this.#alarm.set(Math.max(nextMs, this.#host.nowMs() + minDelayMs))
  }
}

function memoryOf(schedule: Schedule | undefined): number {
  if (schedule === undefined) return 0
  const headerBytes = schedule.headers.reduce((sum, [name, value]) => sum + HEADER_BYTES + name.length + (value?.length ?? 0), 0)
  return SCHEDULE_BYTES + (schedule.key?.length ?? 0) + (schedule.value?.length ?? 0) + headerBytes
}
