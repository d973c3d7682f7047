/** Schedules: records that are written again and again. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Broker } from '../broker.ts'
import type { Schedule, ScheduleChange, ScheduleDefinition } from '../schedules/recurring.ts'
import { checkRecord, topicOf, wrong } from './delayed-records.ts'
import type { RequestContext } from './request-context.ts'

/** As those of topics. */
const NAME = /^[a-zA-Z0-9._-]{1,249}$/

const CRON_LENGTH_MAX = 1000
const PREVIEWED = 5

/**
 * Makes a schedule, or changes one. Resolves with the schedule as it is when that is durable; undefined: it is deleted. Another node that
 * asks has looked at everything but the state of the schedule.
 */
export async function changeSchedule(context: RequestContext, broker: Broker, change: ScheduleChange): Promise<Schedule | undefined> {
  broker.checkServing()
  const schedules = broker.lazySchedules.loaded
  if (context.isForwarded) return schedules.change(change, context)
  if (change.kind === 'create')
    return schedules.change({ ...change, definition: await checked(context, broker, change.definition) }, context)
  const present = (await schedules.list(false)).find(({ name }) => name === change.name)
  if (present !== undefined) context.access.check('write', 'topic', present.topic)
  else if (!context.access.allowsSome('write', 'topic')) throw new TidemarkError('TOPIC_AUTHORIZATION_FAILED')
  return schedules.change(change, context)
}

/** By name. */
export async function listSchedules({ access, isForwarded }: RequestContext, broker: Broker): Promise<readonly Schedule[]> {
  broker.checkServing()
  const all = await broker.lazySchedules.loaded.list(isForwarded)
  return all.filter(({ topic }) => access.allows('describe', 'topic', topic)).sort((a, b) => (a.name < b.name ? -1 : 1))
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
  await topicOf(broker, { topic, topicId: undefined })
  const { nextRun } = await import('../schedules/cron.ts')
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
  checkRecord(await topicOf(broker, { topic, topicId: undefined }), { ...definition, timestampMs: 0 })
  return { ...definition, zone: zone || 'UTC' }
}

function checkCron(cron: string): void {
  if (cron.length > CRON_LENGTH_MAX) throw wrong(`a cron line of ${cron.length} characters`, 'INVALID_SCHEDULE')
}
