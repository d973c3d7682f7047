import { expect, it } from 'vitest'
import { Counters } from '../../../broker/limits/counters.ts'
import { Traffic } from '../../../broker/monitoring/traffic.ts'
import { createWorld } from '../../log/support.ts'

const HOUR_POINTS = 360

it('keeps the last hour even before the first query, and drops older samples', () => {
  const { time, runtime } = createWorld()
  const counters = new Counters()
  const traffic = new Traffic(counters, runtime, runtime.clock)
  expect(traffic.rates.times).toEqual([])
  for (let point = 1; point <= HOUR_POINTS + 5; point++) {
    counters.producedRecordCount += 10 * point
    counters.fetchedBytes += 500
    time.advance(10_000)
  }
  const { times, recordsIn, bytesIn, bytesOut } = traffic.rates
  expect(times).toHaveLength(HOUR_POINTS)
  expect(times.slice(1).every((at, place) => at - (times[place] as number) === 10)).toBe(true)
  expect(recordsIn).toEqual(Array.from({ length: HOUR_POINTS }, (_, place) => place + 6))
  expect(new Set(bytesOut)).toEqual(new Set([50]))
  expect(new Set(bytesIn)).toEqual(new Set([0]))
})
