/** Limits, priorities and `RateLimited` while nodes and workers fail. */
import { describe, expect, it, vi } from 'vitest'
import { type Job, RateLimited, type WorkOptions } from '../../../client/index.ts'
import { SIM_CONFIG } from '../cluster.ts'
import { play, type Scenario } from './scenario.ts'

const PARTITIONS = 8

/** Advances virtual time until `isTrue` holds, and waits for the modules that nodes import on first use. */
async function until(s: Scenario, isTrue: () => boolean): Promise<void> {
  const untilMs = s.cluster.time.nowMs + 90_000
  while (!isTrue()) {
    if (s.cluster.time.nowMs > untilMs) throw new Error('not within 90 s')
    await s.advance(20)
    await vi.dynamicImportSettled()
  }
}

async function crewOf(s: Scenario, jobCount = 4000) {
  await s.cluster.run(s.admin.createTopic('wide', { partitions: PARTITIONS, replicas: 3 }))
  const producer = s.cluster.openClient('p').tm.producer()
  const send = (length: number, partition?: number) => {
    const records = Array.from({ length }, (_, at) => ({ value: '', partition: partition ?? at % PARTITIONS }))
    return s.cluster.run(producer.send('wide', records))
  }
  await send(jobCount)
  const crew = {
    send,
    hire,
    runningCount: 0,
    peakCount: 0,
    starts: [] as { atMs: number; partition: number; attempt: number; key: string }[],
  }
  function hire(options: WorkOptions, workMs: () => number) {
    const { tm, process } = s.cluster.openClient()
    const handler = async ({ partition, attempt, key }: Job<Buffer, Buffer>): Promise<void> => {
      crew.starts.push({ atMs: s.cluster.time.nowMs, partition, attempt, key: String(key) })
      const ms = workMs()
      crew.peakCount = Math.max(crew.peakCount, ++crew.runningCount)
      await new Promise<void>((resolve) => void process.timers.after(ms, resolve))
      crew.runningCount--
    }
    void tm.queue('wide', { group: 'crew' }).work(handler, { lease: '60s', onError() {}, ...options })
    return process
  }
  return crew
}

async function restartAll(s: Scenario): Promise<void> {
  for (const node of s.cluster.nodes) node.kill()
  for (const node of s.cluster.nodes) node.start()
  await until(s, () => s.cluster.isWhole)
}

