/** Deduplication, cancellations and dependencies over long waits and at their limits. */
import { describe, expect, it } from 'vitest'
import { queueKey } from '../../../broker/queues/state/queue-records.ts'
import { partitionForKey } from '../../../protocol/records/partitioner.ts'
import { openQueue } from '../pipelines/jobs/outcome.ts'
import { PARTS, STATE, withJobs } from './job-fixture.ts'
import { TOPIC } from './scenario.ts'

const HOUR_MS = 3_600_000
const ONE_NODE = { nodeCount: 1, replicas: 1 }

describe('deduplication', () => {
  it('keeps an id until a lagging partition has been read past a window of one day', () =>
    withJobs({ ...ONE_NODE, configs: { 'jobs.dedupe.window.ms': '1d' } }, async (s, jobs) => {
      const kill = jobs.work()
      await jobs.result(await jobs.add('first', { partition: 0, dedupe: 'd' }))
      kill()
      await jobs.skip(23 * HOUR_MS)
      await jobs.add('duplicate', { partition: 1, dedupe: 'd' })
      await jobs.skip(3 * HOUR_MS)
      const last = await jobs.add('last', { partition: 1 })
      jobs.work()
      await jobs.result(last)
      expect(jobs.started).toEqual(['first', 'last'])
      await s.until('the id is evicted', () => jobs.options(-2) === undefined)
    }))

  it.for(['fail', 'run'] as const)('fails a job in the cycle that a duplicate has closed (ifDependencyFails: %s)', (ifDependencyFails) =>
    withJobs(ONE_NODE, async (s, jobs) => {
      const [queue, parts] = [openQueue(jobs.app.tm, TOPIC), openQueue(jobs.app.tm, PARTS)]
      const delayed = await jobs.add('delayed', { dedupe: 'd', delay: '2s' })
      const middle = await s.cluster.run(jobs.app.tm.transaction((tx) => tx.add(parts, 'middle', { after: [delayed], ifDependencyFails })))
      await s.cluster.run(jobs.app.tm.transaction((tx) => tx.add(queue, 'last', { after: [middle], dedupe: 'd' })))
      for (const topic of [PARTS, TOPIC]) jobs.work(topic)
      expect(await jobs.result(middle, PARTS)).toMatch(/^JOB_FAILED: .* cycle/)
      expect(await jobs.result(delayed)).toContain(`its dependency ${middle} did not complete`)
      expect(jobs.started).toEqual([])
    }),
  )
})

it('the hourly sweep removes only the cancellations whose jobs will never be read', () =>
  // The session must outlast each skip, because a new coordinator waits an hour before it sweeps.
  withJobs({ ...ONE_NODE, config: { sessionTimeoutMs: 24 * HOUR_MS } }, async (s, jobs) => {
    for (const delay of ['1s', '1m', '5h']) await jobs.cancel(await jobs.add(delay, { partition: 0, delay }))
    await s.advance(3000)
    await s.cluster.run(s.admin.queues.purge({ topic: TOPIC, group: 'g' }))
    expect(jobs.options()?.cancelled.size).toBe(3)
    await jobs.skip(HOUR_MS / 2)
    await jobs.skip(HOUR_MS)
    expect(jobs.options()?.cancelled.size).toBe(2)
    await jobs.skip(4 * HOUR_MS)
    jobs.work()
    await jobs.result(await jobs.add('last', { partition: 0 }))
    expect(jobs.started).toEqual(['last'])
    expect(jobs.options()?.cancelled.size).toBe(0)
  }))

describe('QUEUE_JOBS_BLOCKED', () => {
  it('is reported after an hour, until the job is unblocked', () =>
    withJobs(ONE_NODE, async (_, jobs) => {
      await jobs.add('blocked', { partition: 0, after: [await jobs.add('part', {}, PARTS)] })
      const kill = jobs.work()
      await jobs.untilBlocked(1)
      kill()
      await jobs.skip(HOUR_MS - 60_000)
      expect(jobs.warnings).toBe('')
      await jobs.skip(60_000)
      expect(jobs.warnings).toMatch(/^QUEUE_JOBS_BLOCKED: the job at offset 0/)
      jobs.work(PARTS)
      await jobs.untilBlocked(0)
      expect(jobs.warnings).toBe('')
    }))

  it('is reported while one dependency cannot be looked up, although another one can', () =>
    withJobs({}, async (s, jobs) => {
      const down = s.node(3)
      await s.cluster.run(s.admin.growTopic(PARTS, 2))
      await jobs.place(PARTS, 0, [down.nodeId])
      const after = [await jobs.add('a', { partition: 0 }, PARTS), await jobs.add('b', { partition: 1 }, PARTS)]
      const id = await jobs.add('blocked', { partition: 0, after })
      down.kill()
      jobs.work()
      await s.until('the warning appears', () => /QUEUE_JOBS_BLOCKED: .* cannot be checked/.test(jobs.warnings), 30_000)
      down.start()
      await s.until('the warning ends', () => jobs.warnings === '')
      jobs.work(PARTS)
      expect(await jobs.result(id)).toBe('blocked')
    }))
})

