import { expect, it } from 'vitest'
import { FollowerTimes } from '../../controller/quorum/follower-times.ts'
import { describeObservers } from '../../controller/quorum/quorum-changes.ts'
import { clusterOf, idOf } from './fixtures.ts'
import { voter } from './quorum-fixtures.ts'

it('records when a follower was last caught up, even while the log keeps growing', () => {
  let nowMs = 0
  const times = new FollowerTimes({ monotonic: () => nowMs })
  const after = (position: number, leaderEnd: number): unknown => {
    nowMs += 100
    times.recordContact(2, position, leaderEnd)
    return times.agesOf(2).caughtUpAgeMs
  }
  expect([after(3, 5), after(5, 8), after(6, 9), after(9, 9)]).toEqual([undefined, 100, 200, 0])
  nowMs += 50
  expect(times.agesOf(2)).toEqual({ contactAgeMs: 50, caughtUpAgeMs: 50 })
  times.clear()
  expect(times.agesOf(2)).toEqual({})
})

it('lists the nodes outside the quorum that have sent a heartbeat as observers', () => {
  const image = clusterOf(3)
  const times = new FollowerTimes({ monotonic: () => 0 })
  for (const nodeId of [1, 2]) times.recordContact(nodeId, image.version - 2, image.version)
  expect(describeObservers(image, [voter(1)], times)).toEqual([{ nodeId: 2, directoryId: idOf(2002), lag: 2, contactAgeMs: 0 }])
})
