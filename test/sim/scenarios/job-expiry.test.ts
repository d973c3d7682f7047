/** A job whose expiry time passes between its lease and its delivery. */
import { describe, expect, it } from 'vitest'
import { STATE, withJobs } from './job-fixture.ts'
import { TOPIC } from './scenario.ts'

const HELD_MS = 1500

describe.each(['stays slow', 'is killed'])('a job that is leased by a coordinator that then %s', (fault) => {
  it.each([
    { name: 'fails if it has become overdue', expires: 500, result: /^JOB_FAILED.*overdue/, attempts: [] },
    { name: 'keeps its first attempt if it has time left', expires: '100d', result: /^job$/, attempts: [1] },
  ])('$name', ({ expires, result, attempts }) =>
    withJobs({ queues: { statePartitions: 1 } }, async (s, jobs) => {
      const [leader, coordinator, controller] = s.nodesByController as [number, number, number]
      await s.place(leader, coordinator, controller)
      const started: number[] = []
      jobs.work(TOPIC, async ({ value, attempt }) => {
        if (value === 'job') started.push(attempt)
      })
      await jobs.result(await jobs.add('warm-up', { partition: 0, expires: '1h' }))
      await jobs.place(STATE, 0, [coordinator, controller, leader])
      await jobs.result(await jobs.add('warm-up', { partition: 0, expires: '1h' }))
      await s.advance(1000)

      const responses = s.holdCalls(leader, 'QueueCoordinator/Decide', 'answered to')
      const id = await jobs.add('job', { partition: 0, expires })
      await s.advance(200)
      expect(await s.cluster.run(jobs.app.tm.admin.queues.describe({ topic: TOPIC }))).toMatchObject([{ leased: 1 }, { leased: 0 }])
      await s.advance(HELD_MS)
      if (fault === 'is killed') s.node(coordinator).kill()
      responses.release()

      expect(await jobs.result(id)).toMatch(result)
      expect(started).toEqual(attempts)
    }),
  )
})
