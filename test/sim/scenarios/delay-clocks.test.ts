/** Delays while one of three nodes is down, and the clocks of the other two disagree. */
import { describe, expect, it } from 'vitest'
import { openQueue } from '../pipelines/jobs/outcome.ts'
import { type Jobs, withJobs } from './job-fixture.ts'
import { type Scenario, TOPIC } from './scenario.ts'

const HOUR_MS = 3_600_000

/** Kills all nodes, so that none remembers the time. Starts two of them, the scheduler with a wrong clock. */
async function splitClocks(s: Scenario, jobs: Jobs, offsetMs: number) {
  const [wrong, right, down] = s.nodesByController as [number, number, number]
  for (const partition of s.cluster.image.topics.get('__scheduled')?.partitions.keys() ?? [])
    await jobs.place('__scheduled', partition, [wrong, right, down])
  for (const node of s.cluster.nodes) node.kill()
  s.node(right).start()
  const life = s.node(wrong).start()
  life.process.wallOffsetMs = offsetMs
  await s.until('the time is undecided', () => life.inside?.broker()?.time.skew?.kind === 'undecided')
  return { down, wrong }
}

describe.for([HOUR_MS, -HOUR_MS])('with a clock that is off by %i ms', (offsetMs) => {
  it('delivers no record early, and continues when the third node returns', () =>
    withJobs({}, async (s, jobs) => {
      await jobs.add('far', { delay: '30m' })
      const near = await jobs.add('near', { delay: '40s' })
      const { down } = await splitClocks(s, jobs, offsetMs)
      await s.advance(65_000)
      s.node(down).start()
      jobs.work()
      await s.until('a job has started', () => jobs.started.length > 0, 70_000)
      await jobs.result(near)
      expect(await s.cluster.run(s.admin.delayed.count(TOPIC))).toMatchObject({ waiting: 1 })
      expect(jobs.started).toEqual(['near'])
    }))

  it('keeps delays and expiry times when the controller fails, because its successor remembers the time', () =>
    withJobs({}, async (s, jobs) => {
      const [wrong, right, down] = s.nodesByController as [number, number, number]
      const { life } = s.node(wrong)
      if (life !== undefined) life.process.wallOffsetMs = offsetMs
      await jobs.add('far', { delay: '30m' })
      s.node(down).kill()
      await s.advance(10_000)
      const errorsMs = [wrong, right].map((id) => (s.node(id).life?.inside?.broker()?.time.atLeast() ?? 0) - s.cluster.time.nowMs)
      expect(Math.max(...errorsMs.map(Math.abs))).toBeLessThan(1000)
      jobs.work()
      expect(await jobs.result(await jobs.add('near', { delay: '5s', expires: '1m' }))).toBe('near')
      expect(jobs.started).toEqual(['near'])
    }))

  it('starts delays and schedules only when a majority agrees on the time', () =>
    withJobs({}, async (s, jobs) => {
      await jobs.add('first', { delay: '2h' })
      const { down, wrong } = await splitClocks(s, jobs, offsetMs)
      const { tm } = s.cluster.openClient('late', wrong)
      let acceptedCount = 0
      const requests = [
        tm.producer().send(TOPIC, { value: 'record', delay: '2h' }),
        openQueue(tm, TOPIC).add('job', { delay: '2h' }),
        tm.admin.schedules.create('yearly', { cron: '0 3 29 2 *', to: TOPIC, value: 'run' }),
      ].map((request) => request.then(() => acceptedCount++))
      await s.advance(3000)
      expect(acceptedCount).toBe(0)
      s.node(down).start()
      await s.cluster.run(Promise.all(requests))
      const waiting = await s.cluster.run(Array.fromAsync(s.admin.delayed.list(TOPIC)))
      expect(waiting.map(({ deliverAt }) => Math.round((Number(deliverAt) - s.cluster.time.nowMs) / HOUR_MS))).toEqual([2, 2, 2])
    }))
})
