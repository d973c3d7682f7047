import { describe, expect, it } from 'vitest'
import { nextRun } from '../../../broker/schedules/cron.ts'
import { ambiguityOf } from '../../../broker/schedules/cron-ambiguity.ts'
import { afterChange, afterRun, type Schedule } from '../../../broker/schedules/recurring.ts'

const MINUTE = 60_000
const DAY = 1440 * MINUTE

function runsBetween(cron: string, zone: string, fromMs: number, toMs: number): string[] {
  const runs: string[] = []
  for (let ms = nextRun(cron, zone, fromMs); ms !== undefined && ms <= toMs; ms = nextRun(cron, zone, ms))
    runs.push(new Date(ms).toISOString())
  return runs
}

/**
 * Reference implementation of the run times. It advances the local time of `zone` in steps of 15 minutes, and records a run whenever that
 * time first reaches or passes a matching hour and minute.
 */
function expectedRuns(hours: readonly number[], minutes: readonly number[], zone: string, fromMs: number, toMs: number): string[] {
  const format = new Intl.DateTimeFormat('sv', { timeZone: zone, dateStyle: 'short', timeStyle: 'short' })
  const clockAt = (ms: number): number => Date.parse(`${format.format(ms).replace(' ', 'T')}Z`)
  const runs: string[] = []
  for (let ms = fromMs, reached = clockAt(fromMs); ms <= toMs; ms += 15 * MINUTE) {
    let isDue = false
    while (reached < clockAt(ms)) {
      reached += 15 * MINUTE
      isDue ||= hours.includes(new Date(reached).getUTCHours()) && minutes.includes(new Date(reached).getUTCMinutes())
    }
    if (isDue) runs.push(new Date(ms).toISOString())
  }
  return runs
}

describe('daylight saving time', () => {
  const EXPRESSIONS = [
    ['30 2 * * *', [2], [30]],
    ['0 2,14 * * *', [2, 14], [0]],
    ['0,30 1,2 * * *', [1, 2], [0, 30]],
    ['45 0-3 * * *', [0, 1, 2, 3], [45]],
    ['*/15 1-2 * * *', [1, 2], [0, 15, 30, 45]],
    ['15 */2 * * *', [0, 2, 4, 6, 8, 10, 12, 14, 16, 18, 20, 22], [15]],
    ['0 30 11,23 * * *', [11, 23], [30]],
    ['@daily', [0], [0]],
  ] as const

  it.each([
    ['Europe/Berlin', '2027-03-28', '2027-10-31'],
    ['America/New_York', '2027-03-14', '2027-11-07'],
    // Daylight saving time shifts the clocks by 30 minutes.
    ['Australia/Lord_Howe', '2026-10-04', '2027-04-04'],
    // Daylight saving time shifts the clocks by two hours.
    ['Antarctica/Troll', '2025-03-30', '2025-10-26'],
    // Daylight saving time starts at 02:45.
    ['Pacific/Chatham', '2025-09-28', '2025-04-06'],
    // The hour that daylight saving time skips begins at midnight.
    ['America/Santiago', '2025-09-07', '2025-04-06'],
    // The hour that daylight saving time skips ends at midnight.
    ['America/Nuuk', '2025-03-30', '2025-10-26'],
  ])('in %s, a skipped time runs at the change and a repeated time runs once', (zone, ...days) => {
    for (const day of days) {
      const [fromMs, toMs] = [Date.parse(day) - DAY, Date.parse(day) + DAY]
      const offsetAt = (ms: number): string => new Date(ms).toLocaleString('en', { timeZone: zone, timeZoneName: 'longOffset' }).slice(-9)
      expect(offsetAt(fromMs)).not.toBe(offsetAt(toMs))
      for (const [cron, hours, minutes] of EXPRESSIONS)
        expect(runsBetween(cron, zone, fromMs, toMs), `${cron} on ${day}`).toEqual(expectedRuns(hours, minutes, zone, fromMs, toMs))
    }
  })

  it('does not repeat a run when the next one is computed during the repeated hour', () => {
    expect(nextRun('30 2,14 * * *', 'Europe/Berlin', Date.parse('2027-10-31T01:10:00Z'))).toBe(Date.parse('2027-10-31T13:30:00Z'))
  })

  it.each(['*/30 * * * *', '0,30 0-23 * * *'])('%s keeps its interval through both changes', (cron) => {
    for (const [zone, day] of [
      ['Europe/Berlin', '2027-03-28'],
      ['Europe/Berlin', '2027-10-31'],
      ['Australia/Lord_Howe', '2026-10-04'],
      ['Australia/Lord_Howe', '2027-04-04'],
    ] as const) {
      const range = [Date.parse(day) - DAY / 2, Date.parse(day) + DAY / 4] as const
      expect(runsBetween(cron, zone, ...range)).toEqual(runsBetween(cron, 'UTC', ...range))
    }
  })

  it('evaluates the day fields in the zone', () => {
    expect(nextRun('0 0 * * MON', 'Pacific/Auckland', Date.parse('2027-06-01'))).toBe(Date.parse('2027-06-06T12:00:00Z'))
  })
})

