import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { parseTime, type Time } from '../../../protocol/text/times.ts'

const NOW_MS = Date.parse('2026-12-21T12:00:00Z')
const iso = (time: Time) => new Date(parseTime(time, NOW_MS)).toISOString()

describe('a time', () => {
  const zone = process.env.TZ
  beforeEach(() => void (process.env.TZ = 'America/New_York'))
  afterEach(() => {
    if (zone === undefined) delete process.env.TZ
    else process.env.TZ = zone
  })

  it.each([
    ['2026-12-15', '2026-12-15T00:00:00.000Z'],
    ['2026-12-15T00:00:00', '2026-12-15T00:00:00.000Z'],
    ['2026-12-15 00:00', '2026-12-15T00:00:00.000Z'],
    ['2026-12', '2026-12-01T00:00:00.000Z'],
    ['2026-7-4', '2026-07-04T00:00:00.000Z'],
    ['2028-02-29', '2028-02-29T00:00:00.000Z'],
    ['2026-12-15T10:00Z', '2026-12-15T10:00:00.000Z'],
    ['2026-12-15t10:00:00.5z', '2026-12-15T10:00:00.500Z'],
    ['2026-12-15 10:00:00,123', '2026-12-15T10:00:00.123Z'],
    ['2026-12-15T10:00:00.123456789Z', '2026-12-15T10:00:00.123Z'],
    ['2026-12-15 10:00:00 UTC', '2026-12-15T10:00:00.000Z'],
    ['2026-12-15T10:00:00+02:00', '2026-12-15T08:00:00.000Z'],
    ['2026-12-15 10:00:00 -0500', '2026-12-15T15:00:00.000Z'],
    ['2026-12-15 10:00:00+02', '2026-12-15T08:00:00.000Z'],
    ['2026-12-15T24:00', '2026-12-16T00:00:00.000Z'],
    [' 2026-12-15 ', '2026-12-15T00:00:00.000Z'],
    ['1797292800000', '2026-12-15T00:00:00.000Z'],
    [1_797_292_800_000, '2026-12-15T00:00:00.000Z'],
    ['1797292800', '2026-12-15T00:00:00.000Z'],
    [1_797_292_800, '2026-12-15T00:00:00.000Z'],
    ['1797292800.5', '2026-12-15T00:00:00.500Z'],
    [new Date(1_797_292_800_000), '2026-12-15T00:00:00.000Z'],
    ['-90m', '2026-12-21T10:30:00.000Z'],
    ['0', '1970-01-01T00:00:00.000Z'],
    [1000.5, '1970-01-01T00:00:01.001Z'],
    [-5, '1970-01-01T00:00:00.000Z'],
    ['1969-12-31', '1970-01-01T00:00:00.000Z'],
  ])('%j is %s in every local time zone', (time, expected) => {
    expect(iso(time)).toBe(expected)
  })

  it.each([
    ['2026-11-31', /"2026-11-31" does not exist/],
    ['2026-02-29T10:00', /does not exist/],
    ['2026-13-01', /does not exist/],
    ['2026-12-00', /does not exist/],
    ['2026-12-15T25:00', /does not exist/],
    ['2026-12-15T10:60', /does not exist/],
    ['20261215', /write 2026-12-15/],
    ['20261215103000', /write 2026-12-15/],
    ['2026', /write 2026-01-01/],
    ['946684800', /write 946684800000 if it is seconds/],
    [946_684_800, /write 946684800000 if it is seconds/],
    ['1797292800000000', /microseconds/],
    [1_797_292_800_000_000, /microseconds/],
    ['15.12.2026', /use a date such as 2026-12-15/],
    ['12/15/2026', /use a date such as 2026-12-15/],
    ['2026-12-15T10', /use a date such as/],
    ['2026-12-15 10:00 EST', /use a date such as/],
    ['last-5', /use a date such as/],
    ['-soon', /use a date such as/],
    ['-3', /has no unit: write -3m, -3h or -3d/],
    ['', /use a date such as/],
    [Number.NaN, /NaN is not a time/],
    [Number.POSITIVE_INFINITY, /too large/],
    [new Date('never'), /Invalid Date is not a time/],
  ])('%j is rejected with a hint on the format', (time, message) => {
    expect(() => iso(time)).toThrow(expect.objectContaining({ code: 'INVALID_TIMESTAMP', message: expect.stringMatching(message) }))
  })
})
