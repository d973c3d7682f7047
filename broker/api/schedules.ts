/** Delayed records and schedules. */
import { audited } from '../access/audit/audited.ts'
import { topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { DELAYED_CANCELLATION, SCHEDULE_CHANGE } from '../schedules/audit-changes.ts'
import { cancelDelayedRecords, countDelayedRecords, listDelayedRecords } from '../schedules/operations/delayed-admin.ts'
import { delayRecords } from '../schedules/operations/delayed-records.ts'
import { changeSchedule, listSchedules, previewSchedule } from '../schedules/operations/schedules.ts'
import { coded, same } from './coded.ts'
import { decodeCreation, decodeDelayRequest, decodeScheduleChange, encodeChanged, encodeSchedules } from './schedules-codec.ts'

const change = audited(changeSchedule, SCHEDULE_CHANGE)

export const SCHEDULE_METHODS: MethodTable<Broker, 'Schedules'> = {
  'Schedules/DelayRecords': { permissions: [topic('write')], run: coded(decodeDelayRequest, delayRecords, (dueMs) => ({ dueMs })) },
  'Schedules/CreateSchedule': { permissions: [topic('write')], run: coded(decodeCreation, change, encodeChanged) },
  'Schedules/ListSchedules': { permissions: [topic('describe')], run: coded(same, listSchedules, encodeSchedules) },
  'Schedules/ChangeSchedule': { permissions: [topic('write')], run: coded(decodeScheduleChange, change, encodeChanged) },
  'Schedules/PreviewSchedule': { permissions: [topic('write')], run: coded(same, previewSchedule, (timesMs) => ({ timesMs })) },
  'Schedules/CountDelayedRecords': { permissions: [topic('describe')], run: countDelayedRecords },
  'Schedules/ListDelayedRecords': { permissions: [topic('read')], run: listDelayedRecords },
  'Schedules/CancelDelayedRecords': { permissions: [topic('delete')], audit: DELAYED_CANCELLATION, run: cancelDelayedRecords },
}
