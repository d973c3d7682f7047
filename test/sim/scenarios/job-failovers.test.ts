/** Job ids, deduplication and dependencies across failovers and unclean elections. */
import { describe, expect, it } from 'vitest'
import { Reject } from '../../../client/index.ts'
import { SCHEDULED_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { SIM_CONFIG } from '../cluster.ts'
import { openQueue } from '../pipelines/jobs/outcome.ts'
import { type Jobs, PARTS, STATE, withJobs } from './job-fixture.ts'
import { type Scenario, TOPIC } from './scenario.ts'

/** Submits a job to partition 0, with `add` or as an ordinary record, and waits for its result. */
async function complete(s: Scenario, jobs: Jobs, value: string, hasId: boolean, dedupe?: string): Promise<void> {
  const { tm } = jobs.app
  const record = { value, partition: 0, ...(dedupe && { headers: { 'tidemark-job-dedupe': dedupe } }) }
  const job = await (hasId ? jobs.add(value, { partition: 0, dedupe }) : s.cluster.run(tm.producer().send(TOPIC, record)))
  await s.until('the job has started', () => jobs.started.includes(value))
  expect(await s.cluster.run(openQueue(tm, TOPIC).result(job))).toBe(value)
}

describe('an unclean election that loses a job', () => {
  const [P0, FIRST] = [{ partition: 0 }, { partition: 0, dedupe: 'd' }]

  /** `lose` kills the worker, and removes the records that the script has added to partition 0. */
  const withLoss = (script: (s: Scenario, jobs: Jobs, lose: () => Promise<void>) => Promise<void>) =>
    withJobs(
      { nodeCount: 5, controllerCount: 3, replicas: 2, configs: { 'min.insync.replicas': '1' }, queues: { unfinished: 1 } },
      async (s, jobs) => {
        await s.place(4, 5)
        const kill = jobs.work(TOPIC, async ({ value }) => (value === 'fills the queue' ? new Promise(() => {}) : undefined))
        await jobs.result(await jobs.add('kept', P0))
        await s.until('the results topic exists', () => [...s.cluster.image.topics.keys()].some((name) => name.endsWith('.results')))
        for (const { name, partitions } of s.cluster.image.topics.values())
          for (const partition of partitions.keys()) if (name !== TOPIC || partition > 0) await jobs.place(name, partition, [1, 2, 3])
        s.node(5).kill()
        await s.untilInSync(4)
        await script(s, jobs, async () => {
          kill()
          s.node(4).kill()
          await s.until('there is no leader', () => s.state.leader === -1)
          s.node(5).start()
          await s.until('node 5 is up', () => s.node(5).isUp)
          s.acceptLoss()
          // The old producer would report the gap in its sequence numbers.
          jobs.app = s.cluster.openClient()
          await s.cluster.run(s.admin.cluster.electLeaders([{ topic: TOPIC }], { unclean: true }))
          await s.until('node 5 leads', () => s.cluster.partitionOf(s.node(5), TOPIC)?.isLeader === true)
        })
      },
    )

  it.for([true, false].flatMap((isAdmitted) => [0, 1].map((partition) => ({ isAdmitted, partition }))))(
    'lets the job run when it is resubmitted (admitted: $isAdmitted, to partition $partition)',
    ({ isAdmitted, partition }) =>
      withLoss(async (s, jobs, lose) => {
        const after = [await jobs.add('never runs', {}, PARTS)]
        if (!isAdmitted) await jobs.add('fills the queue', P0)
        const lost = await jobs.add('lost', { ...FIRST, after })
        await s.until('the id is claimed', () => jobs.options(-2)?.claimCount === 1)
        await jobs.untilBlocked(Number(isAdmitted))
        await lose()
        for (const value of ['other 1', 'other 2']) await jobs.add(value, P0)
        const again = await jobs.add('again', { ...FIRST, partition })
        // The other partition must not rely on the new leader having served a worker.
        if (partition === 1) s.cluster.network.hold(({ to, path }) => to === 'n5' && path.endsWith('/WorkStream'))
        jobs.work()
        expect(await jobs.result(again)).toBe('again')
        s.cluster.network.releaseAll()
        expect(await jobs.result(lost)).toMatch(/^UNKNOWN_JOB/)
      }),
  )

  it.for([true, false].flatMap((hasId) => [[], [0], [1]].map((deleted) => ({ hasId, deleted }))))(
    'does not give its duplicate the result of the job that reuses its offset (ids: $hasId, emptied partitions: $deleted)',
    ({ hasId, deleted }) =>
      withLoss(async (s, jobs, lose) => {
        await complete(s, jobs, 'lost', hasId, 'd')
        const duplicate = await jobs.add('duplicate', { ...FIRST, partition: 1 })
        expect(await jobs.result(duplicate)).toBe('lost')
        await lose()
        jobs.work()
        await complete(s, jobs, 'other', hasId)
        for (const partition of deleted) await s.cluster.run(s.admin.deleteRecords(TOPIC, partition, BigInt(2 - partition)))
        expect(await jobs.result(duplicate)).toMatch(/^UNKNOWN_JOB: .* lost/)
      }),
  )

  it('does not let its duplicate cancel the job that reuses its offset', () =>
    withLoss(async (s, jobs, lose) => {
      await jobs.add('lost', { ...FIRST, after: [await jobs.add('never runs', {}, PARTS)] })
      await jobs.untilBlocked(1)
      await jobs.add('duplicate', { ...FIRST, partition: 1 })
      await jobs.result(await jobs.add('behind the duplicate', { partition: 1 }))
      await lose()
      const other = await jobs.add('other', P0)
      const gate = Promise.withResolvers<void>()
      jobs.work(TOPIC, () => gate.promise)
      await s.until('the other job runs', () => jobs.started.includes('other'))
      const cancelled = openQueue(jobs.app.tm, TOPIC).cancel({ partition: 1, offset: 0 })
      expect(await s.cluster.run(cancelled.catch(({ code }) => code))).toBe('UNKNOWN_JOB')
      gate.resolve()
      expect(await jobs.result(other)).toBe('other')
    }))

  it('does not hide the job that reuses its offset while the queue has no workers', () =>
    withLoss(async (s, jobs, lose) => {
      for (const value of ['lost 1', 'lost 2']) await jobs.result(await jobs.add(value, P0))
      await lose()
      const after = [await jobs.add('immediate', P0), await jobs.add('delayed', { ...P0, delay: 1 })]
      await s.advance(2000)
      const dependent = await jobs.add('dependent', { after }, PARTS)
      for (const topic of [PARTS, TOPIC]) jobs.work(topic)
      expect(await jobs.result(dependent, PARTS)).toBe('dependent')
    }))

  it('fails its dependents, although the partition stays shorter than it was', () =>
    withLoss(async (_, jobs, lose) => {
      await jobs.add('fills the queue', P0)
      const lost = await jobs.add('lost', P0)
      const dependent = await jobs.add('dependent', { partition: 1, after: [lost] })
      await lose()
      jobs.work()
      expect(await jobs.result(lost)).toMatch(/^UNKNOWN_JOB/)
      expect(await jobs.result(dependent)).toContain(`its dependency ${lost} did not complete`)
    }))
})

describe('a failover', () => {
  it.for([true, false])('keeps the result of a duplicate after the records are deleted (the first job has an id: %s)', (hasId) =>
    withJobs({ queues: { statePartitions: 7 } }, async (s, jobs) => {
      await s.cluster.run(s.admin.growTopic(TOPIC, 5))
      jobs.work()
      await complete(s, jobs, 'first', hasId, 'd')
      // With several duplicates, some have another coordinator than the first job.
      const duplicates: string[] = []
      for (const partition of [1, 2, 3, 4]) duplicates.push(await jobs.add('duplicate', { partition, dedupe: 'd' }))
      for (const id of duplicates) await jobs.result(id)
      for (const partition of [0, 1]) await s.cluster.run(s.admin.deleteRecords(TOPIC, partition, 1n))
      s.cluster.leaderOf(TOPIC)?.kill()
      await s.advance(6000)
      for (const id of duplicates) expect(await jobs.result(id)).toBe('first')
    }),
  )

  it.for(['before', 'after'])('keeps a job behind the younger job of its key that has overtaken it (unblocked %s)', (when) =>
    withJobs({}, async (s, jobs) => {
      const gate = Promise.withResolvers<void>()
      const older = await jobs.add('older', { key: 'k', partition: 0, after: [await jobs.add('part', {}, PARTS)] })
      await jobs.add('younger', { key: 'k', partition: 0 })
      jobs.work(TOPIC, () => gate.promise)
      await s.until('the younger job runs', () => jobs.started.length > 0)
      if (when === 'after') s.cluster.leaderOf(STATE)?.kill()
      jobs.work(PARTS)
      await jobs.untilBlocked(0)
      if (when === 'before') s.cluster.leaderOf(STATE)?.kill()
      await s.advance(6000)
      expect(jobs.started).toEqual(['younger', 'part'])
      gate.resolve()
      expect(await jobs.result(older)).toBe('older')
    }),
  )

  it('does not let a deposed leader refuse a delayed job as out of sequence', () =>
    withJobs({}, async (s, jobs) => {
      const [deposed, ...others] = s.nodesByController as [number, number, number]
      const add = () => openQueue(jobs.app.tm, TOPIC).add('delayed', { partition: 0, delay: '1h' })
      await s.cluster.run(add())
      const shard =
        s.cluster.image.topics
          .get(SCHEDULED_TOPIC)
          ?.partitions.findIndex((_, at) => s.cluster.partitionOf(s.node(1), SCHEDULED_TOPIC, at)?.log.logEndOffset) ?? 0
      await jobs.place(SCHEDULED_TOPIC, shard, [deposed, ...others])
      await s.advance(500)
      s.cut(deposed, others)
      s.cluster.network.refuse('app', `n${deposed}`)
      await s.cluster.run(add())
      for (const nodeId of others) s.node(nodeId).kill()
      s.cluster.network.heal()
      const id = add().catch(String)
      await s.advance(8000)
      for (const nodeId of others) s.node(nodeId).start()
      expect(await s.cluster.run(id)).toMatch(/^j~/)
    }))

  it('does not let a deposed leader report a new job as unknown', () =>
    withJobs({}, async (s, jobs) => {
      await jobs.cancel(await jobs.add('first', { partition: 0 }))
      const [deposed, ...others] = s.nodesByController as [number, number, number]
      for (const topic of [TOPIC, STATE]) await jobs.place(topic, 0, [deposed, ...others])
      await s.advance(500)
      const reader = openQueue(s.cluster.openClient('reader', deposed).tm, TOPIC)
      await s.cluster.run(reader.status({ partition: 0, offset: 0 }))
      s.holdMetadata(deposed)
      const { admin } = s.cluster.openClient('operator', others[1]).tm
      await s.cluster.run(admin.cluster.reassign(TOPIC, 0, [...others, deposed]))
      await s.cluster.run(admin.cluster.electLeaders([{ topic: TOPIC }]))
      const writer = openQueue(s.cluster.openClient('writer', others[0]).tm, TOPIC)
      const id = await s.cluster.run(writer.add('new', { partition: 0 }))
      s.cluster.split(
        ['reader'],
        others.map((nodeId) => `n${nodeId}`),
      )
      const status = reader.status(id).catch(String)
      await s.advance(SIM_CONFIG.sessionTimeoutMs)
      s.cluster.network.heal()
      s.cluster.network.releaseAll()
      expect(await s.cluster.run(status)).toMatchObject({ state: 'waiting' })
    }))
})

it('a deposed coordinator does not confirm the retry of a failure that it has not seen', () =>
  withJobs({}, async (s, jobs) => {
    jobs.work(TOPIC, () => new Promise(() => {}))
    await jobs.add('running', { partition: 0 })
    await s.until('the job has started', () => jobs.started.length > 0)
    const { nodeId = 0, life } = s.cluster.leaderOf(STATE) ?? {}
    const others = [1, 2, 3].filter((other) => other !== nodeId)
    await jobs.place(TOPIC, 0, [nodeId, ...others])
    await s.advance(1000)
    s.cut(nodeId, others)
    const queueId = { group: 'g', topicId: s.cluster.image.topics.get(TOPIC)?.topicId ?? '', partition: 0 }
    const failed = { ...queueId, jobs: [{ offset: 0, failedMs: 1, letterOffset: 0 }], isResumption: false }
    // A response without a refusal would resolve the dead letter, although the job stays failed.
    await expect(s.cluster.run(Promise.resolve(life?.inside?.broker()?.queues.retries.revive(failed)))).rejects.toMatchObject({
      retriable: true,
    })
  }))

it('`resultsOf` does not wait forever for a retried dependency that needs the key of its job', () =>
  withJobs({ nodeCount: 1, replicas: 1, configs: { 'min.insync.replicas': '1' } }, async (_, jobs) => {
    const queue = openQueue(jobs.app.tm, TOPIC)
    const part = await jobs.add('part', { key: 'k' })
    const cleanup = await jobs.add('cleanup', { key: 'k', after: [part], ifDependencyFails: 'run' })
    jobs.work(TOPIC, async ({ value, attempt, resultsOf }) => {
      if (value === 'part') return attempt === 1 ? Promise.reject(new Reject('down')) : undefined
      await queue.retry(part)
      return resultsOf(queue).catch(({ code }) => code)
    })
    expect([await jobs.result(cleanup), await jobs.result(part)]).toEqual(['JOB_FAILED', 'part'])
  }))
