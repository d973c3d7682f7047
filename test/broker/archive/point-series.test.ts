/** Which restore points and point manifests are kept. */
import { expect, it } from 'vitest'
import { type PointName, parsePointKey, pointKey } from '../../../broker/archive/layout.ts'
import { expiredPoints, manifestsInUse } from '../../../broker/archive/points/series.ts'

const [MINUTE, DAY] = [60_000, 86_400_000]
const START = Date.UTC(2027, 0, 1)

const pointAt = (timeMs: number, isRequested = false): PointName => ({ number: timeMs, timeMs, isRequested })

/** Takes a point every `everyMs`, and deletes the expired ones each time. */
function series(durationMs: number, everyMs: number, keptMs: number, isRequested = (_count: number) => false): PointName[] {
  let points: PointName[] = []
  for (let count = 0; count * everyMs <= durationMs; count++) {
    const nowMs = START + count * everyMs
    points.push(pointAt(nowMs, isRequested(count)))
    const expired = expiredPoints(points, nowMs, keptMs)
    points = points.filter((point) => !expired.includes(point))
  }
  return points
}

it('keeps fewer than 100 points over a year, which cover archive.kept with gaps that grow with their age', () => {
  const [keptMs, nowMs] = [7 * DAY, START + 365 * DAY]
  const times = series(365 * DAY, 10 * MINUTE, keptMs).map(({ timeMs }) => timeMs)
  expect(times.length).toBeLessThan(100)
  expect(times[0]).toBeLessThanOrEqual(nowMs - keptMs)
  expect(times[1]).toBeGreaterThan(nowMs - keptMs)
  expect(times.slice(-24)).toEqual(Array.from({ length: 24 }, (_, at) => nowMs - (23 - at) * 10 * MINUTE))
  for (const [at, timeMs] of times.slice(0, -1).entries())
    expect((times[at + 1] as number) - timeMs).toBeLessThanOrEqual(Math.min((nowMs - timeMs) / 4, keptMs / 32) + 10 * MINUTE)
})

it('does not thin the last 100 requested points', () => {
  const requested = (points: PointName[]): number => points.filter(({ isRequested }) => isRequested).length
  expect(requested(series(DAY, MINUTE, 7 * DAY, (count) => count % 20 === 7))).toBe(72)
  expect(requested(series(DAY, MINUTE, 7 * DAY, () => true))).toSatisfy((count: number) => count >= 100 && count < 150)
})

it('keeps the last state of an idle cluster for archive.kept after it has changed, and the newest point in any case', () => {
  const points = [pointAt(START), pointAt(START + 100 * DAY)]
  expect(expiredPoints(points, START + 106 * DAY, 7 * DAY)).toEqual([])
  expect(expiredPoints(points, START + 999 * DAY, 7 * DAY)).toEqual([points[0]])
  expect(expiredPoints(points, 0, 0)).toEqual([points[0]])
})

it('keeps the last manifest at or before each point, and those of unfinished points', () => {
  expect([...manifestsInUse([9, 1, 2, 4, 5, 8], [pointAt(3), pointAt(6), pointAt(7)])]).toEqual([2, 5, 8, 9])
  expect([...manifestsInUse([9, 1, 2], [pointAt(10)])]).toEqual([9, 2])
  expect([...manifestsInUse([1, 2], [])]).toEqual([1, 2])
})

it('reads the name of a point from its key, and ignores other objects', () => {
  const point = { number: 7, timeMs: START, isRequested: true }
  expect(parsePointKey(pointKey('cluster', point))).toEqual(point)
  for (const name of ['README', `${'9'.repeat(16)}-${'9'.repeat(16)}`]) expect(parsePointKey(`cluster/points/${name}`)).toBeUndefined()
})
