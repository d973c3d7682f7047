/** Audit records for changes to schedules and delayed records. */
import type {
  CancelDelayedRecordsRequest,
  CancelDelayedRecordsResponse,
  ChangeScheduleRequest,
  CreateScheduleRequest,
} from '../../protocol/gen/tidemark/v1/schedules.ts'
import { isoOf } from '../../protocol/text/times.ts'
import type { ChangeDescriber } from '../access/audit/audited.ts'
import { CHANGE_KINDS } from './operations/schedules.ts'

/** Audits the cancellation of delayed records. If the filter has a record key, the key is not recorded, because it is user data. */
export const DELAYED_CANCELLATION: ChangeDescriber<CancelDelayedRecordsRequest, CancelDelayedRecordsResponse> = {
  requested: (request) =>
    request.dryRun ? undefined : { action: 'cancel-delayed', type: 'topic', name: request.topic, details: selectionOf(request) },
  applied: (requested, { cancelled, lowerBound }) => ({
    ...requested,
    details: `${lowerBound ? 'at least ' : ''}${cancelled} cancelled; ${requested.details}`,
  }),
}

function selectionOf({ ids, filter = {}, all }: CancelDelayedRecordsRequest): string {
  if (all) return 'all'
  if (ids.length > 0) return 'by id'
  const { key, dueFromMs, dueBeforeMs } = filter
  return [
    ...(key === undefined ? [] : ['by key']),
    ...(dueFromMs === undefined ? [] : [`due from ${isoOf(dueFromMs)}`]),
    ...(dueBeforeMs === undefined ? [] : [`due before ${isoOf(dueBeforeMs)}`]),
  ].join(', ')
}

/** The key, value and headers of the scheduled record are never recorded. */
export const SCHEDULE_CREATION: ChangeDescriber<CreateScheduleRequest, unknown> = {
  requested({ schedule, replace }) {
    if (schedule === undefined) return undefined
    const { name, topic, cron, zone } = schedule
    return { action: replace ? 'alter' : 'create', type: 'schedule', name, details: `${cron} (${zone || 'UTC'}) to ${topic}` }
  },
}

export const SCHEDULE_CHANGE: ChangeDescriber<ChangeScheduleRequest, unknown> = {
  requested({ name, action }) {
    const kind = CHANGE_KINDS.get(action)
    return kind && { action: kind, type: 'schedule', name }
  },
}