it('at the limit on watched dependencies, a queue warns, and newer jobs take turns', () =>
  withJobs({ ...ONE_NODE, queues: { unfinished: 4 } }, async (s, jobs) => {
    const after: string[] = []
    for (let at = 0; at < 8; at++) after.push(await jobs.add('part', {}, PARTS))
    const wide = [await jobs.add('wide', { partition: 0, after }), await jobs.add('wide', { partition: 0, after })]
    const newer = await jobs.add('newer', { partition: 0, after: [await jobs.add('quick', { partition: 1 })] })
    jobs.work()
    await s.until('the warning appears', () => /QUEUE_LIMIT_REACHED: .* too many dependencies/.test(jobs.warnings))
    expect(await jobs.result(newer)).toBe('newer')
    jobs.work(PARTS)
    for (const id of wide) expect(await jobs.result(id)).toBe('wide')
    expect(jobs.warnings).toBe('')
  }))

it('a result is kept for a dependent job that is delayed beyond the retention, and deleted afterwards', () =>
  withJobs(ONE_NODE, async (s, jobs) => {
    let kill = jobs.work(PARTS)
    const part = await jobs.add('part', {}, PARTS)
    const id = await jobs.add('late', { after: [part], delay: '3d' })
    await s.advance(3000)
    kill()
    for (let day = 0; day < 6; day++) await jobs.skip(24 * HOUR_MS)
    kill = jobs.work(TOPIC, (job) => job.resultsOf(openQueue(jobs.app.tm, PARTS)).catch(String))
    expect(await jobs.result(id)).toBe('part')
    kill()
    await jobs.skip(24 * HOUR_MS)
    expect(await jobs.result(part, PARTS)).toMatch(/^RESULT_EXPIRED/)
  }))

it('a dependent job that is delivered later than the result is kept fails with that reason', () =>
  withJobs(ONE_NODE, async (s, jobs) => {
    const kill = jobs.work(PARTS)
    const part = await jobs.add('part', {}, PARTS)
    const id = await jobs.add('late', { after: [part], delay: '1h' })
    await s.advance(3000)
    kill()
    await jobs.skip(72 * HOUR_MS)
    await s.advance(10_000)
    jobs.work()
    expect(await jobs.result(id)).toContain(`the outcome of its dependency ${part} has expired`)
    expect(jobs.started).toEqual(['part'])
  }))

describe.each([
  { total: 'compacted', configs: { 'cleanup.policy': 'compact', 'max.compaction.lag.ms': '300', 'min.cleanable.dirty.ratio': '0' } },
  { total: 'expired', configs: { 'retention.ms': '3s', 'segment.ms': '1s', 'retention.hold.unfinished': 'false' } },
])('a blocked job whose record is $total', ({ total, configs }) => {
  it.for([false, true])('is counted, and fails its dependents (restart: %s)', (restarts) =>
    withJobs({ ...ONE_NODE, configs }, async (s, jobs) => {
      const blocked = await jobs.add('blocked', { key: 'k', partition: 0, after: [await jobs.add('part', {}, PARTS)] })
      const dependent = await jobs.add('dependent', { after: [blocked] }, PARTS)
      const kill = jobs.work()
      await jobs.result(await jobs.add('newer', { key: 'k', partition: 0 }))
      // Without workers, the leader drops its cached copy of the record.
      kill()
      await s.advance(25_000)
      if (restarts) {
        s.node(1).kill()
        s.node(1).start()
      }
      for (const topic of [PARTS, TOPIC]) jobs.work(topic)
      expect(await jobs.result(dependent, PARTS)).toContain(`its dependency ${blocked} did not complete`)
      await s.advance(1000)
      expect(await s.cluster.run(s.admin.queues.describe({ topic: TOPIC }))).toMatchObject([{ ready: 0, completed: 1, [total]: 1 }, {}])
    }),
  )
})

it('a partition that cannot check for duplicates reports it, and continues afterwards', () =>
  withJobs({ queues: { statePartitions: 7 } }, async (s, jobs) => {
    const kill = jobs.work()
    await jobs.result(await jobs.add('first', { partition: 0, dedupe: 'a' }))
    kill()
    const topicId = s.cluster.image.topics.get(TOPIC)?.topicId ?? ''
    const claims = partitionForKey('murmur3', Buffer.from(queueKey({ group: 'g', topicId, partition: -2 })), 7)
    await jobs.place(STATE, claims, [3])
    const id = await jobs.add('second', { partition: 0, dedupe: 'b' })
    const isReported = () =>
      [1, 2].some((nodeId) => s.node(nodeId).life?.inside?.broker()?.failingTasks.list()[0]?.task === 'deduplication')
    s.node(3).kill()
    jobs.work()
    await s.until('the failure is reported', isReported, 120_000)
    s.node(3).start()
    expect(await jobs.result(id)).toBe('second')
    expect(isReported()).toBe(false)
  }))

it('a delayed job keeps its custom id after a restart', () =>
  withJobs(ONE_NODE, async (s, jobs) => {
    const id = await jobs.add('first', { id: 'a', delay: '20s' })
    s.node(1).kill()
    s.node(1).start()
    await s.until('the node is up', () => s.cluster.isWhole)
    await jobs.add('second', { id: 'a' })
    jobs.work()
    expect(await jobs.result(id)).toBe('first')
  }))
