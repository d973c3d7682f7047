/** Schedules: records that are written again and again. */
import { allNodesSupport, checkAllNodesSupport } from '../../../controller/metadata/feature-levels.ts'
import type { Broker } from '../../broker.ts'
import { checkUnambiguous } from '../cron-ambiguity.ts'
import { recordOf, type ScheduleChange, type ScheduleDefinition, type ScheduleDescription } from '../recurring.ts'
import { authorizeChange, redacted } from '../schedule-access.ts'
import { checkRecord, topicOf, wrong } from './delayed-records.ts'
import type { RequestContext } from '../../access/request-context.ts'

/** As those of topics. */
const NAME = /^[a-zA-Z0-9._-]{1,249}$/

const CRON_LENGTH_MAX = 1000
const PREVIEWED = 5

/** Creates or changes a schedule. Resolves with the schedule as it is when that is durable; undefined: it is deleted. */
export async function changeSchedule(
  context: RequestContext,
  broker: Broker,
  request: ScheduleChange,
): Promise<ScheduleDescription | undefined> {
  broker.checkServing()
  const { access, isForwarded } = context
  const schedules = broker.lazySchedules.loaded
  const change = request.kind === 'create' ? { ...request, definition: await checked(context, broker, request.definition) } : request
  // The leader authorizes the change. An older leader does not: it trusts the node that forwards the request.
  if (change.kind !== 'create' && !isForwarded && !allNodesSupport(broker.view.image, 'schedule-owners')) {
    const present = (await schedules.list(false)).find(({ name }) => name === change.name)
    authorizeChange(access, change, present)
    if (change.kind === 'adopt') checkAllNodesSupport(broker.view.image, 'schedule-owners')
  }
  const changed = await schedules.change(change, context)
  return changed && redacted(access, changed)
}

/** By name. */
export async function listSchedules({ access, isForwarded }: RequestContext, broker: Broker): Promise<readonly ScheduleDescription[]> {
  broker.checkServing()
  const all = await broker.lazySchedules.loaded.list(isForwarded)
  return all
    .filter(({ topic }) => access.allows('describe', 'topic', topic))
    .map((schedule) => redacted(access, schedule))
    .sort((a, b) => (a.name < b.name ? -1 : 1))
}

/** The next times of a schedule that is not made yet, at most five. Throws `INVALID_SCHEDULE`. */
export async function previewSchedule(
  { access }: RequestContext,
  broker: Broker,
  { topic, cron, zone }: Pick<ScheduleDefinition, 'topic' | 'cron' | 'zone'>,
): Promise<number[]> {
  broker.checkServing()
  access.check('write', 'topic', topic)
  checkCron(cron)
  checkUnambiguous({ cron, zone })
  await topicOf(broker, { topic, topicId: undefined })
  const { nextRun } = await import('../cron.ts')
  const times: number[] = []
  let next = nextRun(cron, zone || 'UTC', broker.time.atMost())
  for (; next !== undefined && times.length < PREVIEWED; next = nextRun(cron, zone || 'UTC', next)) times.push(next)
  return times
}

/** Throws what would keep the records from being written, when nobody is there to hear it. */
async function checked({ access }: RequestContext, broker: Broker, definition: ScheduleDefinition): Promise<ScheduleDefinition> {
  const { name, topic, cron, zone } = definition
  access.check('write', 'topic', topic)
  if (!NAME.test(name)) throw wrong(`${JSON.stringify(name)} cannot be the name of a schedule: use letters, digits, dots, - and _`)
  checkCron(cron)
  await broker.catchUp.knowingPartitions(topic, [definition])
  const target = await topicOf(broker, { topic, topicId: undefined })
  checkRecord(target, recordOf(definition, target.topicId, broker.time.atMost()))
  return { ...definition, zone: zone || 'UTC' }
}

function checkCron(cron: string): void {
  if (cron.length > CRON_LENGTH_MAX) throw wrong(`a cron line of ${cron.length} characters`, 'INVALID_SCHEDULE')
}
