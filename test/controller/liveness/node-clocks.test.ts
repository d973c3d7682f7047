import { describe, expect, it } from 'vitest'
import { NodeClocks } from '../../../controller/liveness/node-clocks.ts'
import { clusterOf } from '../fixtures.ts'

const NOW = 1_800_000_000_000
const DAY_MS = 86_400_000

/**
 * Computes the cluster time for nodes whose clocks are ahead by the given numbers of days. An undefined entry is a node that has not
 * reported its time.
 */
function timeBy(days: readonly (number | undefined)[], agreedMs?: number) {
  const clocks = new NodeClocks({ monotonic: () => 5000 }, () => agreedMs)
  days.forEach((ahead, index) => clocks.recordClock(index + 1, ahead === undefined ? undefined : NOW + ahead * DAY_MS))
  const time = clocks.time(clusterOf(days.length))
  return time && [(time.atLeastMs - NOW) / DAY_MS, (time.atMostMs - NOW) / DAY_MS, time.clockCount]
}

describe('cluster time', () => {
  it.each([
    ['one clock alone is all there is', [3], [3, 3, 1]],
    ['one of three is ahead', [8, 0, 0], [0, 0, 3]],
    ['one of three is behind', [0, -400, 0], [0, 0, 3]],
    ['two of five are ahead', [8, 0, 0, 9, 0], [0, 0, 5]],
    ['one of four is ahead', [0, 0, 0, 8], [0, 0, 4]],
    ['two disagree: it lies between them', [8, 0], [0, 8, 2]],
    ['one of three has not said, and the others disagree', [8, undefined, 0], [0, 8, 2]],
    ['one of three alone has said', [8, undefined, undefined], undefined],
    ['one of two alone has said', [undefined, 8], undefined],
  ])('when %s', (_what, days, expected) => {
    expect(timeBy(days)).toEqual(expected)
  })

  it.each([
    ['selects the earlier clock', [8, undefined, 0], [0, 0, 2]],
    ['selects the later clock', [-8, undefined, 0], [0, 0, 2]],
    ['selects neither if both are far from it', [-8, undefined, 8], [-8, 8, 2]],
    ['does not outvote a majority', [8, 8, 0], [8, 8, 3]],
  ])('of the past %s', (_what, days, expected) => {
    expect(timeBy(days, NOW + 100)).toEqual(expected)
  })

  it('still counts the clock of a silent node, but not that of a removed node', () => {
    let monotonic = 0
    const clocks = new NodeClocks({ monotonic: () => monotonic })
    for (const [nodeId, clockMs] of [
      [1, NOW + 8 * DAY_MS],
      [2, NOW],
      [3, NOW],
    ] as const)
      clocks.recordClock(nodeId, clockMs)
    monotonic = DAY_MS
    clocks.recordClock(1, NOW + 9 * DAY_MS)
    expect(clocks.time(clusterOf(3))).toEqual({ atLeastMs: NOW + DAY_MS, atMostMs: NOW + DAY_MS, clockCount: 3 })
    expect(clocks.time(clusterOf(1))).toMatchObject({ atLeastMs: NOW + 9 * DAY_MS, clockCount: 1 })
  })
})
