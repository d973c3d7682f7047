/** The timing of priorities and batches, and their behavior when nodes and workers fail. */
import { describe, expect, it, vi } from 'vitest'
import { type Job, type PriorityOptions, RateLimited } from '../../../client/index.ts'
import { play, type Scenario } from './scenario.ts'

/** Advances virtual time until `isTrue` holds, and waits for the modules that nodes import on first use. */
async function until(s: Scenario, isTrue: () => boolean, stepMs = 20): Promise<void> {
  const untilMs = s.cluster.time.nowMs + 90_000
  while (!isTrue()) {
    if (s.cluster.time.nowMs > untilMs) throw new Error('not within 90 s')
    await s.advance(stepMs)
    await vi.dynamicImportSettled()
  }
}

/** Creates the topics `H` and `l` with jobs. */
async function fill(s: Scenario, counts: { readonly H: number; readonly l: number }, partitions = 3) {
  const producer = s.cluster.openClient('p').tm.producer()
  const send = async (topic: string, length: number) => {
    const records = Array.from({ length }, (_, at) => ({ value: `${topic}${at}`, partition: at % partitions }))
    if (length > 0) await s.cluster.run(producer.send(topic, records))
  }
  for (const [topic, count] of Object.entries(counts)) {
    await s.cluster.run(s.admin.createTopic(topic, { partitions, replicas: 3 }))
    await send(topic, count)
  }
  // Load the queue modules and coordinators before anything is timed.
  const { tm } = s.cluster.openClient()
  let isLoaded = false
  void tm.queue('l', { group: 'first' }).work(() => (isLoaded = true))
  await until(s, () => isLoaded)
  await s.cluster.run(tm.close())
  return send
}

function clientOf(s: Scenario, name?: string) {
  const { tm, process } = s.cluster.openClient(name)
  const sleep = (ms: number) => new Promise<void>((resolve) => void process.timers.after(ms, resolve))
  return { tm, process, sleep, high: tm.queue('H', { group: 'g' }), low: tm.queue('l', { group: 'g' }) }
}

/** Returns the topics of the jobs in the order of their starts. */
function serve(s: Scenario, options: PriorityOptions, workMs: (count: number) => number): string[] {
  const { tm, sleep, high, low } = clientOf(s, 'w')
  const started: string[] = []
  void tm.work([high, low], ({ topic }) => sleep(workMs(started.push(topic))), { onError() {}, ...options })
  return started
}

describe('priorities', () => {
  it.each([
    [{}, 1],
    [{}, 1500],
    [{ concurrency: 4 }, 300],
    [{ limits: { concurrency: 5 } }, 300],
  ])('drain the first queue before the second with %j and jobs of %s ms', (options, workMs) =>
    play({}, async (s) => {
      await fill(s, { H: 12, l: 6 })
      const started = serve(s, options, () => workMs)
      await until(s, () => started.length === 18)
      expect(started.join('')).toBe('H'.repeat(12) + 'l'.repeat(6))
    }),
  )

  it.each([
    [{}, 500],
    [{}, 35_000],
    [{ limits: { concurrency: 5 } }, 500],
  ])('start urgent jobs before prefetched ones with %j, after a job of %s ms', (options, workMs) =>
    play({}, async (s) => {
      const send = await fill(s, { H: 0, l: 200 })
      const started = serve(s, options, (count) => (count === 50 ? workMs : 2))
      await until(s, () => started.length === 50)
      await s.advance(workMs - 400)
      await send('H', 7)
      await until(s, () => started.length >= 58)
      expect(started.slice(50, 58).join('')).toBe('HHHHHHHl')
    }),
  )

  it.each([1, 700])('divide the starts by weight with jobs of %s ms, and an idle queue saves up no turns', (workMs) =>
    play({}, async (s) => {
      const send = await fill(s, { H: 0, l: 100 })
      const started = serve(s, { weights: [3, 1] }, (count) => (count === 10 ? 500 : workMs))
      await until(s, () => started.length === 10)
      await send('H', 100)
      await until(s, () => started.length >= 52)
      expect(started.slice(12, 52).filter((topic) => topic === 'l')).toHaveLength(10)
    }),
  )

  it('serve the second queue while a leader of the first does not respond', () =>
    play({}, async (s) => {
      await fill(s, { H: 300, l: 30 })
      const started = serve(s, {}, () => 400)
      await until(s, () => started.length === 3)
      s.cluster.network.cut('w', 'n2')
      await s.advance(8000)
      expect(started.length).toBeGreaterThan(8)
      s.cluster.network.heal()
    }))
})

