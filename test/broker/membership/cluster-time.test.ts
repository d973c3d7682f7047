import { describe, expect, it } from 'vitest'
import { ClusterTime } from '../../../broker/membership/cluster-time.ts'
import { silentLog } from '../../../runtime/node.ts'

const NOW = 1_800_000_000_000
const HOUR_MS = 3_600_000

function start(ownAheadMs: number) {
  let monotonic = 100
  const clock = { now: () => NOW + ownAheadMs + monotonic - 100, monotonic: () => monotonic }
  const time = new ClusterTime({ clock, log: silentLog })
  return { time, pass: (ms: number) => void (monotonic += ms) }
}

const told = (atLeastMs: number, atMostMs = atLeastMs, clockCount = 3) => ({ atLeastMs, atMostMs, clockCount })

describe('the time on a node', () => {
  it('is not known until a controller has told it: nothing is old enough for anything, and what happens is noted by the own clock', () => {
    const { time } = start(HOUR_MS)
    time.update(undefined)
    expect([time.atLeast(), time.atMost(), time.skew]).toEqual([undefined, NOW + HOUR_MS, undefined])
  })

  it('goes on from what was told last, whatever the own clock says, also when a controller does not know it any more', () => {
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
  ])('says when the own clock %s', (_how, ownAheadMs, answer, expected) => {
    const { time } = start(ownAheadMs)
    time.update(answer)
    expect(time.skew).toMatchObject(expected)
  })

  it('lets nothing go by a time that has come out of nowhere until it has lasted an hour, and takes it back at once', () => {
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

  it('does not let a slow heartbeat move the upper bound into the past, nor a wrong local clock into the future', () => {
    const { time, pass } = start(0)
    pass(300)
    time.update(told(NOW))
    expect([time.atLeast(), time.atMost()]).toEqual([NOW, NOW + 300])
    const ahead = start(5000).time
    ahead.update(told(NOW))
    expect(ahead.atMost()).toBe(NOW)
  })

  it('makes nothing of what a heartbeat takes on its way, nor of the only clock there is', () => {
    const { time } = start(20_000)
    time.update(told(NOW))
    expect(time.skew).toBeUndefined()
    const alone = start(2 * HOUR_MS).time
    alone.update(told(NOW, NOW, 1))
    expect(alone.skew).toBeUndefined()
  })
})
