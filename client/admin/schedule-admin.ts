/** Administration of schedules: records that nodes write again and again, at the times of a cron line. */
import { TidemarkError } from '../../protocol/errors.ts'
import { type Schedule, ScheduleAction } from '../../protocol/gen/tidemark/v1/schedules.ts'
import { toRecordMessage } from '../../protocol/record-message.ts'
import type { AdminCall } from './admin.ts'
import { Attempts } from './changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { encodeRecord } from '../producer/record-encoding.ts'
import { refOf, type WrittenTopic } from '../topic.ts'
import type { OutgoingRecord } from '../types.ts'

/** What is written when. */
export interface ScheduleOptions<K, V> extends Pick<OutgoingRecord<K, V>, 'key' | 'value' | 'headers' | 'partition'>, AdminCall {
  /**
   * Minute, hour, day of the month, month and day of the week: `0 3 * * *` is every day at three. Before them there may be seconds. Also
   * `@hourly`, `@daily`, `@weekly`, `@monthly` and `@yearly`.
   */
  readonly cron: string
  /** An IANA time zone such as `Europe/Berlin`. Ambiguous abbreviations such as `BST` are rejected. Default: UTC. */
  readonly zone?: string
  /** The topic that gets the records. */
  readonly to: WrittenTopic<K, V>
}

/** A schedule. Times are milliseconds since 1970. */
export interface ScheduleDescription {
  readonly name: string
  readonly topic: string
  readonly cron: string
  readonly zone: string
  readonly paused: boolean
  /** When the next record is due. Undefined: it is paused, or no time is left. */
  readonly next: number | undefined
  /** For which time the last record was written. Undefined: none was. */
  readonly last: number | undefined
  /**
   * The principal whose permissions the schedule writes with, such as `User:billing`. Undefined: the schedule was created before all nodes
   * supported owners, and writes without a permission check until it is adopted.
   */
  readonly owner: string | undefined
  /** Why the schedule skips its runs: the owner's permission or credential was revoked. Undefined: it is not blocked. */
  readonly blocked: string | undefined
  /** True if `rawKey` and `raw` are null because the caller may not read the topic. */
  readonly recordHidden: boolean
  /** What is written, as it is stored. */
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
   * Makes a schedule. Resolves when it is durable. It is no error when there is the very same already, so that an application may do this at
   * each start. The caller becomes the owner, unless the schedule belongs to another user.
   * Throws `INVALID_SCHEDULE` for an ambiguous expression or a time that never comes, and `SCHEDULE_ALREADY_EXISTS` for another schedule of that name.
   */
  async create<K, V>(
    name: string,
    options: ScheduleOptions<NoInfer<K>, NoInfer<V>> & { readonly to: WrittenTopic<K, V> },
  ): Promise<ScheduleDescription> {
    const { to, cron, zone = '', signal, ...record } = options
    const topic = refOf(to)
    const { key, value, headers, partition } = await encodeRecord(topic, record, this.#client.runtime.clock.now())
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
    return descriptionOf((await this.#client.call('createSchedule', { schedule }, { signal })).schedule as Schedule)
  }

  /** Lists all schedules by name. */
  async list(options: AdminCall = {}): Promise<ScheduleDescription[]> {
    return (await this.#client.call('listSchedules', {}, options)).schedules.map(descriptionOf)
  }

  /** Nothing is written until the schedule is resumed. */
  async pause(name: string, options: AdminCall = {}): Promise<void> {
    await this.#change(name, ScheduleAction.PAUSE, options)
  }

  /** Goes on with the next time from now on. What was missed meanwhile is not made up. */
  async resume(name: string, options: AdminCall = {}): Promise<void> {
    await this.#change(name, ScheduleAction.RESUME, options)
  }

  /** Deletes a schedule. Throws `UNKNOWN_SCHEDULE`, as the others do. */
  async delete(name: string, options: AdminCall = {}): Promise<void> {
    await this.#change(name, ScheduleAction.DELETE, options)
  }

  /** Writes the record of the schedule now, besides its times. */
  async runNow(name: string, options: AdminCall = {}): Promise<void> {
    await this.#change(name, ScheduleAction.RUN_NOW, options)
  }

  /**
   * Makes the caller the owner: the schedule then writes with the caller's permissions, until the caller's current password or token is
   * revoked. Throws `UPGRADE_REQUIRED` while a node does not support owners.
   */
  async adopt(name: string, options: AdminCall = {}): Promise<void> {
    await this.#change(name, ScheduleAction.ADOPT, options)
  }

  async #change(name: string, action: ScheduleAction, { signal }: AdminCall): Promise<void> {
    const attempts = new Attempts({ signal })
    const changeId = 1 + Math.floor(this.#client.runtime.random.float() * (Number.MAX_SAFE_INTEGER - 1))
    try {
      await this.#client.call('changeSchedule', { name, action, changeId }, attempts)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      // An earlier attempt has deleted it, and its answer was lost.
      if (action === ScheduleAction.DELETE && error.code === 'UNKNOWN_SCHEDULE' && attempts.count > 1) return
      throw error
    }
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
