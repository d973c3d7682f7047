/** A backlog limit under five times more load than the workers can handle, with and without failures. */
import { expect, it, vi } from 'vitest'
import { FULL_ACCESS } from '../../../broker/access/access.ts'
import { healthWarnings } from '../../../broker/backlogs/monitoring.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { QUEUE_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { sleep } from '../../../protocol/retry.ts'
import { pick, streamOf } from '../../support/random.ts'
import { play, type Scenario } from './scenario.ts'

const LIMIT = 100
const [WORKERS, JOB_MS] = [5, 200]
const PER_SECOND = (1000 * WORKERS) / JOB_MS

/** Like `Scenario.advance`, but also lets the nodes import modules, which takes real time. */
async function advance(s: Scenario, ms: number): Promise<void> {
  for (let doneMs = 0; doneMs < ms; doneMs += 100) await s.advance(100).then(vi.dynamicImportSettled)
}

function createJobs(s: Scenario, limit: number): Promise<unknown> {
  return s.cluster.run(s.admin.createTopic('jobs', { partitions: 1, replicas: 3, configs: { 'backlog.max.records': `${limit}` } }))
}

function warningsOf(s: Scenario): string[] | undefined {
  const broker = s.cluster.leaderOf('jobs')?.life?.inside?.broker()
  return broker?.backlogs && healthWarnings(FULL_ACCESS, broker).map(({ code }) => code)
}

/** Overloads a queue for as long as `during` runs, drains it, and checks that exactly the accepted jobs ran. */
async function overload(s: Scenario, during: () => Promise<void>) {
  const { cluster } = s
  await createJobs(s, LIMIT)
  const { tm, process } = cluster.openClient('app')
  const [acceptedMs, startedMs, errors] = [new Map<number, number>(), new Map<number, number>(), new Map<number, TidemarkError>()]
  const finished = new Set<number>()
  void tm.queue('jobs', { group: 'g', start: 'earliest' }).work(
    async ({ value }) => {
      startedMs.set(Number(value), cluster.time.nowMs)
      await sleep(JOB_MS, process.timers)
      finished.add(Number(value))
    },
    { concurrency: WORKERS, lease: 5000, retry: { attempts: 1000 } },
  )
  await advance(s, 3000)
  const producer = tm.producer({ deliveryTimeout: '1s' })
  let [sentCount, backlogMax] = [0, 0]
  const beganMs = cluster.time.nowMs
  const load = process.timers.every(1000 / (5 * PER_SECOND), () => {
    const job = sentCount++
    backlogMax = Math.max(backlogMax, acceptedMs.size - finished.size)
    producer.send('jobs', { value: `${job}` }).then(
      () => acceptedMs.set(job, cluster.time.nowMs),
      (error: unknown) => errors.set(job, TidemarkError.from(error)),
    )
  })
  await during()
  load.cancel()
  const perSecond = (1000 * finished.size) / (cluster.time.nowMs - beganMs)
  await s.until('every send has ended', () => acceptedMs.size + errors.size === sentCount)
  await s.until('every accepted job has run', () => acceptedMs.keys().every((job) => finished.has(job)), 60_000)
  const log = (await cluster.run(Array.fromAsync(tm.consumer('jobs', { start: 'earliest', end: 'now' })))).map(({ value }) => Number(value))
  expect(log.filter((job) => errors.get(job)?.outcome !== 'indeterminate')).toEqual([...acceptedMs.keys()])
  expect(backlogMax).toBeLessThanOrEqual(1.1 * LIMIT)
  await cluster.run(tm.close())
  const waitMs = Math.max(...Array.from(acceptedMs, ([job, ms]) => (startedMs.get(job) as number) - ms))
  return { perSecond, waitMs, errors: [...errors.values()] }
}

it('bounds the wait, keeps the workers busy, and predicts both the wait and the time until there is room', () =>
  play({}, async (s) => {
    const { perSecond, waitMs, errors } = await overload(s, async () => {
      await advance(s, 30_000)
      const described = s.admin.backlog('jobs')
      await advance(s, 1000)
      expect(((await described)[0]?.groups[0]?.expectedWaitMs ?? 0) / 1000).toBeCloseTo(LIMIT / PER_SECOND, 0)
    })
    expect(waitMs).toBeLessThanOrEqual((1500 * LIMIT) / PER_SECOND)
    expect(perSecond).toBeGreaterThan(0.9 * PER_SECOND)
    expect(new Set(errors.map(({ code, outcome }) => `${code} ${outcome}`))).toEqual(new Set(['BACKLOG_FULL failed']))
    // The backlog exceeds the limit by 1 to 10 jobs, which take 40 ms each.
    expect(errors.at(-1)?.retryAfterMs).toSatisfy((ms: number) => ms > 30 && ms < 500)
  }))

it.for([1, 2, 3])('keeps the limit and runs every accepted job while leaders and coordinators fail (seed %i)', (seed) =>
  play({ seed }, async (s) => {
    const random = streamOf(seed, 'faults')
    const { perSecond } = await overload(s, async () => {
      for (const topic of ['jobs', QUEUE_STATE_TOPIC, 'jobs', QUEUE_STATE_TOPIC]) {
        await advance(s, 6000)
        const victim = s.node(pick(random, s.cluster.image.topics.get(topic)?.partitions ?? []).leader)
        const isKilled = random() < 0.5
        if (isKilled) victim.losePower()
        else
          s.cut(
            victim.nodeId,
            [1, 2, 3].filter((id) => id !== victim.nodeId),
          )
        await advance(s, 4000)
        if (isKilled) victim.start()
        else s.cluster.network.heal()
      }
    })
    expect(perSecond).toBeGreaterThan(0.4 * PER_SECOND)
  }),
)

it('keeps the limit and warns while the progress is unavailable', () =>
  play({}, async (s) => {
    await overload(s, async () => {
      s.holdCalls(s.cluster.stateOf('jobs')?.leader ?? 0, 'QueueCoordinator/List', 'asked by')
      await advance(s, 20_000)
      expect(warningsOf(s)).toContain('BACKLOG_UNKNOWN')
      s.cluster.network.releaseAll()
      await advance(s, 8000)
      expect(warningsOf(s)).toEqual(['BACKLOG_NEAR_LIMIT'])
    })
  }))

it('reports a worker that is deadlocked on its own topic', () =>
  play({}, async (s) => {
    await createJobs(s, 1)
    const { tm } = s.cluster.openClient('app')
    const producer = tm.producer({ deliveryTimeout: '40s' })
    await s.cluster.run(producer.send('jobs', { value: 'parent' }))
    const onError = vi.fn<(error: unknown) => void>()
    void tm.queue('jobs', { group: 'g', start: 'earliest' }).work(() => producer.send('jobs', { value: 'child' }).catch(onError))
    await advance(s, 35_000)
    expect(warningsOf(s)).toEqual(['BACKLOG_NEAR_LIMIT', 'BACKLOG_STALLED'])
    await advance(s, 10_000)
    expect(String(onError.mock.calls[0])).toContain('deadlocked because they write to this topic')
    await s.cluster.run(tm.close())
  }))
