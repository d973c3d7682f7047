import { afterEach, expect, it, vi } from 'vitest'
import { time, timeInSeconds } from '../../console/parts/format.ts'

afterEach(() => vi.unstubAllEnvs())

it.each([
  ['UTC', '2020-01-15T12:00:00.045Z', '2020-01-15 12:00:00.045 UTC'],
  ['Asia/Kolkata', '2020-01-15T12:00:00.045Z', '2020-01-15 17:30:00.045 UTC+5:30'],
  ['America/St_Johns', '2020-01-15T12:00:00.045Z', '2020-01-15 08:30:00.045 UTC-3:30'],
  // The hour that is repeated when daylight saving time ends.
  ['Europe/Berlin', '2020-10-25T00:30:00.045Z', '2020-10-25 02:30:00.045 UTC+2'],
  ['Europe/Berlin', '2020-10-25T01:30:00.045Z', '2020-10-25 02:30:00.045 UTC+1'],
])('in %s, shows %s as %s', (zone, iso, expected) => {
  vi.stubEnv('TZ', zone)
  expect(time(Date.parse(iso))).toBe(expected)
  expect(timeInSeconds(Date.parse(iso))).toBe(expected.replace('.045', ''))
})
