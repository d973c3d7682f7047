import { describe, expect, it } from 'vitest'
import { ClusterTime } from '../../../broker/membership/cluster-time.ts'
import { nodeRuntime, silentLog } from '../../../runtime/node.ts'

const NOW = 1_800_000_000_000
const HOUR_MS = 3_600_000

function start(ownAheadMs: number) {
  let monotonic = 100
  let stepMs = 0
  const clock = { now: () => NOW + ownAheadMs + stepMs + monotonic - 100, monotonic: () => monotonic }
  const time = new ClusterTime({ ...nodeRuntime(silentLog), clock })
  return { time, pass: (ms: number) => void (monotonic += ms), stepOwnClock: (ms: number) => void (stepMs += ms) }
}

const told = (atLeastMs: number, atMostMs = atLeastMs, clockCount = 3) => ({ atLeastMs, atMostMs, clockCount })

describe('cluster time on a node', () => {
  it('is unknown until a controller reports it, so nothing expires and events use the local clock', () => {
    const { time } = start(HOUR_MS)
    time.update(undefined)
    expect([time.atLeast(), time.atMost(), time.skew]).toEqual([undefined, NOW + HOUR_MS, undefined])
  })

  it('advances from the last report regardless of the local clock, even if a controller no longer has a time', () => {
    const { time, pass } = start(-HOUR_MS)
    time.update(told(NOW, NOW + 5))
    pass(1000)
    time.update(undefined)
    expect([time.atLeast(), time.atMost(), time.isShared]).toEqual([NOW + 1000, NOW + 1005, true])
  })

  it.each([
    ['is ahead', 2 * HOUR_MS, told(NOW), { kind: 'ahead', differenceMs: 2 * HOUR_MS }],
    ['is behind', -2 * HOUR_MS, told(NOW), { kind: 'behind', differenceMs: 2 * HOUR_MS }],
    ['is one of two that disagree', 0, told(NOW, NOW + HOUR_MS, 2), { kind: 'undecided', differenceMs: HOUR_MS }],
  ])('reports when the local clock %s', (_how, ownAheadMs, answer, expected) => {
    const { time } = start(ownAheadMs)
    time.update(answer)
    expect(time.skew).toMatchObject(expected)
  })

  it('expires nothing after a time jump until the jump has lasted an hour, and follows a correction immediately', () => {
    const { time, pass } = start(0)
    time.update(told(NOW, NOW, 1))
    for (let minute = 1; minute <= 60; minute++) {
      pass(60_000)
      time.update(told(NOW + 8 * 24 * HOUR_MS + minute * 60_000, undefined, 1))
      expect([time.atLeast(), time.atMost()]).toEqual([NOW + minute * 60_000, NOW + 8 * 24 * HOUR_MS + minute * 60_000])
    }
    pass(60_000)
    time.update(told(NOW + 9 * 24 * HOUR_MS))
    expect(time.atLeast()).toBe(NOW + 9 * 24 * HOUR_MS)
    time.update(told(NOW))
    expect([time.atLeast(), time.atMost()]).toEqual([NOW, NOW])
  })

  it.each([-2 * HOUR_MS, -10_000, 10_000, 2 * HOUR_MS])('estimates the time of the cluster if the local clock is off by %i ms', (offMs) => {
    const { time } = start(offMs)
    time.update(told(NOW))
    expect([time.now(), time.agreed()]).toEqual([NOW, NOW])
  })

  it.each([-HOUR_MS, -500, 0, 500, HOUR_MS])('allows for the transit time of a report if the local clock is off by %i ms', (offMs) => {
    const { time } = start(offMs)
    time.update(told(NOW - 40))
    expect(time.now() + time.lagMaxMs).toBeGreaterThanOrEqual(NOW)
    expect(time.now() + time.lagMaxMs).toBeLessThanOrEqual(NOW + Math.min(Math.abs(offMs), 1000))
  })

  it.each([
    ['at startup', []],
    ['later', [told(NOW)]],
  ])('does not count it as a jump when a slow clock is outvoted %s', (_when, earlier) => {
    const { time } = start(0)
    for (const report of [...earlier, told(NOW - HOUR_MS, NOW, 2)]) time.update(report)
    expect([time.atLeast(), time.now(), time.agreed()]).toEqual([NOW - HOUR_MS, NOW - HOUR_MS, undefined])
    time.update(told(NOW))
    expect(time.atLeast()).toBe(NOW)
  })

  it('counts it as a jump when two clocks move ahead one after the other', () => {
    const { time } = start(0)
    for (const report of [told(NOW, NOW, 2), told(NOW, NOW + HOUR_MS, 2), told(NOW + HOUR_MS, undefined, 2)]) time.update(report)
    expect(time.atLeast()).toBe(NOW)
  })

  it('does not let a slow heartbeat move the upper bound into the past, nor a wrong local clock into the future', () => {
    const { time, pass } = start(0)
    pass(300)
    time.update(told(NOW))
    expect([time.atLeast(), time.atMost()]).toEqual([NOW, NOW + 300])
    const ahead = start(5000).time
    ahead.update(told(NOW))
    expect(ahead.atMost()).toBe(NOW)
  })

  it('keeps the upper bound when heartbeats are delayed by seconds, so that delayed records do not become due early', () => {
    const { time, pass } = start(0)
    time.update(told(NOW))
    pass(25_000)
    time.update(told(NOW + 300))
    expect([time.atLeast(), time.atMost()]).toEqual([NOW + 300, NOW + 25_000])
    pass(3000)
    time.update(told(NOW + 25_000))
    expect(time.atMost()).toBe(NOW + 28_000)
  })

  it('keeps the steady time when a heartbeat is delayed, even if that lowers only one bound', () => {
    for (const atMostMs of [NOW + 300, NOW + 3000]) {
      const { time, pass } = start(0)
      time.update(told(NOW))
      pass(3000)
      time.update(told(NOW + 300, atMostMs))
      expect(time.steady()).toBe(NOW + 2970)
      time.update(told(NOW + 3000))
      expect(time.steady()).toBe(NOW + 3000)
    }
  })

  it('does not take the steady time from a clock that is ahead, or from a forward jump', () => {
    const { time, stepOwnClock } = start(20_000)
    expect(time.steady()).toBe(NOW + 20_000)
    time.update(told(NOW, NOW + 20_000, 2))
    expect(time.steady()).toBe(NOW)
    stepOwnClock(HOUR_MS)
    time.update(told(NOW + HOUR_MS))
    expect(time.steady()).toBe(NOW)
  })

  it('sets the steady time back at once if all clocks were corrected, and gradually if only another one was', () => {
    const all = start(HOUR_MS)
    all.time.update(told(NOW + HOUR_MS))
    all.stepOwnClock(-HOUR_MS)
    all.time.update(told(NOW))
    expect(all.time.steady()).toBe(NOW)
    const { time, pass } = start(5000)
    time.update(told(NOW + 5000))
    time.update(told(NOW, NOW + 5000, 2))
    pass(500_000)
    expect(time.steady()).toBe(NOW + 500_000)
  })

  it('stops using a local clock that has jumped ahead, or that stays ahead of the reports', () => {
    const jumped = start(0)
    jumped.time.update(told(NOW))
    jumped.stepOwnClock(5000)
    expect(jumped.time.atMost()).toBe(NOW)
    const { time, pass } = start(0)
    time.update(told(NOW))
    time.update(told(NOW - 5000))
    pass(30_000)
    time.update(told(NOW + 25_000))
    expect(time.atMost()).toBe(NOW + 25_000)
  })

  it('does not report skew for heartbeat latency, or for the only clock in the cluster', () => {
    const { time } = start(20_000)
    time.update(told(NOW))
    expect(time.skew).toBeUndefined()
    const alone = start(2 * HOUR_MS).time
    alone.update(told(NOW, NOW, 1))
    expect(alone.skew).toBeUndefined()
  })
})