describe('ambiguous schedules', () => {
  it.each([
    ['0 12 * * ? *', /EventBridge/],
    ['15 10 ? * 6 *', /EventBridge/],
    ['0 18 ? * MON-FRI *', /EventBridge/],
    ['0 8 1 * ? 2030', /EventBridge/],
    ['0 0 12 ? * 2', /1 is Sunday/],
    ['0 0 12 ? * 2-6 *', /1 is Sunday/],
    ['0 15 10 ? * 6#3', /1 is Sunday/],
    ['0 15 10 ? * MON,6L', /1 is Sunday/],
    ['0 12 ? * 2', /1 is Sunday/],
    ['? 12 * * *', /outside the day/],
    ['0 0 12 * * * ?', /outside the day/],
    ['12:30 1 1', /contains a colon/],
  ])('rejects the expression %s', (cron, reason) => {
    expect(ambiguityOf({ cron, zone: 'UTC' })).toMatch(reason)
  })

  it.each(['0 12 * * 1-5', '0 12 * * * *', '0 12 * * ?', '0 0 12 * * ? *', '0 0 12 ? * MON-FRI', '0 0 12 ? * FRI#3', '@daily'])(
    'accepts the expression %s',
    (cron) => {
      expect(ambiguityOf({ cron, zone: 'UTC' })).toBeUndefined()
      expect(nextRun(cron, 'UTC', Date.parse('2027-01-01'))).toBeGreaterThan(Date.parse('2027-01-01'))
    },
  )

  it.each(['BST', 'bst', 'IST', 'CST', 'EST', 'MST', 'PST', 'AST', 'ART', 'ECT', 'NST', 'SST'])('rejects the zone %s', (zone) => {
    expect(ambiguityOf({ cron: '@daily', zone })).toMatch(/abbreviation .* is ambiguous/)
  })

  it.each(['UTC', 'GMT', 'CET', 'Europe/London', 'Japan', 'EST5EDT', '+05:30'])('accepts the zone %s', (zone) => {
    expect(ambiguityOf({ cron: '@daily', zone })).toBeUndefined()
    expect(nextRun('@daily', zone, Date.parse('2027-01-01'))).toBeGreaterThan(Date.parse('2027-01-01'))
  })

  it.each([
    ['0 12 * * ? *', 'UTC', '2027-01-01T00:12:00Z'],
    ['0 12 1 7 *', 'BST', '2027-07-01T06:00:00Z'],
  ])('a stored schedule with %s in %s keeps its times and can be created again, but a new one is rejected', (cron, zone, next) => {
    const nowMs = Date.parse('2027-01-01')
    const definition = { name: 's', topic: 't', partition: undefined, key: null, value: null, headers: [], cron, zone }
    const stored: Schedule = { ...definition, isPaused: false, nextMs: nowMs, lastMs: undefined, changeId: 0, owner: undefined }
    const create = { kind: 'create', name: 's', definition } as const
    expect(afterRun(stored, nowMs, nextRun).schedule?.nextMs).toBe(Date.parse(next))
    expect(afterChange(stored, create, nowMs, nextRun)).toBeUndefined()
    expect(() => afterChange(undefined, create, nowMs, nextRun)).toThrow(expect.objectContaining({ code: 'INVALID_SCHEDULE' }))
  })
})
