/** Audit records for changes to schedules and delayed records. */
import { isoOf } from '../../protocol/text/times.ts'
import type { ChangeDescriber } from '../access/audit/audited.ts'
import type { CancelDelayedRecordsRequest, CancelDelayedRecordsResponse } from './delayed-requests.ts'
import type { ScheduleChange } from './recurring.ts'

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

/** Audits a change to a schedule. The key, value and headers of the scheduled record are never recorded. */
export const SCHEDULE_CHANGE: ChangeDescriber<ScheduleChange, unknown> = {
  requested(change) {
    const { kind: action, name } = change
    if (change.kind !== 'create') return { action, type: 'schedule', name }
    const { topic, cron, zone } = change.definition
    return { action: change.replace === true ? 'alter' : action, type: 'schedule', name, details: `${cron} (${zone || 'UTC'}) to ${topic}` }
  },
}
