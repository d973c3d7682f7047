/** Administration of cron schedules. */
import { type Schedule, ScheduleAction } from '../../protocol/gen/tidemark/v1/schedules.ts'
import { toRecordMessage } from '../../protocol/records/record-message.ts'
import type { AdminCall } from './admin-call.ts'
import { change } from './changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { encodeRecord } from '../producer/record-encoding.ts'
import { refOf, type WrittenTopic } from '../topic.ts'
import type { OutgoingRecord } from '../types.ts'
import { checkRecords } from '../producer/record-checks.ts'
import { argumentError, checkNames } from '../arguments.ts'
import { checkCall, checkKnown } from '../known-options.ts'

/** The options of `ScheduleAdmin.create`: the record to write, and when to write it. */
export interface ScheduleOptions<K, V> extends Pick<OutgoingRecord<K, V>, 'key' | 'value' | 'headers' | 'partition'>, AdminCall {
  /**
   * A cron expression: minute, hour, day of month, month and day of week, optionally preceded by seconds. `0 3 * * *` is 03:00 every day.
   * `@hourly`, `@daily`, `@weekly`, `@monthly` and `@yearly` are also accepted.
   */
  readonly cron: string
  /** An IANA time zone such as `Europe/Berlin`. Ambiguous abbreviations such as `BST` are rejected. Default: UTC. */
  readonly zone?: string
  /** The topic to write to. */
  readonly to: WrittenTopic<K, V>
}

/** A schedule. Times are milliseconds since 1970. */
export interface ScheduleDescription {
  readonly name: string
  readonly topic: string
  readonly cron: string
  readonly zone: string
  readonly paused: boolean
  /** The time of the next run. Undefined if the schedule is paused or has no future runs. */
  readonly next: number | undefined
  /** The scheduled time of the last run. Undefined if the schedule has not run yet. */
  readonly last: number | undefined
  /**
   * The principal, such as `User:billing`, whose permissions authorize the schedule's writes. Undefined if the schedule was created before
   * all nodes supported owners. Such a schedule writes without a permission check until `adopt` gives it an owner.
   */
  readonly owner: string | undefined
  /**
   * The reason why the schedule cannot run, which happens when the owner's permission or credential was revoked, or the topic
   * does not exist. Undefined if the schedule is not blocked.
   */
  readonly blocked: string | undefined
  /** True if the caller lacks permission to read the topic. `rawKey` and `raw` are then null. */
  readonly recordHidden: boolean
  /** The encoded key of the record. `raw` is its encoded value. */
  readonly rawKey: Buffer | null
  readonly raw: Buffer | null
}

/** Administration of schedules: `tidemark.admin.schedules`. */
export class ScheduleAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /**
   * Creates a schedule, and resolves when it is durable. Succeeds if an identical schedule exists, so an application can call this at every
   * startup. The caller becomes the owner, unless the schedule belongs to another user.
   *
   * Throws `INVALID_SCHEDULE` if the cron expression is ambiguous or never matches, and `SCHEDULE_ALREADY_EXISTS` if a different schedule
   * has this name.
   */
  async create<K, V>(
    name: string,
    options: ScheduleOptions<NoInfer<K>, NoInfer<V>> & { readonly to: WrittenTopic<K, V> },
  ): Promise<ScheduleDescription> {
    checkNames({ name })
    checkKnown(
      options,
      { cron: true, zone: true, to: true, key: true, value: true, headers: true, partition: true, signal: true },
      'schedules.create',
    )
    if (typeof options?.cron !== 'string') throw argumentError(`\`cron\` of schedule ${name}`, options?.cron, 'a cron expression')
    const { to, cron, zone = '', signal, ...record } = options
    const topic = refOf(to)
    checkRecords(topic, { value: record.value, headers: record.headers })
    const { key, value, headers, partition } = await encodeRecord(this.#client, topic, record, this.#client.runtime.clock.now())
    const stored = toRecordMessage({ timestampMs: 0, key, value, headers })
    const schedule = {
      name,
      topic: topic.name,
      partition,
      record: stored,
      cron,
      zone,
      paused: false,
      owner: '',
      blocked: '',
      recordHidden: false,
    }
    return descriptionOf((await change(this.#client, 'createSchedule', { schedule, replace: false }, { signal })).schedule as Schedule)
  }

  /** Lists the schedules, sorted by name. */
  async list(options: AdminCall = {}): Promise<ScheduleDescription[]> {
    checkCall(options, 'schedules.list')
    return (await this.#client.call('listSchedules', {}, options)).schedules.map(descriptionOf)
  }

  /** Pauses a schedule: it writes no records until it is resumed. */
  async pause(name: string, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'schedules.pause', { name })
    await this.#change(name, ScheduleAction.PAUSE, options)
  }

  /** Resumes a schedule at its next run. Runs that were missed while it was paused are skipped. */
  async resume(name: string, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'schedules.resume', { name })
    await this.#change(name, ScheduleAction.RESUME, options)
  }

  /** Deletes a schedule. Like `pause`, `resume`, `runNow` and `adopt`, throws `UNKNOWN_SCHEDULE` if it does not exist. */
  async delete(name: string, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'schedules.delete', { name })
    await this.#change(name, ScheduleAction.DELETE, options)
  }

  /** Writes the schedule's record now, in addition to the scheduled runs. */
  async runNow(name: string, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'schedules.runNow', { name })
    await this.#change(name, ScheduleAction.RUN_NOW, options)
  }

  /**
   * Makes the caller the owner of a schedule. The schedule then writes with the caller's permissions, until the caller's current password
   * or token is revoked.
   */
  async adopt(name: string, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'schedules.adopt', { name })
    await this.#change(name, ScheduleAction.ADOPT, options)
  }

  async #change(name: string, action: ScheduleAction, { signal }: AdminCall): Promise<void> {
    const changeId = 1 + Math.floor(this.#client.runtime.random.float() * (Number.MAX_SAFE_INTEGER - 1))
    const notFound = action === ScheduleAction.DELETE ? 'UNKNOWN_SCHEDULE' : undefined
    await change(this.#client, 'changeSchedule', { name, action, changeId }, { signal, notFound })
  }
}

function descriptionOf({
  name,
  topic,
  cron,
  zone,
  paused,
  nextMs,
  lastMs,
  record,
  owner,
  blocked,
  recordHidden,
}: Schedule): ScheduleDescription {
  return {
    name,
    topic,
    cron,
    zone,
    paused,
    next: nextMs,
    last: lastMs,
    owner: owner || undefined,
    blocked: blocked || undefined,
    recordHidden,
    rawKey: record?.key ?? null,
    raw: record?.value ?? null,
  }
}