it.each(['priorities', 'one queue'])('busy workers with %s leave a new job to an idle worker', (kind) =>
  play({}, async (s) => {
    const send = await fill(s, { H: 0, l: 1 })
    const producer = s.cluster.openClient().tm.producer()
    let startedCount = 0
    for (let count = 1; count <= 5; count++) {
      const { tm, sleep, high, low } = clientOf(s)
      const handler = () => sleep(1e6 + startedCount++)
      void (kind === 'priorities' ? tm.work([high, low], handler) : low.work(handler))
      await s.advance(2500)
      if (count > 1 && count < 5) await s.cluster.run(producer.send('l', { value: '', partition: 1 }))
    }
    expect(startedCount).toBe(4)
    await send(kind === 'priorities' ? 'H' : 'l', 1)
    await s.advance(200)
    expect(startedCount).toBe(5)
  }),
)

describe('sharedLimits', () => {
  function hire(s: Scenario, workerCount: number, options: PriorityOptions, workMs: (count: number) => number) {
    const crew = { order: '', startsMs: [] as number[], runningCount: 0, peakCount: 0 }
    for (let count = 0; count < workerCount; count++) {
      const { tm, sleep, high, low } = clientOf(s)
      const handler = async ({ topic }: Job<Buffer, Buffer>): Promise<void> => {
        crew.order += topic
        const ms = workMs(crew.startsMs.push(s.cluster.time.nowMs))
        crew.peakCount = Math.max(crew.peakCount, ++crew.runningCount)
        await sleep(ms)
        crew.runningCount--
      }
      tm.work([high, low], handler, { sharedLimits: true, lease: '60s', onError() {}, ...options }).catch(() => {})
    }
    return crew
  }

  describe.each([
    { workers: 2, concurrency: 4, partitions: 3, limits: { rate: '10/s' }, workMs: 20, intervalMs: 100 },
    { workers: 1, concurrency: 1, partitions: 1, limits: { rate: '1/s' }, workMs: 400, intervalMs: 1000 },
    { workers: 2, concurrency: 4, partitions: 1, limits: { concurrency: 2 }, workMs: 600, intervalMs: 300 },
    { workers: 3, concurrency: 1, partitions: 3, limits: { concurrency: 2 }, workMs: 600, intervalMs: 300 },
    { workers: 2, concurrency: 4, partitions: 1, limits: { concurrency: 2, rate: '20/s' }, workMs: 1000, intervalMs: 500 },
  ])('$limits for $workers workers of concurrency $concurrency', ({ workers, partitions, workMs, intervalMs, ...options }) => {
    it.each([
      ['in strict order', {}, 0, 0],
      ['by weight', { weights: [3, 1] }, 8, 12],
    ])('is used up, and divided %s', (_, order, lowMin, lowMax) =>
      play({}, async (s) => {
        const send = await fill(s, { H: 0, l: 90 }, partitions)
        const crew = hire(s, workers, { ...options, ...order }, () => workMs)
        await until(s, () => crew.order.length >= 4)
        await send('H', 48)
        await until(s, () => crew.order.length >= 66, 1000)
        const lowCount = crew.order.slice(10, 50).replaceAll('H', '').length
        const meanMs = ((crew.startsMs[64] ?? 0) - (crew.startsMs[4] ?? 0)) / 60
        expect(lowCount, crew.order).toBeGreaterThanOrEqual(lowMin)
        expect(lowCount, crew.order).toBeLessThanOrEqual(lowMax)
        expect(meanMs / intervalMs).toBeGreaterThan(0.98)
        expect(meanMs / intervalMs).toBeLessThan(1.25)
        if ('concurrency' in options.limits) expect(crew.peakCount).toBe(options.limits.concurrency)
      }),
    )
  })

  it('reaches but does not exceed the concurrency limit while every node is killed in turn', () =>
    play({}, async (s) => {
      await fill(s, { H: 400, l: 400 })
      const crew = hire(s, 3, { concurrency: 4, limits: { concurrency: 5 }, weights: [1, 1] }, (count) => (count % 8 === 1 ? 9000 : 400))
      await until(s, () => crew.runningCount >= 5)
      for (const node of s.cluster.nodes) {
        node.kill()
        await s.advance(8000)
        if (!node.isUp) node.start()
        const count = crew.order.length
        await until(s, () => s.cluster.isWhole && crew.order.length > count + 5 && crew.runningCount >= 5, 100)
      }
      expect(crew.peakCount).toBe(5)
    }))

  it.each(['is deleted', 'stops sharing'])('recovers the permits of a queue that %s', (change) =>
    play({}, async (s) => {
      const send = await fill(s, { H: 0, l: 9 }, 1)
      const [first, second, limits] = [clientOf(s), clientOf(s), { concurrency: 1 }]
      let order = ''
      const handler = ({ topic }: Job<Buffer, Buffer>) => new Promise(() => (order += topic))
      void first.tm.work([first.high, first.low], handler, { limits, sharedLimits: true, lease: '1h' })
      await until(s, () => order === 'l')
      first.process.kill()
      if (change === 'is deleted') await s.cluster.run(s.admin.deleteTopic('l'))
      else void second.low.work(() => second.sleep(10_000))
      await send('H', 1)
      void second.high.work(handler, { limits })
      await until(s, () => order.includes('H'), 1000)
    }),
  )

  it('pauses all queues and workers after RateLimited, including prefetched jobs', () =>
    play({}, async (s) => {
      await fill(s, { H: 60, l: 60 })
      const crew = hire(s, 1, { weights: [1, 1] }, (count) => {
        if (count === 30) throw new RateLimited('20s')
        return 2
      })
      await until(s, () => crew.order.length >= 30)
      await s.advance(1000)
      s.cluster.leaderOf('l')?.kill()
      const other = hire(s, 1, {}, () => 2)
      await s.advance(18_000)
      expect(crew.order + other.order).toHaveLength(30)
      await until(s, () => (crew.order + other.order).length === 121)
    }))
})

