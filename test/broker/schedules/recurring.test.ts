import { expect, it } from 'vitest'
import { nextRun } from '../../../broker/schedules/cron.ts'
import { afterChange, afterRun, type Schedule, type ScheduleDefinition, type ScheduleStep } from '../../../broker/schedules/recurring.ts'

const HOUR = 3_600_000

const NIGHTLY: ScheduleDefinition = {
  name: 'nightly',
  topic: 'reports',
  partition: undefined,
  key: null,
  value: Buffer.from('x'),
  headers: [['h', Buffer.from('1')]],
  cron: '0 3 * * *',
  zone: 'Europe/Berlin',
}

const create = (definition: ScheduleDefinition, nowMs: number, present?: Schedule): ScheduleStep | undefined =>
  afterChange(present, { kind: 'create', name: definition.name, definition }, nowMs, nextRun)

function created(nowMs: number): Schedule {
  return create(NIGHTLY, nowMs)?.schedule as Schedule
}

const iso = (ms: number | undefined): string | undefined => (ms === undefined ? undefined : new Date(ms).toISOString())

it('a schedule follows the local time of its zone, even across clock changes', () => {
  let schedule = created(Date.parse('2027-03-26T12:00:00Z'))
  const runs: (string | undefined)[] = []
  for (let run = 0; run < 3; run++) {
    const step = afterRun(schedule, schedule.nextMs as number, nextRun)
    runs.push(iso(step.runMs))
    schedule = step.schedule as Schedule
  }
  expect(runs).toEqual(['2027-03-27T02:00:00.000Z', '2027-03-28T01:00:00.000Z', '2027-03-29T01:00:00.000Z'])
})

it('a skipped local time runs right after the clock change, and a repeated one runs once', () => {
  const after = (cron: string, text: string) => iso(nextRun(cron, 'Europe/Berlin', Date.parse(text)))
  expect(after('30 2 * * *', '2027-03-28T00:00:00Z')).toBe('2027-03-28T01:00:00.000Z')
  const first = after('30 2 * * *', '2027-10-30T12:00:00Z') as string
  expect(first).toBe('2027-10-31T00:30:00.000Z')
  expect(after('30 2 * * *', first)).toBe('2027-11-01T01:30:00.000Z')
})

it('missed runs are caught up with a single run', () => {
  const schedule = created(Date.parse('2027-06-01T12:00:00Z'))
  const step = afterRun(schedule, Date.parse('2027-06-05T12:00:00Z'), nextRun)
  expect(iso(step.runMs)).toBe('2027-06-02T01:00:00.000Z')
  expect(iso(step.schedule?.nextMs)).toBe('2027-06-06T01:00:00.000Z')
})

it('a paused schedule does not catch up when it is resumed', () => {
  const nowMs = Date.parse('2027-06-01T12:00:00Z')
  const paused = afterChange(created(nowMs), { kind: 'pause', name: 'nightly' }, nowMs, nextRun)?.schedule
  expect(paused).toMatchObject({ isPaused: true, nextMs: undefined })
  const resumed = afterChange(paused, { kind: 'resume', name: 'nightly' }, nowMs + 100 * HOUR, nextRun)
  expect(resumed?.runMs).toBeUndefined()
  expect(iso(resumed?.schedule?.nextMs)).toBe('2027-06-06T01:00:00.000Z')
})

it('a repeated request is applied once', () => {
  const present = created(0)
  expect(create({ ...NIGHTLY, headers: [['h', Buffer.from('1')]] }, HOUR, present)).toBeUndefined()
  const runNow = { kind: 'run-now', name: 'nightly', changeId: 7 } as const
  const step = afterChange(present, runNow, HOUR, nextRun)
  expect(step).toEqual({ schedule: { ...present, lastMs: HOUR, changeId: 7 }, runMs: HOUR })
  expect(afterChange(step?.schedule, runNow, 2 * HOUR, nextRun)).toBeUndefined()
})

it.each([
  ['0 0 30 2 *', 'UTC', 'INVALID_SCHEDULE', /"0 0 30 2 \*" never matches/],
  ['61 * * * *', 'UTC', 'INVALID_SCHEDULE', /invalid cron expression "61 \* \* \* \*": Invalid value for minute: 61/],
  ['at noon', 'UTC', 'INVALID_SCHEDULE', /invalid cron expression "at noon"/],
  ['', 'UTC', 'INVALID_SCHEDULE', /invalid cron expression ""/],
  ['2020-01-01T00:00:00', 'UTC', 'INVALID_SCHEDULE', /never matches/],
  ['@daily', 'Mars/Base', 'INVALID_SCHEDULE', /unknown time zone "Mars\/Base"/],
])('the expression %j in %s is rejected', (cron, zone, code, message) => {
  expect(() => create({ ...NIGHTLY, cron, zone }, Date.parse('2027-01-01'))).toThrow(
    expect.objectContaining({ code, outcome: 'failed', message: expect.stringMatching(message) as string }),
  )
})

it('creating an identical schedule adopts it, unless it belongs to another user', () => {
  const ownerOf = (principal: string, credentialKey = 'old') => ({ principal, host: '', credentialKey, credentialDigest: '' })
  const caller = ownerOf('User:ann', 'new')
  const again = (owner: Schedule['owner']) =>
    afterChange({ ...created(0), owner }, { kind: 'create', name: 'nightly', definition: NIGHTLY }, HOUR, nextRun, caller)
  for (const owner of [undefined, ownerOf('User:ANONYMOUS'), ownerOf('User:ann')])
    expect(again(owner)).toEqual({ schedule: { ...created(0), owner: caller } })
  for (const owner of [caller, ownerOf('User:bob')]) expect(again(owner)).toBeUndefined()
})

it('another schedule of the same name is refused', () => {
  expect(() => create({ ...NIGHTLY, cron: '0 4 * * *' }, 0, created(0))).toThrow(/schedule nightly already exists with different settings/)
})
