/** Plans the creation of schedules, and updates in place. */
import { isUtf8 } from 'node:buffer'
import { isDeepStrictEqual } from 'node:util'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { BATCH_HEADER_BYTES } from '../../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Schedule } from '../../../protocol/gen/tidemark/v1/schedules.ts'
import { fromRecordMessage, type RecordContent, toRecordMessage } from '../../../protocol/records/record-message.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import { CONCURRENT_CHANGES_MAX } from '../change-queue.ts'
import { ScheduleAdmin } from '../schedule-admin.ts'
import { difference, ownerWarning, pausedDifference, type Planner, type Stage, type Step } from './planner.ts'
import type { DesiredSchedule } from './schedule-specs.ts'
import type { PlannedChange } from './types.ts'

type Definition = Pick<Schedule, 'name' | 'topic' | 'cron' | 'zone' | 'partition'> & RecordContent

const SHOWN_BYTES_MAX = 80

export async function planSchedules(planner: Planner, desired: readonly DesiredSchedule[]): Promise<Stage[]> {
  if (desired.length === 0) return []
  const { schedules } = await planner.client.call('listSchedules', {}, planner.call)
  const current = new Map(schedules.map((schedule) => [schedule.name, schedule]))
  const steps = await mapConcurrently(desired, CONCURRENT_CHANGES_MAX, (schedule) => stepOf(planner, schedule, current.get(schedule.name)))
  return [steps.filter((step) => step !== undefined)]
}

async function stepOf(planner: Planner, desired: DesiredSchedule, current: Schedule | undefined): Promise<Step | undefined> {
  const { client, call } = planner
  const { field, name, paused } = desired
  if (current?.recordHidden === true) return field.fail(`cannot compare the record without the read permission on topic ${current.topic}`)
  const before = current && { ...current, ...fromRecordMessage(current.record) }
  const after = definitionOf(desired, before && withoutPruned(planner, desired, before))
  planner.listPause('schedule', name, current?.paused === true, paused)
  const changed = differences(before, after)
  const pausing = pausedDifference(current, paused)
  if (changed.length + pausing.length === 0) return undefined
  if (changed.length > 0) checkRecord(planner, desired, after)
  if (before?.cron !== after.cron || before.zone !== after.zone) await validateTiming(planner, desired, after)
  const changesOutput = changed.some(({ field: key }) => key !== 'cron' && key !== 'zone')
  const owner = changesOutput && current?.owner !== 'User:ANONYMOUS' ? current?.owner : undefined
  const warnings = owner ? [ownerWarning(owner)] : []
  const { topic, cron, zone, partition } = after
  const record = toRecordMessage(after)
  const schedule = { name, topic, cron, zone, partition, record, paused: paused === true, owner: '', blocked: '', recordHidden: false }
  const admin = new ScheduleAdmin(client)
  return {
    changes: [{ action: current ? 'update' : 'create', kind: 'schedule', name, fields: [...changed, ...pausing], warnings }],
    async run() {
      const replace = current !== undefined
      if (replace && pausing.length > 0 && paused === true) await admin.pause(name, call)
      if (changed.length > 0) await client.call('createSchedule', { schedule, replace }, call)
      if (pausing.length > 0 && !(replace && paused === true)) await admin[paused === true ? 'pause' : 'resume'](name, call)
    },
  }
}

/** Reports the fields that the configuration omits, and returns the current definition without those to remove. */
function withoutPruned(planner: Planner, desired: DesiredSchedule, current: Definition): Definition {
  const { name, zone, key, partition } = current
  const prunes = (field: string, value: string): boolean => planner.prunes({ kind: 'schedule', name, field, value })
  return {
    ...current,
    ...(desired.zone === undefined && zone.toUpperCase() !== 'UTC' && prunes('zone', zone) && { zone: 'UTC' }),
    ...(desired.key === undefined && key !== null && prunes('key', formatBytes(key)) && { key: null }),
    ...(desired.partition === undefined && partition !== undefined && prunes('partition', String(partition)) && { partition: undefined }),
    headers: current.headers.filter(([header]) => desired.hasHeader(header) || !prunes(`headers.${header}`, '(hidden)')),
  }
}

