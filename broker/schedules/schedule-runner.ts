/**
 * The schedules of one partition of `__scheduled`. When the time of one has come, its record is kept as a delayed one that is due, in the same
 * batch as the next time: so no time is lost or comes twice, whatever fails. Times that were missed while nobody led are made up once.
 * A run that the owner is not permitted to write is skipped.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Access } from '../access/access.ts'
import type { Broker } from '../broker.ts'
import type { EncodedRecord } from '../coordinator/shard-log.ts'
import { Alarm } from './alarm.ts'
import { ambiguityOf } from './cron-ambiguity.ts'
import {
  afterChange,
  afterRun,
  afterSkip,
  type NextRun,
  recordOf,
  type Schedule,
  type ScheduleChange,
  type ScheduleDescription,
  type ScheduleStep,
} from './recurring.ts'
import { authorizeChange, authorizeRun, describeSchedule, ownerFor, whyBlocked } from './schedule-access.ts'
import { encodeSchedule, type WaitingRecord } from './schedule-records.ts'

/** In one partition of `__scheduled`. */
const SCHEDULES_MAX = 10_000

/** Before records that could not be kept are tried again. */
const RETRY_MS = 200

export interface RunnerHost {
  readonly isClosed: boolean
  nowMs(): number
  /** Throws while the log is being read, and after the shard is closed. */
  checkActive(): void
  /**
   * Writes a record about a schedule, in one batch with one that is due at `run.dueMs`. Throws, and then writes nothing; resolves when both are
   * committed.
   */
  writeSchedule(state: EncodedRecord, run: (WaitingRecord & { readonly dueMs: number }) | undefined): Promise<void>
}

export class ScheduleRunner {
  readonly #broker: Broker
  readonly #host: RunnerHost
  readonly #alarm: Alarm
  #schedules = new Map<string, Schedule>()
  /** The names of the schedules that were logged as blocked. */
  readonly #blocked = new Set<string>()
  readonly #unsubscribe: () => void
  #isAtWork = false

  constructor(broker: Broker, host: RunnerHost) {
    this.#broker = broker
    this.#host = host
    this.#alarm = new Alarm(
      broker.runtime.timers,
      () => host.nowMs(),
      () => void this.#runDue(),
    )
    this.#unsubscribe = broker.view.subscribe((_, { changedAccess }) => {
      if (changedAccess.length > 0) for (const schedule of this.#schedules.values()) this.#logStatus(schedule)
    })
  }

  /** What the log has. */
  begin(schedules: Map<string, Schedule>): void {
    this.#schedules = schedules
    for (const schedule of schedules.values()) {
      this.#logStatus(schedule)
      const reason = ambiguityOf(schedule)
      if (reason !== undefined) this.#broker.runtime.log.warn('schedule.ambiguous', { schedule: schedule.name, reason })
    }
    const count = [...schedules.values()].filter(({ owner }) => owner === undefined).length
    if (count > 0 && this.#broker.guard !== undefined)
      this.#broker.runtime.log.warn('schedules.without-owner', { count, hint: '`tidemark schedule list`, `tidemark schedule adopt`' })
    this.#lookAhead()
  }

  /** Throws while the log is being read. */
  present(): Iterable<ScheduleDescription> {
    this.#host.checkActive()
    return this.#schedules.values().map((schedule) => describeSchedule(this.#broker, schedule))
  }

  /** Resolves with the schedule as it is when that is committed; undefined: it is deleted. */
  async change(change: ScheduleChange, access: Access): Promise<ScheduleDescription | undefined> {
    const { nextRun } = await loadCron()
    this.#host.checkActive()
    const present = this.#schedules.get(change.name)
    authorizeChange(access, change, present)
    const step = afterChange(present, change, this.#host.nowMs(), nextRun, ownerFor(this.#broker, change, access))
    if (step === undefined) return present && describeSchedule(this.#broker, present)
    if (present === undefined && this.#schedules.size >= SCHEDULES_MAX)
      throw new TidemarkError('LIMIT_EXCEEDED', `there are ${this.#schedules.size} schedules beside this one, no more are kept`, {
        outcome: 'failed',
      })
    if (step.runMs !== undefined && this.#topicIdOf(present) === undefined)
      throw new TidemarkError('UNKNOWN_TOPIC', `topic ${present?.topic} of the schedule does not exist`, { outcome: 'failed' })
    await this.#take(change.name, step)
    return step.schedule && describeSchedule(this.#broker, step.schedule)
  }

  close(): void {
    this.#alarm.cancel()
    this.#unsubscribe()
  }

  /** Never rejects. */
  async #runDue(): Promise<void> {
    if (this.#isAtWork) return
    this.#isAtWork = true
    try {
      const { nextRun } = await loadCron()
      const nowMs = this.#host.nowMs()
      const due = [...this.#schedules.values()].filter(({ nextMs }) => nextMs !== undefined && nextMs <= nowMs)
      await Promise.all(due.map((schedule) => this.#run(schedule, nowMs, nextRun)))
    } catch (error) {
      const { code, message } = TidemarkError.from(error)
      if (!this.#host.isClosed) this.#broker.runtime.log.warn('schedule.held-up', { code, error: message })
    }
    this.#isAtWork = false
    this.#lookAhead(RETRY_MS)
  }

  /** Async, so that one that cannot be written keeps no other from being written. */
  async #run(schedule: Schedule, nowMs: number, nextRun: NextRun): Promise<void> {
    const { name, topic } = schedule
    if (this.#topicIdOf(schedule) === undefined) this.#broker.runtime.log.warn('schedule.no-topic', { schedule: name, topic })
    const after = authorizeRun(this.#broker, schedule) ? afterRun : afterSkip
    await this.#take(name, after(schedule, nowMs, nextRun))
  }

  /** Resolves when the step is committed. */
  async #take(name: string, { schedule, runMs }: ScheduleStep): Promise<void> {
    const topicId = this.#topicIdOf(schedule)
    const run =
      schedule === undefined || runMs === undefined || topicId === undefined
        ? undefined
        : { ...recordOf(schedule, topicId, runMs), dueMs: runMs }
    const committed = this.#host.writeSchedule(encodeSchedule(name, schedule), run)
    if (schedule === undefined) {
      this.#schedules.delete(name)
      this.#blocked.delete(name)
    } else {
      this.#schedules.set(name, schedule)
      this.#logStatus(schedule)
    }
    this.#lookAhead()
    await committed
  }

  /** Logs when a schedule becomes blocked, and when that ends. */
  #logStatus(schedule: Schedule): void {
    const { log } = this.#broker.runtime
    const { name, topic, owner } = schedule
    const reason = whyBlocked(this.#broker, schedule)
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

  /** Waits for the next time of any schedule, and at least for `pauseMs`. */
  #lookAhead(pauseMs = 0): void {
    if (this.#isAtWork || this.#host.isClosed) return
    let nextMs = Number.POSITIVE_INFINITY
    for (const schedule of this.#schedules.values()) nextMs = Math.min(nextMs, schedule.nextMs ?? nextMs)
    if (nextMs < Number.POSITIVE_INFINITY) this.#alarm.set(Math.max(nextMs, this.#host.nowMs() + pauseMs))
  }
}

function loadCron(): Promise<typeof import('./cron.ts')> {
  return import('./cron.ts')
}
