/** Delayed records and schedules. */
import { topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { DELAYED_CANCELLATION, SCHEDULE_CHANGE, SCHEDULE_CREATION } from '../schedules/audit-changes.ts'
import { cancelDelayedRecords, countDelayedRecords, listDelayedRecords } from '../schedules/operations/delayed-admin.ts'
import { delayRecords, stageDelayedRecords } from '../schedules/operations/delayed-records.ts'
import { changeSchedule, createSchedule, listSchedules, previewSchedule } from '../schedules/operations/schedules.ts'

export const SCHEDULE_METHODS: MethodTable<Broker, 'Schedules'> = {
  'Schedules/DelayRecords': { permissions: [topic('write')], run: delayRecords },
  'Schedules/StageDelayedRecords': { permissions: [topic('write')], kind: 'idempotent', run: stageDelayedRecords },
  'Schedules/CreateSchedule': { permissions: [topic('write')], audit: SCHEDULE_CREATION, run: createSchedule },
  'Schedules/ListSchedules': {
    permissions: [topic('describe')],
    kind: 'read',
    run: async (context, broker) => ({ schedules: await listSchedules(context, broker) }),
  },
  'Schedules/ChangeSchedule': { permissions: [topic('write')], audit: SCHEDULE_CHANGE, run: changeSchedule },
  'Schedules/PreviewSchedule': { permissions: [topic('write')], run: previewSchedule },
  'Schedules/CountDelayedRecords': { permissions: [topic('describe')], kind: 'read', run: countDelayedRecords },
  'Schedules/ListDelayedRecords': { permissions: [topic('read')], kind: 'read', run: listDelayedRecords },
  'Schedules/CancelDelayedRecords': { permissions: [topic('delete')], audit: DELAYED_CANCELLATION, run: cancelDelayedRecords },
}