describe('limits.concurrency', () => {
  it('counts the running jobs of a partition whose coordinator has restarted', () =>
    play({}, async (s) => {
      const crew = await crewOf(s, 0)
      await crew.send(2, 1)
      crew.hire({ concurrency: 4, limits: { concurrency: 2 } }, () => 30_000)
      await until(s, () => crew.runningCount === 2)
      for (const node of s.cluster.nodes) node.kill()
      for (const node of s.cluster.nodes) node.start()
      // A permit that is returned for only a moment can go to another partition.
      const heldCounts = new Set<number>()
      for (let ms = 0; ms < 3000; ms += 2) {
        await s.advance(2)
        const states = s.cluster.nodes.flatMap(({ life }) => life?.inside?.broker()?.queues.coordinator.states() ?? [])
        const holdings = states.find(({ state }) => state.progress?.shared !== undefined)?.state.progress?.shared?.holdings
        if (holdings !== undefined) heldCounts.add(holdings.reduce((sum, { count }) => sum + count, 0))
      }
      expect(heldCounts).toEqual(new Set([2]))
      await crew.send(2, 2)
      await until(s, () => crew.starts.length === 4)
      expect(crew.peakCount).toBe(2)
    }))

  it.each(['killed', 'isolated'])('is reached but not exceeded while every node is %s in turn', (fault) =>
    play({}, async (s) => {
      const crew = await crewOf(s)
      for (let count = 0; count < 3; count++)
        crew.hire({ concurrency: 4, limits: { concurrency: 5 } }, () => (crew.starts.length % 8 === 1 ? 9000 : 400))
      await until(s, () => crew.runningCount >= 5)
      for (const node of s.cluster.nodes) {
        if (fault === 'killed') node.kill()
        else s.cutApart(node.nodeId)
        await s.advance(10_000)
        if (fault === 'isolated') s.cluster.network.heal()
        else if (!node.isUp) node.start()
        const count = crew.starts.length
        await until(s, () => s.cluster.isWhole && crew.starts.length > count + 5 && crew.runningCount >= 5)
      }
      expect(crew.peakCount).toBe(5)
    }),
  )

  it('recovers the permits of a dead worker from partitions that have no more jobs, after a restart', () =>
    play({}, async (s) => {
      const crew = await crewOf(s, 3)
      const options = { concurrency: 8, limits: { concurrency: 3 }, lease: '5s' }
      const doomed = crew.hire(options, () => 1e6)
      await until(s, () => crew.runningCount === 3)
      doomed.kill()
      crew.runningCount = 0
      await restartAll(s)
      await s.advance(10_000)
      await s.cluster.run(s.admin.queues.purge({ topic: 'wide', group: 'crew' }))
      await crew.send(10, PARTITIONS - 1)
      crew.hire(options, () => 1e6)
      await until(s, () => crew.runningCount === 3)
      await s.advance(5000)
      expect(crew.starts.slice(3).map(({ partition }) => partition)).toEqual([7, 7, 7])
    }))

  it.each([2, 6])('serves the partitions in turn if a single worker runs one job at a time (seed %i)', (seed) =>
    play({ seed }, async (s) => {
      const crew = await crewOf(s, 10 * PARTITIONS)
      crew.hire({ concurrency: 1, limits: { concurrency: 1 } }, () => 3000)
      await until(s, () => crew.starts.length >= PARTITIONS)
      expect(new Set(crew.starts.map(({ partition }) => partition)).size).toBe(PARTITIONS)
    }),
  )

  it.each([
    [1, 1, { concurrency: 1 }, 3000],
    [6, 1, { concurrency: 3 }, 1000],
    [2, 8, { concurrency: 4 }, 1000],
    [2, 2, { concurrency: 4 }, 1000],
    [2, 8, { concurrency: 2, rate: '20/s' }, 2000],
  ])('keeps %s workers of concurrency %s busy under %j, and serves every partition', (workerCount, concurrency, limits, workMs) =>
    play({}, async (s) => {
      const crew = await crewOf(s)
      for (let count = 0; count < workerCount; count++) crew.hire({ concurrency, limits }, () => workMs)
      await until(s, () => crew.starts.length > 0)
      await s.advance(20 * workMs)
      expect(crew.peakCount).toBe(limits.concurrency)
      expect(crew.starts.length).toBeGreaterThanOrEqual(17 * limits.concurrency)
      // Under both limits, a free permit goes to whichever partition has the next time slot.
      if ('rate' in limits) await s.advance(40 * workMs)
      expect(new Set(crew.starts.map(({ partition }) => partition)).size).toBe(PARTITIONS)
    }),
  )
})

describe('limits.ratePerKey', () => {
  it('is exceeded by at most one slot in any minute, while every node is killed in turn', () =>
    play({}, async (s) => {
      const crew = await crewOf(s, 0)
      const records = Array.from({ length: 400 }, (_, at) => ({ key: `k${at % 4}`, value: '', partition: at % 2 }))
      await s.cluster.run(s.cluster.openClient().tm.producer().send('wide', records))
      for (let count = 0; count < 2; count++) crew.hire({ concurrency: 4, limits: { ratePerKey: '1/s' } }, () => 10)
      for (const node of s.cluster.nodes) {
        await s.advance(18_000)
        node.kill()
        await s.advance(4000)
        if (!node.isUp) node.start()
      }
      for (const starts of Map.groupBy(crew.starts, ({ key }) => key).values()) {
        const inMinute = starts.map(({ atMs }) => starts.filter((other) => other.atMs >= atMs && other.atMs < atMs + 60_000).length)
        expect(Math.max(...inMinute)).toBeGreaterThan(50)
        expect(Math.max(...inMinute)).toBeLessThanOrEqual(61)
      }
      expect(new Set(crew.starts.map(({ key }) => key)).size).toBe(4)
    }))
})

