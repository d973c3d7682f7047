import { expect, it } from 'vitest'
import { LagCurves } from '../../../broker/monitoring/lag-curves.ts'

const HOUR_POINTS = 120
const FIRST = 60_000_000

function look(curves: LagCurves, point: number, lags: Readonly<Record<string, number>>): void {
  curves.begin(point)
  for (const [name, records] of Object.entries(lags)) curves.record(point, name, { records, ms: records * 1000 })
  curves.end(point)
}

it('keeps the last hour for lagging groups, and drops older samples', () => {
  const curves = new LagCurves()
  for (let at = 0; at < HOUR_POINTS + 5; at++) look(curves, FIRST + at, { billing: at, done: 0 })
  const last = FIRST + HOUR_POINTS + 4
  const { times, records, ms } = curves.curveOf('billing', last)
  expect(times).toHaveLength(HOUR_POINTS)
  expect(times[0]).toBe((FIRST + 5) * 30)
  expect(records).toEqual(Array.from({ length: HOUR_POINTS }, (_, at) => at + 5))
  expect(ms.at(-1)).toBe((HOUR_POINTS + 4) * 1000)
  expect(curves.curveOf('done', last).records).toEqual(Array.from({ length: HOUR_POINTS }, () => 0))
  expect(curves.curveCount).toBe(1)
  for (let at = 1; at <= HOUR_POINTS; at++) look(curves, last + at, { billing: 0, done: 0 })
  expect(curves.curveCount).toBe(0)
  expect(new Set(curves.curveOf('billing', last + HOUR_POINTS).records)).toEqual(new Set([0]))
})

it('has no samples for the time a group was on another node, and keeps those of a group that has moved', () => {
  const curves = new LagCurves()
  look(curves, FIRST, {})
  look(curves, FIRST + 1, { billing: 0 })
  look(curves, FIRST + 2, { billing: 7 })
  look(curves, FIRST + 3, {})
  look(curves, FIRST + 4, { billing: 9 })
  const seconds = (...at: readonly number[]): number[] => at.map((one) => (FIRST + one) * 30)
  expect(curves.curveOf('billing', FIRST + 4)).toEqual({ times: seconds(1, 2, 4), records: [0, 7, 9], ms: [0, 7000, 9000] })
  expect(curves.curveOf('nobody', FIRST + 4).times).toEqual([])
  for (let at = 5; at < HOUR_POINTS + 4; at++) look(curves, FIRST + at, {})
  expect(curves.curveOf('billing', FIRST + HOUR_POINTS + 3).times).toEqual(seconds(4))
  look(curves, FIRST + HOUR_POINTS + 4, {})
  expect([curves.curveOf('billing', FIRST + HOUR_POINTS + 4).times, curves.curveCount]).toEqual([[], 0])
})

it('distinguishes unknown from zero, and omits missed and unfinished samples', () => {
  const curves = new LagCurves()
  look(curves, FIRST, { billing: 7 })
  look(curves, FIRST + 3, { billing: Number.NaN })
  curves.begin(FIRST + 4)
  expect(curves.curveOf('billing', FIRST + 4)).toEqual({ times: [FIRST * 30, (FIRST + 3) * 30], records: [7, null], ms: [7000, null] })
  // The clock was set back, so future samples are hidden.
  expect(curves.curveOf('billing', FIRST + 1).records).toEqual([7])
  expect(curves.curveOf('billing', FIRST + 200).times).toEqual([])
})

it('keeps at most ten thousand curves', () => {
  const curves = new LagCurves()
  look(curves, FIRST, Object.fromEntries(Array.from({ length: 10_100 }, (_, at) => [`group-${at}`, 1])))
  expect(curves.curveCount).toBe(10_000)
  expect(curves.curveOf('group-9999', FIRST).records).toEqual([1])
  expect(curves.curveOf('group-10050', FIRST).times).toEqual([])
  look(curves, FIRST + 1, { 'group-10050': 0 })
  expect(curves.curveOf('group-10050', FIRST + 1).records).toEqual([0])
})
