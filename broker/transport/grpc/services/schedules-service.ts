/** The `Schedules` service: maps each RPC to its operation. */
import type { SchedulesServer } from '../../../../protocol/gen/tidemark/v1/schedules.ts'
import { audited } from '../../../access/audit/audited.ts'
import type { Broker } from '../../../broker.ts'
import { DELAYED_CANCELLATION, SCHEDULE_CHANGE } from '../../../schedules/audit-changes.ts'
import { cancelDelayedRecords, countDelayedRecords, listDelayedRecords } from '../../../schedules/operations/delayed-admin.ts'
import { delayRecords } from '../../../schedules/operations/delayed-records.ts'
import { changeSchedule, listSchedules, previewSchedule } from '../../../schedules/operations/schedules.ts'
import { handlersFor, same } from '../calls.ts'
import { decodeCreation, decodeDelayRequest, decodeScheduleChange, encodeChanged, encodeSchedules } from './schedules-codec.ts'

export function createSchedulesService(broker: Broker): SchedulesServer {
  const handle = handlersFor(broker)
  const change = audited(changeSchedule, SCHEDULE_CHANGE)
  return {
    delayRecords: handle(decodeDelayRequest, delayRecords, (dueMs) => ({ dueMs })),
    createSchedule: handle(decodeCreation, change, encodeChanged),
    listSchedules: handle(same, listSchedules, encodeSchedules),
    changeSchedule: handle(decodeScheduleChange, change, encodeChanged),
    previewSchedule: handle(same, previewSchedule, (timesMs) => ({ timesMs })),
    countDelayedRecords: handle(same, countDelayedRecords, same),
    listDelayedRecords: handle(same, listDelayedRecords, same),
    cancelDelayedRecords: handle(same, audited(cancelDelayedRecords, DELAYED_CANCELLATION), same),
  }
}