describe('priorities', () => {
  it('overtake a backlog after a restart, and a failover runs no finished job again', () =>
    play({ config: { queues: { ...SIM_CONFIG.queues, unfinished: 20 } } }, async (s) => {
      const crew = await crewOf(s, 0)
      await crew.send(60, 0)
      const urgent = { key: 'urgent', value: '', partition: 0, headers: { 'tidemark-job-priority': '1' } }
      await s.cluster.run(s.cluster.openClient().tm.producer().send('wide', [urgent, urgent]))
      await restartAll(s)
      crew.hire({ limits: { concurrency: 1 } }, () => (crew.starts.length < 5 ? 1000 : 0))
      await until(s, () => crew.starts.length === 4)
      await restartAll(s)
      await crew.send(1, 0)
      await until(s, () => crew.starts.length >= 63)
      await s.advance(2000)
      expect(crew.starts.flatMap(({ key }, at) => (key === 'urgent' ? at : []))).toEqual([0, 1])
    }))
})

describe('RateLimited', () => {
  it('pauses all workers and partitions for its duration, across failovers and a restart, and uses no attempt', () =>
    play({}, async (s) => {
      const crew = await crewOf(s, 60)
      let pausedMs = 0
      const workMs = (): number => {
        if (crew.starts.length !== 10) return 500
        pausedMs = s.cluster.time.nowMs
        throw new RateLimited('80s')
      }
      for (let count = 0; count < 2; count++) crew.hire({ concurrency: 2, retry: { attempts: 1 } }, workMs)
      await until(s, () => pausedMs > 0)
      await s.advance(3000)
      const count = crew.starts.length
      for (const node of s.cluster.nodes) {
        node.kill()
        await s.advance(3000)
        if (!node.isUp) node.start()
        await until(s, () => s.cluster.isWhole)
      }
      await restartAll(s)
      await until(s, () => crew.starts.length > count)
      expect(s.cluster.time.nowMs - pausedMs).toBeGreaterThanOrEqual(80_000)
      expect(s.cluster.time.nowMs - pausedMs).toBeLessThan(85_000)
      await until(s, () => crew.starts.length === 61)
      expect(crew.starts.filter(({ attempt }) => attempt > 1)).toEqual([])
    }))
})

describe('a coordinator that started while heartbeats were delayed', () => {
  it.each([
    ['pause', new RateLimited('20s')],
    ['backoff', new Error('failed')],
  ])('does not make its successor end a %s early', (_, error) =>
    play({}, async (s) => {
      const crew = await crewOf(s, 1)
      const delays = s.cluster.nodes.map(({ life }) => {
        const time = life!.inside!.broker()!.time
        const update = time.update.bind(time)
        return vi
          .spyOn(time, 'update')
          .mockImplementation((told) => update(told && { ...told, atLeastMs: told.atLeastMs - 3000, atMostMs: told.atMostMs - 3000 }))
      })
      await s.advance(1000)
      crew.hire({ retry: { backoff: '20s' } }, () => {
        if (crew.starts.length === 1) throw error
        return 0
      })
      await until(s, () => crew.starts.length === 1)
      for (const delay of delays) delay.mockRestore()
      await s.advance(3000)
      await restartAll(s)
      await until(s, () => crew.starts.length === 2)
      const waitedMs = crew.starts[1]!.atMs - crew.starts[0]!.atMs
      expect(waitedMs).toBeGreaterThan(19_900)
      expect(waitedMs).toBeLessThan(23_000)
    }),
  )
})
