/** Clock skew and paused processes. Timeouts must not depend on the wall clock. */
import { describe, expect, it } from 'vitest'
import { nodeHealth } from '../../../broker/monitoring/operations/health.ts'
import { createRequestContext } from '../../broker/records/operations/support.ts'
import { SIM_CONFIG } from '../cluster.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS

/** Returns the health warnings of each node. */
function clockWarnings(s: Scenario): string[][] {
  return s.cluster.nodes.map((node) => {
    const broker = node.life?.inside?.broker()
    if (broker === undefined) return ['gone']
    const { isHealthy, warnings } = nodeHealth(createRequestContext(), broker)
    return isHealthy ? warnings.map(({ message }) => message) : ['not healthy']
  })
}

describe('a wall clock', () => {
  it.each([
    ['an hour ahead', HOUR_MS],
    ['an hour back', -HOUR_MS],
  ])('E11 that jumps %s on each node in turn causes no fencing, failover, deletion or rejected write', (_how, jumpMs) =>
    play({}, async (s) => {
      await s.send(5)
      s.follow()
      const { leaderEpoch } = s.state
      const { nodes } = s.cluster.image
      const controller = s.cluster.activeController?.nodeId
      for (const node of s.cluster.nodes) {
        const { process } = node.life ?? {}
        if (process !== undefined) process.wallOffsetMs = jumpMs
        await s.send(5)
        // Wait longer than the session timeout, the election timeout and the maximum replica lag.
        await s.advance(5000)
        await s.send(5)
      }
      expect(s.state).toMatchObject({ leaderEpoch, isr: expect.toSatisfy((isr: number[]) => isr.length === 3) })
      expect(s.cluster.activeController?.nodeId).toBe(controller)
      expect(s.cluster.image.nodes).toEqual(nodes)
      expect(s.replicaOn(s.leader).log.logStartOffset).toBe(0)
      expect(s.replicaOn(s.leader).highWatermark).toBe(35)
    }),
  )
})

describe('a wall clock that is days off', () => {
  it.each([
    // Wait 65 s, so that the periodic check that expires groups after a week without members runs.
    ['ahead of', 8, 65_000],
    ['behind', -8, 5000],
  ])('%s the others, on each node in turn as leader, deletes nothing, rejects nothing and causes a health warning', (how, days, forMs) =>
    play({ config: { retentionCheckMs: 500, groups: { ...SIM_CONFIG.groups, offsetsRetentionMs: 7 * DAY_MS } } }, async (s) => {
      await s.send(5)
      await s.cluster.run(s.admin.groups.resetOffsets('idle', 'earliest', { topics: [{ topic: TOPIC }] }))
      for (const [at, node] of s.cluster.nodes.entries()) {
        const { process } = node.life ?? {}
        if (process !== undefined) process.wallOffsetMs = days * DAY_MS
        await s.lead(node.nodeId)
        await s.send(5)
        await s.advance(forMs)
        expect(s.cluster.nodes.map((one) => s.replicaOn(one).log.logStartOffset)).toEqual([0, 0, 0])
        const said = clockWarnings(s)
        expect(said.map(({ length }) => length)).toEqual([0, 1, 2].map((index) => (index === at ? 1 : 0)))
        expect(said[at]).toEqual([expect.stringContaining(`the clock of node ${node.nodeId} is 8 days ${how} those of the other nodes`)])
        if (process !== undefined) process.wallOffsetMs = 0
      }
      expect(s.state.isr).toHaveLength(3)
      expect((await s.cluster.run(s.admin.groups.list())).map(({ group, offsetCount }) => [group, offsetCount])).toEqual([['idle', 1]])
    }),
  )

  it('deletes nothing on a node that becomes leader right after it starts', () =>
    play({ config: { retentionCheckMs: 100 } }, async (s) => {
      await s.send(5)
      for (const { nodeId } of s.cluster.nodes) {
        s.node(nodeId).kill()
        s.node(nodeId).start().process.wallOffsetMs = 8 * DAY_MS
        await s.until('it is in sync again', () => s.state.isr.includes(nodeId) && s.state.isr.length === 3)
        await s.lead(nodeId)
        await s.advance(2000)
        expect(s.cluster.nodes.map((one) => s.replicaOn(one).log.logStartOffset)).toEqual([0, 0, 0])
        s.node(nodeId).kill()
        s.node(nodeId).start()
        await s.until('it is in sync again', () => s.state.isr.includes(nodeId) && s.state.isr.length === 3)
      }
    }))
})

describe('retention', () => {
  it('is decided by the leader, and all replicas adopt its log start offset', () =>
    play({ config: { retentionCheckMs: 500 }, configs: { 'retention.ms': '1m' } }, async (s) => {
      s.acceptLoss()
      await s.send(5)
      await s.advance(58_000)
      expect(s.replicaOn(s.leader).log.logStartOffset).toBe(0)
      await s.until('all have let go of them', () => s.cluster.nodes.every((one) => s.replicaOn(one).log.logStartOffset === 5))
    }))
})

describe("a replica whose log start offset is higher than its leader's", () => {
  it('must fetch the missing records before it rejoins the ISR, as when an older version deleted them because of clock skew', () =>
    play({}, async (s) => {
      s.cluster.oracles.expectsError = (_nodeId, event) => event === 'replica.incomplete'
      await s.send(5)
      const [follower] = s.followers
      await s.cluster.run(s.replicaOn(follower).log.deleteRecordsBefore(5))
      await s.until('it is not in sync', () => !s.state.isr.includes(follower.nodeId))
      await s.until('it is in sync again', () => s.state.isr.length === 3)
      expect(s.replicaOn(follower).log).toMatchObject({ logStartOffset: 0, logEndOffset: 5 })
      await s.lead(follower.nodeId)
      await s.send(5)
    }))

  it('stays in the ISR if retention is about to delete those records, as when the previous leader already did', () =>
    play({ config: { retentionCheckMs: 600_000 }, configs: { 'retention.ms': '1m' } }, async (s) => {
      s.acceptLoss()
      await s.send(5)
      const { partitionEpoch } = s.state
      const [follower] = s.followers
      await s.advance(58_000)
      await s.cluster.run(s.replicaOn(follower).log.deleteRecordsBefore(5))
      await s.advance(5000)
      expect(s.state.partitionEpoch).toBe(partitionEpoch)
      expect(s.replicaOn(follower).log.logStartOffset).toBe(5)
      await s.send(5)
    }))
})

describe('a paused node', () => {
  it('E10 loses leadership during a five-second pause, acknowledges nothing when it resumes, and rejoins the ISR', () =>
    play({ nodeCount: 4 }, async (s) => {
      const [a, b, c] = s.nodesByController as [number, number, number]
      await s.place(a, b, c)
      s.follow()
      s.producer().start(['orders'], 20)
      await s.advance(500)
      const old = s.replicaOn(s.node(a))
      const before = old.highWatermark
      s.node(a).life?.process.pause()
      await s.until('another leads', () => s.state.leader > 0 && s.state.leader !== a)
      await s.advance(5000)
      expect(old.highWatermark).toBe(before)
      s.node(a).life?.process.resume()
      await s.untilInSync(a, b, c)
      expect(s.replicaOn(s.node(a)).isLeader).toBe(false)
    }))
})
