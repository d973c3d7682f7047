/** Schedule administration: create, change, list and preview. */
import * as wire from '../../../protocol/gen/tidemark/v1/schedules.ts'
import { scheduleNameProblem } from '../../../protocol/naming/names.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { Sent } from '../../records/method.ts'
import { checkSchemas, type SchemaCheckDeps } from '../../records/schema-check.ts'
import { checkUnambiguous } from '../cron-ambiguity.ts'
import { nextRun } from '../cron.ts'
import { recordOf, type ScheduleChange, type ScheduleDefinition } from '../recurring.ts'
import { redacted } from '../schedule-access.ts'
import { definitionOf } from '../schedule-records.ts'
import type { Schedules } from '../schedules.ts'
import { checkRecord, topicOf } from './delayed-records.ts'

export type ScheduleOperationDeps = Pick<NodeServices, 'catchUp' | 'checkServing' | 'time'> &
  SchemaCheckDeps & {
    readonly schedules: Schedules
  }

const CRON_LENGTH_MAX = 1000
const PREVIEW_RUNS_MAX = 5

export const CHANGE_KINDS: ReadonlyMap<wire.ScheduleAction, Exclude<ScheduleChange['kind'], 'create'>> = new Map([
  [wire.ScheduleAction.PAUSE, 'pause'],
  [wire.ScheduleAction.RESUME, 'resume'],
  [wire.ScheduleAction.DELETE, 'delete'],
  [wire.ScheduleAction.RUN_NOW, 'run-now'],
  [wire.ScheduleAction.ADOPT, 'adopt'],
])

export async function createSchedule(
  context: RequestContext,
  broker: ScheduleOperationDeps,
  request: wire.CreateScheduleRequest,
): Promise<Sent<wire.ChangeScheduleResponse>> {
  broker.checkServing()
  const { schedule, replace } = request
  if (schedule === undefined) throw invalidRequest('the request has no schedule field')
  const definition = await validated(context, broker, definitionOf(schedule))
  const change = { kind: 'create', name: schedule.name, definition, replace, isPaused: schedule.paused } as const
  return broker.schedules.change(context, change, 'Schedules/CreateSchedule', request)
}

export async function changeSchedule(
  context: RequestContext,
  broker: ScheduleOperationDeps,
  request: wire.ChangeScheduleRequest,
): Promise<Sent<wire.ChangeScheduleResponse>> {
  broker.checkServing()
  const { name, action, changeId } = request
  const kind = CHANGE_KINDS.get(action)
  if (kind === undefined) throw invalidRequest(`unknown schedule action ${action}`)
  return broker.schedules.change(context, { kind, name, changeId }, 'Schedules/ChangeSchedule', request)
}

/** Lists the schedules whose topic the caller may describe, sorted by name. */
export async function listSchedules(
  { access, isForwarded }: RequestContext,
  broker: ScheduleOperationDeps,
): Promise<Sent<wire.Schedule[]>> {
  broker.checkServing()
  const visible = (await broker.schedules.list(isForwarded)).filter(({ topic }) => access.allows('describe', 'topic', topic))
  return visible.map((schedule) => redacted(access, schedule)).sort((a, b) => (a.name < b.name ? -1 : 1))
}

/**
 * Returns the next run times of a cron expression, at most five. Throws `INVALID_SCHEDULE` if the expression or the time zone is invalid or
 * ambiguous.
 */
export async function previewSchedule(
  { access }: RequestContext,
  broker: ScheduleOperationDeps,
  { topic, cron, zone, allowMissingTopic }: wire.PreviewScheduleRequest,
): Promise<wire.PreviewScheduleResponse> {
  broker.checkServing()
  access.check('write', 'topic', topic)
  checkCron(cron)
  checkUnambiguous({ cron, zone })
  if (!allowMissingTopic) await topicOf(broker, { topic, topicId: undefined })
  const times: number[] = []
  let next = nextRun(cron, zone || 'UTC', broker.time.atMost())
  for (; next !== undefined && times.length < PREVIEW_RUNS_MAX; next = nextRun(cron, zone || 'UTC', next)) times.push(next)
  return { timesMs: times }
}

/** Validates the definition now, because there is no caller to report an error to when the schedule runs. */
async function validated(
  { access }: RequestContext,
  broker: ScheduleOperationDeps,
  definition: ScheduleDefinition,
): Promise<ScheduleDefinition> {
  const { name, topic, cron, zone } = definition
  access.check('write', 'topic', topic)
  const problem = scheduleNameProblem(name)
  if (problem !== undefined) throw invalidRequest(`invalid schedule name ${JSON.stringify(name)}: ${problem}`)
  checkCron(cron)
  await broker.catchUp.ensurePartitions(topic, [definition])
  const target = await topicOf(broker, { topic, topicId: undefined })
  const record = recordOf(definition, target.topicId, broker.time.atMost())
  checkRecord(target, record)
  await checkSchemas(broker, target, [record])
  return { ...definition, zone: zone || 'UTC' }
}

function checkCron(cron: string): void {
  if (cron.length > CRON_LENGTH_MAX)
    throw invalidRequest(`the cron expression has ${cron.length} characters, at most ${CRON_LENGTH_MAX} are allowed`, 'INVALID_SCHEDULE')
}