/** The definition after the change. A value that is equivalent to the current one keeps its current spelling. */
function definitionOf(desired: DesiredSchedule, before: Definition | undefined): Definition {
  const { name, topic, key = before?.key ?? null, value = before?.value ?? null, partition = before?.partition } = desired
  const canonical = (text: string): string => text.trim().replaceAll(/\s+/g, ' ').toLowerCase()
  const spelled = (text: string, current = text): string => (canonical(text) === canonical(current) ? current : text)
  const cron = spelled(desired.cron, before?.cron)
  const zone = spelled(desired.zone ?? before?.zone ?? 'UTC', before?.zone)
  const headers = desired.headers(before?.headers ?? [])
  return { name, topic, cron, zone, key, value, headers, partition: partition ?? undefined, timestampMs: 0 }
}

function differences(before: Definition | undefined, after: Definition): PlannedChange['fields'] {
  const compare = <T>(field: string, of: (one: Definition) => T, format: (value: T) => string): PlannedChange['fields'] => {
    const to = format(of(after))
    if (before === undefined) return to === 'none' ? [] : [{ field, to }]
    return isDeepStrictEqual(of(before), of(after)) ? [] : [{ field, from: format(of(before)), to }]
  }
  return [
    ...difference('cron', before?.cron, after.cron),
    ...difference('zone', before?.zone, after.zone),
    ...difference('to', before?.topic, after.topic),
    ...compare('partition', ({ partition }) => String(partition ?? 'none'), String),
    ...compare('key', ({ key }) => key, formatBytes),
    ...compare('value', ({ value }) => value, formatBytes),
    ...compare(
      'headers',
      ({ headers }) => headers.toSorted(([a], [b]) => Number(a > b) - Number(a < b)),
      (headers) => headers.map(([name]) => name).join(', ') || 'none',
    ),
  ]
}

function formatBytes(bytes: Buffer | null): string {
  if (bytes === null) return 'none'
  return bytes.length <= SHOWN_BYTES_MAX && isUtf8(bytes) ? `'${bytes.toString()}'` : `(${bytes.length} bytes)`
}

/** Checks the record against the topic as it will be, which the cluster cannot do before the topic has been changed. */
function checkRecord(planner: Planner, { field }: DesiredSchedule, { topic, partition = 0, key, value, headers }: Definition): void {
  if (!planner.requireTopic(field.get('to'), topic)) return
  const {
    partitions = Number.POSITIVE_INFINITY,
    maxMessageBytes: limit = Number.POSITIVE_INFINITY,
    isCompacted = false,
  } = planner.topics.get(topic) ?? {}
  if (partition >= partitions) field.get('partition').fail(`topic ${topic} has only the partitions 0 to ${partitions - 1}`)
  if (key === null && isCompacted) field.get('key').fail(`topic ${topic} is compacted, so the record needs a key`)
  const bytes = BatchBuilder.sizeBoundBytes(key, value, headers) + BATCH_HEADER_BYTES
  if (bytes > limit) field.get('value').fail(`the record has about ${bytes} bytes, but max.message.bytes of ${topic} is ${limit}`)
}

async function validateTiming(planner: Planner, { field }: DesiredSchedule, { topic, cron, zone }: Definition): Promise<void> {
  try {
    const { timesMs } = await planner.client.call('previewSchedule', { topic, cron, zone, allowMissingTopic: true }, planner.call)
    if (timesMs.length === 0) field.get('cron').fail(`the cron expression ${JSON.stringify(cron)} has no future run: check the date`)
  } catch (caught) {
    const error = TidemarkError.from(caught)
    const key = /^(unknown|the) time zone/.test(error.message) ? 'zone' : 'cron'
    planner.rejected(error.code === 'INVALID_SCHEDULE' ? field.get(key) : field, error)
  }
}
