/** Converts between the messages of the `Schedules` service and the types of delayed records and schedules. */
import { TidemarkError } from '../../protocol/errors.ts'
import {
  type ChangeScheduleRequest,
  type ChangeScheduleResponse,
  type CreateScheduleRequest,
  type DelayedRecord as DelayedRecordMessage,
  type DelayRecordsRequest,
  type ListSchedulesResponse,
  ScheduleAction,
} from '../../protocol/gen/tidemark/v1/schedules.ts'
import { topicIdOf } from '../../protocol/naming/ids.ts'
import { fromRecordMessage, toRecordMessage } from '../../protocol/records/record-message.ts'
import type { DelayedRecord, DelayRecordsRequest as DelayOperationRequest } from '../schedules/operations/delayed-records.ts'
import type { ScheduleChange, ScheduleDescription } from '../schedules/recurring.ts'
import { fromScheduleMessage, NO_STATUS, toScheduleMessage } from '../schedules/schedule-records.ts'
import type { DelayRequest } from '../schedules/schedules.ts'

/** Decodes a request to write delayed records. Throws `INVALID_REQUEST` if an entry lacks its record or its due time. */
export function decodeDelayRequest({ topic, topicId, producerId, baseSequence, records }: DelayRecordsRequest): DelayOperationRequest {
  return {
    topic,
    topicId: topicIdOf(topicId),
    producer: producerId === undefined ? undefined : { id: producerId, epoch: 0, baseSequence },
    records: records.map(decodeDelayed),
  }
}

/** Encodes a request to write delayed records, which this node forwards to another node. */
export function encodeDelayRequest({ topic, topicId, producer, records }: DelayRequest): DelayRecordsRequest {
  return {
    topic,
    topicId: Buffer.from(topicId, 'base64url'),
    producerId: producer?.id,
    baseSequence: producer?.baseSequence ?? 0,
    records: records.map((record) => ({
      record: toRecordMessage(record),
      partition: record.partition,
      due: { $case: 'deliverAtMs', value: record.dueMs },
      originalDelayMs: record.delayStartMs === undefined ? undefined : record.dueMs - record.delayStartMs,
    })),
  }
}

function decodeDelayed({ record, partition, due, originalDelayMs }: DelayedRecordMessage, at: number): DelayedRecord {
  if (record === undefined || due === undefined)
    throw new TidemarkError('INVALID_REQUEST', `delayed record ${at} has no ${record === undefined ? 'record' : 'time'}`, {
      outcome: 'failed',
    })
  return {
    ...fromRecordMessage(record),
    partition,
    originalDelayMs,
    due: due.$case === 'delayMs' ? { afterMs: due.value } : { atMs: due.value },
  }
}

export function decodeCreation({ schedule, replace }: CreateScheduleRequest): ScheduleChange {
  if (schedule === undefined) throw new TidemarkError('INVALID_REQUEST', 'the request has no schedule field', { outcome: 'failed' })
  const { name, topic, partition, key, value, headers, cron, zone } = fromScheduleMessage(schedule)
  return { kind: 'create', name, definition: { name, topic, partition, key, value, headers, cron, zone }, replace }
}

const KINDS = {
  [ScheduleAction.PAUSE]: 'pause',
  [ScheduleAction.RESUME]: 'resume',
  [ScheduleAction.DELETE]: 'delete',
  [ScheduleAction.RUN_NOW]: 'run-now',
  [ScheduleAction.ADOPT]: 'adopt',
} as const

const ACTIONS = {
  pause: ScheduleAction.PAUSE,
  resume: ScheduleAction.RESUME,
  delete: ScheduleAction.DELETE,
  'run-now': ScheduleAction.RUN_NOW,
  adopt: ScheduleAction.ADOPT,
}

export function decodeScheduleChange({ name, action, changeId }: ChangeScheduleRequest): ScheduleChange {
  const kind = KINDS[action as keyof typeof KINDS] as (typeof KINDS)[keyof typeof KINDS] | undefined
  if (kind === undefined) throw new TidemarkError('INVALID_REQUEST', `unknown schedule action ${action}`, { outcome: 'failed' })
  return { kind, name, changeId }
}

export function encodeScheduleChange(change: Exclude<ScheduleChange, { kind: 'create' }>): ChangeScheduleRequest {
  return { name: change.name, action: ACTIONS[change.kind], changeId: change.kind === 'run-now' ? change.changeId : 0 }
}

export function encodeCreation({ definition, replace = false }: Extract<ScheduleChange, { kind: 'create' }>): CreateScheduleRequest {
  return { schedule: toScheduleMessage({ ...definition, isPaused: false, nextMs: undefined, lastMs: undefined, ...NO_STATUS }), replace }
}

export function decodeSchedules({ schedules }: ListSchedulesResponse): readonly ScheduleDescription[] {
  return schedules.map(fromScheduleMessage)
}

/** Returns the schedule as it is after a change, or undefined if the change deleted it. */
export function decodeChanged({ schedule }: ChangeScheduleResponse): ScheduleDescription | undefined {
  return schedule && fromScheduleMessage(schedule)
}

export function encodeSchedules(schedules: readonly ScheduleDescription[]): ListSchedulesResponse {
  return { schedules: schedules.map(toScheduleMessage) }
}

export function encodeChanged(schedule: ScheduleDescription | undefined): ChangeScheduleResponse {
  return { schedule: schedule && toScheduleMessage(schedule) }
}
