/** A cluster without faults. */
import { describe, expect, it } from 'vitest'
import { watchEnds } from '../workload.ts'
import { GroupReader } from './group-reader.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const MINUTES = 3
/** Deadline for a record to be acknowledged and consumed. */
const SOON_MS = 500

/** Checks that all records sent so far are acknowledged and consumed within `SOON_MS`. */
async function checkProgress(s: Scenario, reader: GroupReader): Promise<void> {
  const { length } = s.history.sends
  await s.advance(SOON_MS)
  const late = s.history.sends.slice(0, length).filter(({ outcome }) => outcome !== 'ok')
  expect(late, 'sends that are not acknowledged').toEqual([])
  expect(reader.next).toBeGreaterThanOrEqual(length)
}

describe('a cluster without faults', () => {
  it(`stalls no producer or consumer, returns only valid offsets and loses nothing for ${MINUTES} minutes`, () =>
    play({ seed: 4, configs: { 'segment.ms': '20s' } }, async (s) => {
      const { leaderEpoch } = s.state
      s.follow()
      watchEnds(s.cluster, [TOPIC], 1000)
      for (const name of ['p1', 'p2']) s.producer(name).start([TOPIC], 250)
      const reader = new GroupReader(s)
      for (let minute = 0; minute < MINUTES; minute++) {
        reader.begin()
        for (let round = 0; round < 4; round++) {
          await s.advance(15_000 - SOON_MS)
          await checkProgress(s, reader)
        }
        await s.cluster.run(reader.end())
      }
      expect(s.history.acknowledgedCount).toBeGreaterThan(MINUTES * 500)
      expect(s.state, 'nobody was taken for dead').toMatchObject({ leaderEpoch, isr: s.state.replicas })
    }))
})
