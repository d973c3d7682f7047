/** Coordinators while the cluster time is corrected, or not known yet. */
import { describe, expect, it } from 'vitest'
import { STATE, withJobs } from './job-fixture.ts'
import { type Scenario, TOPIC } from './scenario.ts'

const HOUR_MS = 3_600_000

/** Restarts all nodes with their clocks set by `offsetOf`, so that none remembers the time. */
function restartAll(s: Scenario, offsetOf: (nodeId: number) => number): void {
  for (const node of s.cluster.nodes) node.kill()
  for (const node of s.cluster.nodes) node.start().process.wallOffsetMs = offsetOf(node.nodeId)
}

describe('a queue', () => {
  it('follows a correction of the clocks, and does not deliver a running job twice', () =>
    withJobs({}, async (s, jobs) => {
      restartAll(s, () => 2 * HOUR_MS)
      jobs.work(TOPIC, async ({ value }) => (value === 'running' ? new Promise(() => {}) : undefined))
      await jobs.add('running', { key: 'a' })
      await s.until('the job has started', () => jobs.started.length > 0)
      for (const { life } of s.cluster.nodes) if (life !== undefined) life.process.wallOffsetMs = 0
      await s.advance(3000)
      expect(await jobs.result(await jobs.add('new', { key: 'b', expires: '1h' }))).toBe('new')
      await s.advance(40_000)
      expect(jobs.started).toEqual(['running', 'new'])
    }))
})

describe('a coordinator whose clock is ahead', () => {
  it('expires no job and delivers no delayed record before it has the cluster time', () =>
    withJobs({ nodeCount: 5, controllerCount: 3 }, async (s, jobs) => {
      await jobs.add('delayed', { delay: '1h' })
      const stop = jobs.work()
      await jobs.result(await jobs.add('first'))
      stop()
      await s.advance(1000)
      const expiring = await jobs.add('expiring', { expires: '1h' })
      for (const topic of [STATE, '__scheduled'])
        for (const partition of s.cluster.image.topics.get(topic)?.partitions.keys() ?? []) await jobs.place(topic, partition, [1])
      // While these heartbeats are held, the controller has only its own clock and that of node 1.
      const holds = [2, 3, 4, 5].map((nodeId) => s.holdCalls(nodeId, 'Controller/Heartbeat', 'asked by'))
      const startCount = s.countOf('node.started', 1)
      restartAll(s, (nodeId) => (nodeId === 1 ? 2 * HOUR_MS : 0))
      jobs.work()
      await s.until('node 1 has started', () => s.countOf('node.started', 1) > startCount)
      await s.advance(1000)
      expect(s.node(1).life?.inside?.broker()?.time.atLeast()).toBeUndefined()
      for (const hold of holds) hold.release()
      expect(await jobs.result(expiring)).toBe('expiring')
      await s.advance(5000)
      expect(jobs.started).toEqual(['first', 'expiring'])
    }))
})
