/** Job results while nodes crash, stall and are partitioned from the network. */
import { expect, it, vi } from 'vitest'
import { type Job, json } from '../../../client/index.ts'
import { streamOf } from '../../support/random.ts'
import { play, type Scenario } from './scenario.ts'

const JOBS = 150

/** Like `SimCluster.run`, but also lets the nodes import the queue modules, which takes real time. */
async function settle<T>(s: Scenario, promise: Promise<T>): Promise<T> {
  const outcomes: unknown[] = []
  void Promise.allSettled([promise]).then((outcome) => outcomes.push(outcome))
  for (const untilMs = s.cluster.time.nowMs + 180_000; outcomes.length === 0; await vi.dynamicImportSettled()) {
    if (s.cluster.time.nowMs > untilMs) throw new Error('not within three minutes')
    await s.advance(50)
  }
  return promise
}

it.for([1, 2])('every finished job keeps one outcome, which its waiter has seen (seed %i)', (seed) =>
  play({ seed }, async (s) => {
    const random = streamOf(seed, 'faults')
    await s.cluster.run(s.admin.createTopic('jobs', { partitions: 2, replicas: 3 }))
    const open = (name: string) => {
      const { tm, process } = s.cluster.openClient(name)
      return { tm, process, queue: tm.queue('jobs', { group: 'g', results: json<{ job: number; name: string; attempt: number }>() }) }
    }
    const { tm, queue } = open('submitter')
    const records = Array.from({ length: JOBS }, (_, at) => ({ value: `${at}`, partition: at % 2 }))
    const receipts = await settle(s, tm.producer().send('jobs', records))
    const outcomes = (of: typeof queue) => Promise.all(receipts.map((receipt) => of.result(receipt).catch(({ code }) => code)))
    const seen = outcomes(queue)
    const workers = ['a', 'b'].map((name) => {
      const worker = open(name)
      const run = async ({ value, attempt }: Job<Buffer, Buffer>) => {
        await new Promise<void>((resolve) => void worker.process.timers.after(500 + random() * 1500, resolve))
        return { job: Number(value), name, attempt }
      }
      void worker.queue.work(run, { concurrency: 4, lease: 2000, retry: { attempts: 1000 } })
      return worker
    })
    const cancelled = new Set<number>()
    const cancellations: Promise<unknown>[] = []
    for (let round = 0; round < 6; round++) {
      const [node, worker, job] = [s.node(1 + ((seed + round) % 3)), workers[round % 2]!, Math.floor(random() * JOBS)]
      await settle(s, new Promise<void>((resolve) => void s.cluster.time.after(1500 + random() * 1500, resolve)))
      cancellations.push(queue.cancel(receipts[job]!).then((isCancelled) => isCancelled && cancelled.add(job)))
      // A stalled worker loses its leases, and later reports results that must not replace those of the next attempt.
      worker.process.pause()
      if (round % 3 === 2) node.life?.process.pause()
      else node.kill()
      await s.advance(4000)
      worker.process.resume()
      if (round % 3 === 2) node.life?.process.resume()
      else node.start()
    }
    const results = await settle(s, seen)
    await settle(s, Promise.all(cancellations))
    expect(results.map((result) => result.job ?? result)).toEqual(records.map((_, at) => (cancelled.has(at) ? 'JOB_CANCELLED' : at)))
    const statuses = await settle(s, Promise.all(receipts.map((receipt) => queue.status(receipt))))
    for (const [at, { state, attempts }] of statuses.entries()) if (state === 'completed') expect(results[at].attempt).toBe(attempts)

    await s.advance(5000)
    const stored = await settle(s, Array.fromAsync(tm.consumer('jobs.g.results', { start: 'earliest', end: 'now' })))
    expect(stored.map(({ key }) => String(key)).sort()).toEqual(receipts.map(({ partition, offset }) => `${partition}-${offset}`).sort())
    for (const node of s.cluster.nodes) node.kill()
    for (const node of s.cluster.nodes) node.start()
    expect(await settle(s, outcomes(open('later').queue))).toEqual(results)
  }),
)

it('a coordinator that dies between writing results and indexing them leaves no duplicates', () =>
  play({ seed: 1 }, async (s) => {
    const { cluster } = s
    const { tm } = cluster.openClient('app')
    await cluster.run(s.admin.createTopic('jobs', { partitions: 1, replicas: 3 }))
    const queue = tm.queue('jobs', { group: 'g', results: 'string' })
    await settle(s, tm.producer().send('jobs', { value: 'first' }))
    void queue.work(({ value }) => String(value))
    await settle(s, queue.result({ partition: 0, offset: 0n }))
    await s.advance(3000)
    const topicId = cluster.image.topics.get('jobs.g.results')?.topicId ?? expect.unreachable()
    const coordinator = cluster.nodes.find(({ life }) => life?.inside?.broker()?.queues.coordinator.states().length)
    void tm.producer().send('jobs', { value: 'second' })
    expect(await cluster.until(() => cluster.oracles.committed(topicId, 0) === 2, 10_000)).toBe(true)
    coordinator!.kill()
    await s.advance(20_000)
    coordinator!.start()
    const stored = await settle(s, Array.fromAsync(tm.consumer('jobs.g.results', { start: 'earliest', end: 'now' })))
    expect(stored.map(({ value }) => String(value))).toEqual(['first', 'second'])
    expect(await settle(s, queue.result({ partition: 0, offset: 1n }))).toBe('second')
  }))