describe('a batch', () => {
  it('starts when it is full, or after `wait`, which may exceed the lease', () =>
    play({}, async (s) => {
      await fill(s, { H: 7, l: 1 })
      const batches: number[][] = []
      void clientOf(s).high.workBatch((jobs) => batches.push(jobs.map(({ attempt }) => attempt)), { size: 5, wait: '5s', lease: '2s' })
      await s.advance(4900)
      expect(batches.join(' ')).toBe('1,1,1,1,1')
      await s.advance(600)
      expect(batches.join(' ')).toBe('1,1,1,1,1 1,1')
    }))

  it('is acknowledged once although a leader dies while it runs', () =>
    play({}, async (s) => {
      await fill(s, { H: 30, l: 1 })
      const { high, sleep } = clientOf(s)
      const values: string[] = []
      void high.workBatch((jobs) => sleep(100 * values.push(...jobs.map(({ value }) => String(value)))), { size: 10, wait: '1s' })
      await until(s, () => values.length > 0)
      s.cluster.leaderOf('H')?.kill()
      await s.advance(45_000)
      expect([values.length, new Set(values).size]).toEqual([30, 30])
    }))
})

it.each(['priorities', 'batches'])('a job that crashes a worker with %s is the only dead letter', (kind) =>
  play({}, async (s) => {
    await fill(s, { H: 6, l: 6 })
    const done = new Set<string>()
    const hire = (): void => {
      const { tm, process, sleep, high, low } = clientOf(s)
      const handler = async ({ value }: Job<Buffer, Buffer>): Promise<void> => {
        await sleep(String(value) === 'H1' ? 200 : 400)
        if (String(value) !== 'H1') return void done.add(String(value))
        process.kill()
        s.cluster.time.after(100, hire)
        await new Promise(() => {})
      }
      const options = { concurrency: 12, lease: 1000, retry: { attempts: 2 } }
      void (kind === 'batches' ? high.workBatch((jobs) => Promise.all(jobs.map(handler)), options) : tm.work([high, low], handler, options))
    }
    hire()
    await until(s, () => done.size === (kind === 'batches' ? 5 : 11) && s.countOf('queue.dead-letters') > 0)
    await s.advance(1000)
    const queues = await s.cluster.run(s.admin.queues.describe({ group: 'g' }))
    expect(queues.reduce((sum, { deadLettered }) => sum + deadLettered, 0)).toBe(1)
  }),
)
