import { expect, it } from 'vitest'
import { DrainRate } from '../../../broker/backlogs/drain-rate.ts'

function observed(...phases: readonly (readonly [seconds: number, perSecond: number, hasBacklog?: boolean])[]): DrainRate {
  const rate = new DrainRate()
  let [finished, nowMs] = [5000, 70_000]
  for (const [seconds, perSecond, hasBacklog = true] of phases)
    for (let at = 0; at < seconds; at++) rate.observe(Math.floor((finished += perSecond)), hasBacklog, (nowMs += 1000))
  return rate
}

it('is unknown without progress', () => expect(observed([31, 0])).toMatchObject({ perSecond: 0, stalledMs: 30_000 }))

it('follows a change of speed', () => expect(observed([60, 100], [10, 20]).perSecond).toBe(20))

it('measures jobs that take a minute', () => expect(60 * observed([3600, 1 / 60]).perSecond).toBeCloseTo(1, 0))

it('ignores the time without a backlog', () => {
  expect(observed([20, 50], [1, 50, false], [600, 0, false])).toMatchObject({ perSecond: 50, stalledMs: 0 })
})

it('starts again after a reset', () => expect(observed([20, 50], [1, -6000], [2, 7]).perSecond).toBe(7))
