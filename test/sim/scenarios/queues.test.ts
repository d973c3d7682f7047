/** Queue behavior with delayed messages, crashing processes and clock skew. */
import { describe, expect, it, vi } from 'vitest'
import type { Job } from '../../../client/queue/types.ts'
import type { SimNode } from '../node.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const LEASE_MS = 2000
const HOUR_MS = 3_600_000

interface Crew {
  /** Started jobs, as `worker offset attempt`. */
  readonly begun: string[]
  readonly work: (name: string, handler?: (job: Job<Buffer, Buffer>, context: { readonly signal: AbortSignal }) => unknown) => void
}

function crewOf(s: Scenario, leaseMs = LEASE_MS): Crew {
  const begun: string[] = []
  return {
    begun,
    work: (name, handler) => {
      const { tm } = s.cluster.openClient(name)
      void tm.queue(TOPIC, { group: 'crew' }).work(
        (job, context) => {
          begun.push(`${name} ${job.offset} ${job.attempt}`)
          return handler?.(job, context)
        },
        { lease: leaseMs },
      )
    },
  }
}

/**
 * Advances virtual time in small steps until `isTrue` holds. A node imports the queue modules on first use, and under Vitest that takes
 * real time, so each step waits for pending imports.
 */
async function until(s: Scenario, isTrue: () => boolean): Promise<void> {
  const untilMs = s.cluster.time.nowMs + 60_000
  while (!isTrue()) {
    if (s.cluster.time.nowMs > untilMs) throw new Error('not within a minute')
    await s.advance(20)
    await vi.dynamicImportSettled()
  }
}

const forever = (): Promise<never> => new Promise(() => {})

describe('a worker', () => {
  it('does not start a job whose lease expired while the response was in flight', () =>
    play({}, async (s) => {
      const { begun, work } = crewOf(s)
      const late = s.cluster.network.hold(({ to, path, isAnswer }) => to === 'a' && isAnswer && path === '/tidemark.v1.Queues/WorkStream')
      work('a')
      await s.advance(1000)
      await s.send(1)
      await until(s, () => late.count > 0)
      work('b', forever)
      await until(s, () => begun.length > 0)
      late.release()
      await s.advance(1000)
      expect(begun).toEqual(['b 0 2'])
    }))

  it('resends a lost acknowledgement within the lease, although a long poll on its stream has a later deadline', () =>
    play({}, async (s) => {
      const { begun, work } = crewOf(s, 9000)
      work('a')
      await until(s, () => s.cluster.leaderOf('__queue_state') !== undefined)
      await s.advance(1000)
      let sentCount = 0
      s.cluster.network.hold(({ from, path }) => from === 'a' && path.endsWith('/WorkStream') && begun.length > 0 && sentCount++ === 0)
      await s.send(1)
      await s.advance(6000)
      expect(await s.cluster.run(s.admin.queues.describe({ topic: TOPIC }))).toMatchObject([{ completed: 1 }])
      expect(begun).toEqual(['a 0 1'])
    }))

  it('that starts during an outage waits for longer than the request timeout', () =>
    play({}, async (s) => {
      const { begun, work } = crewOf(s)
      await s.send(1)
      s.cluster.isSupervised = () => false
      for (const node of s.cluster.nodes) node.kill()
      work('a')
      await s.advance(100_000)
      for (const node of s.cluster.nodes) node.start()
      await until(s, () => begun.length > 0)
      expect(begun).toEqual(['a 0 1'])
    }))

  it('that stops releases a job whose response was in flight, without using an attempt', () =>
    play({}, async (s) => {
      const { begun, work } = crewOf(s, HOUR_MS)
      const stop = new AbortController()
      const stopped = s.cluster.openClient('a').tm.queue(TOPIC, { group: 'crew' }).work(forever, { lease: HOUR_MS, signal: stop.signal })
      await until(s, () => s.cluster.leaderOf('__queue_state') !== undefined)
      await s.advance(1000)
      const late = s.cluster.network.hold(({ to, path, isAnswer }) => to === 'a' && isAnswer && path === '/tidemark.v1.Queues/WorkStream')
      await s.send(1)
      await until(s, () => late.count > 0)
      stop.abort()
      await s.advance(100)
      late.release()
      await s.cluster.run(stopped)
      work('b')
      await until(s, () => begun.length > 0)
      expect(begun).toEqual(['b 0 1'])
    }))
})

describe('a job that crashes its worker', () => {
  it('is the only dead letter, although suspects of other partitions reach the worker together with it', () =>
    play({}, async (s) => {
      await s.cluster.run(s.admin.createTopic('wide', { partitions: 4, replicas: 3 }))
      const records = Array.from({ length: 12 }, (_, at) => ({ value: `${at}`, partition: at % 4 }))
      await s.cluster.run(s.cluster.openClient('p').tm.producer().send('wide', records))
      const done = new Set<string>()
      let crashCount = 0
      const hire = (): void => {
        const { tm, process } = s.cluster.openClient(`w${crashCount}`)
        const handler = async ({ value }: Job<Buffer, Buffer>): Promise<void> => {
          // The poison job crashes the worker before any concurrent job finishes.
          await new Promise<void>((resolve) => void process.timers.after(String(value) === '1' ? 200 : 400, resolve))
          if (String(value) !== '1') return void done.add(String(value))
          crashCount++
          process.kill()
          s.cluster.time.after(100, hire)
          await forever()
        }
        void tm.queue('wide', { group: 'crew' }).work(handler, { concurrency: 12, lease: 1000, retry: { attempts: 2 } })
      }
      hire()
      await until(s, () => done.size === 11 && s.countOf('queue.dead-letters') > 0)
      await s.advance(1000)
      const queues = await s.cluster.run(s.admin.queues.describe({ topic: 'wide' }))
      expect(queues.map(({ completed, deadLettered }) => [completed, deadLettered]).join(' ')).toBe('3,0 2,1 3,0 3,0')
      expect(crashCount).toBe(2)
    }))
})

describe.each(['work', 'receive'] as const)('suspects in %s', (method) => {
  /** Creates a topic in which partition 0 has `count` suspects. */
  async function withSuspects(s: Scenario, count: number) {
    await s.cluster.run(s.admin.createTopic('wide', { partitions: 3, replicas: 3 }))
    const producer = s.cluster.openClient('p').tm.producer()
    const send = (partition: number, length: number) =>
      s.cluster.run(
        producer.send(
          'wide',
          Array.from({ length }, () => ({ value: 'job', partition })),
        ),
      )
    await send(0, count)
    for (const name of ['x', 'y']) {
      const { tm, process } = s.cluster.openClient(name)
      const started: unknown[] = []
      void tm.queue('wide', { group: 'crew' }).work((job) => started.push(job) && forever(), { concurrency: 100, lease: LEASE_MS })
      await until(s, () => started.length === count)
      process.kill()
    }
    return send
  }

  /** Starts the worker `a`, whose jobs take 100 ms, and returns the partitions of the jobs that it has finished. */
  function startWorker(s: Scenario, onJob: (partition: number) => void): number[] {
    const { tm, process } = s.cluster.openClient('a')
    const queue = tm.queue('wide', { group: 'crew' })
    const finished: number[] = []
    const handle = async ({ partition }: Job<Buffer, Buffer>): Promise<void> => {
      onJob(partition)
      await new Promise<void>((resolve) => void process.timers.after(100, resolve))
      finished.push(partition)
    }
    const receive = async (): Promise<void> => {
      for await (const job of queue.receive({ max: 10, lease: LEASE_MS })) await handle(job).then(() => void job.ack().catch(() => {}))
    }
    void (method === 'work' ? queue.work(handle, { concurrency: 10, lease: LEASE_MS, onError() {} }) : receive())
    return finished
  }

  function cutOff(s: Scenario, partition: number): void {
    const leader = s.cluster.leaderOf('wide', partition)?.host
    s.cluster.network.hold(({ from, to, path }) => from === 'a' && to === leader && path === '/tidemark.v1.Queues/WorkStream')
  }

  it('wait for an acknowledgement to an unreachable leader only until its lease has expired', () =>
    play({}, async (s) => {
      const send = await withSuspects(s, 5)
      await send(1, 1)
      const finished = startWorker(s, (partition) => partition === 1 && cutOff(s, 1))
      await s.advance(3 * LEASE_MS)
      expect(finished).toEqual([1, 0, 0, 0, 0, 0])
    }))

  it('whose leader is unreachable delay other jobs only until their leases have expired', () =>
    play({}, async (s) => {
      const send = await withSuspects(s, 5)
      const finished = startWorker(s, () => {})
      await s.advance(LEASE_MS / 2)
      cutOff(s, 0)
      await s.advance(LEASE_MS)
      await send(1, 3)
      await s.advance(2 * LEASE_MS)
      expect(finished).toEqual([1, 1, 1])
    }))
})

describe('records that reuse the offsets of lost records', () => {
  it.each([1, 6])('are delivered after an unclean election (%s new, 3 lost)', (newCount) =>
    play(
      { nodeCount: 5, controllerCount: 3, replicas: 2, configs: { 'min.insync.replicas': '1' }, config: { replicaLagMaxMs: 500 } },
      async (s) => {
        const { begun, work } = crewOf(s)
        await s.place(4, 5)
        await s.send(5)
        s.node(5).kill()
        await until(s, () => s.state.isr.length === 1)
        await s.send(3)
        work('a')
        await until(s, () => begun.length === 8)
        s.node(4).kill()
        await until(s, () => s.state.leader === -1)
        s.node(5).start()
        await until(s, () => s.node(5).isUp)
        s.acceptLoss()
        await s.cluster.run(s.admin.cluster.electLeaders([{ topic: TOPIC }], { unclean: true }))
        await until(s, () => s.cluster.partitionOf(s.node(5), TOPIC)?.isLeader === true)
        const producer = s.cluster.openClient('p2').tm.producer()
        for (let at = 0; at < newCount; at++) await s.cluster.run(producer.send(TOPIC, { value: `other ${at}` }))
        const places = Array.from({ length: newCount }, (_, at) => 5 + at)
        await until(s, () => begun.length >= 8 + newCount)
        expect(begun.slice(8)).toEqual(places.map((offset) => `a ${offset} 1`))
      },
    ),
  )
})

describe("ordering: 'latest'", () => {
  it('runs the newest remaining record of a key after an unclean election lost the record that superseded it', () =>
    play(
      { nodeCount: 5, controllerCount: 3, replicas: 2, configs: { 'min.insync.replicas': '1' }, config: { replicaLagMaxMs: 500 } },
      async (s) => {
        await s.place(4, 5)
        const { tm } = s.cluster.openClient('a')
        const producer = tm.producer()
        const send = (value: string) => s.cluster.run(producer.send(TOPIC, { key: 'k', value }))
        const started: string[] = []
        const running = Promise.withResolvers<void>()
        const handler = ({ value }: Job<Buffer, Buffer>): Promise<void> => {
          started.push(String(value))
          return running.promise
        }
        void tm.queue(TOPIC, { group: 'crew' }).work(handler, { ordering: 'latest', concurrency: 2, lease: HOUR_MS })
        await send('first')
        await until(s, () => started.length === 1)
        for (const value of ['old', 'remaining']) await send(value)
        s.node(5).kill()
        await until(s, () => s.state.isr.length === 1)
        await send('lost')
        await s.advance(1000)
        expect(await s.cluster.run(s.admin.queues.describe({ topic: TOPIC }))).toMatchObject([{ superseded: 2 }])
        s.node(4).kill()
        await until(s, () => s.state.leader === -1)
        s.node(5).start()
        await until(s, () => s.node(5).isUp)
        s.acceptLoss()
        await s.cluster.run(s.admin.cluster.electLeaders([{ topic: TOPIC }], { unclean: true }))
        running.resolve()
        await until(s, () => started.length === 2)
        expect(started).toEqual(['first', 'remaining'])
      },
    ))
})

describe('a rate limit', () => {
  /** Starts workers on a topic with a backlog in each partition. Returns the times at which jobs start. */
  async function startsOf(s: Scenario, rate: string, workerCount: number, concurrency: number, workMs: () => number): Promise<number[]> {
    await s.cluster.run(s.admin.createTopic('wide', { partitions: 4, replicas: 3 }))
    const records = Array.from({ length: 2000 }, (_, at) => ({ value: '', partition: at % 4 }))
    await s.cluster.run(s.cluster.openClient('p').tm.producer().send('wide', records))
    const starts: number[] = []
    for (let count = 0; count < workerCount; count++) {
      const { tm, process } = s.cluster.openClient(`w${count}`)
      const handler = (): Promise<void> => {
        starts.push(s.cluster.time.nowMs)
        return new Promise((resolve) => void process.timers.after(workMs(), resolve))
      }
      void tm.queue('wide', { group: 'crew' }).work(handler, { concurrency, limits: { rate } })
    }
    await until(s, () => starts.length > 0)
    return starts
  }

  const mostWithin = (starts: readonly number[], ms: number): number =>
    Math.max(...starts.map((fromMs) => starts.filter((atMs) => atMs >= fromMs && atMs < fromMs + ms).length))

  it('holds across workers and partitions while every node fails in turn', () =>
    play({}, async (s) => {
      const starts = await startsOf(s, '60/m', 3, 8, () => 1)
      for (const node of s.cluster.nodes) {
        node.kill()
        const count = starts.length
        await until(s, () => starts.length >= count + 6)
        node.start()
        await until(s, () => s.cluster.isWhole)
        await s.advance(3000)
      }
      expect(mostWithin(starts, 500)).toBeLessThanOrEqual(2)
      expect(mostWithin(starts, 10_000)).toBeLessThanOrEqual(11)
      expect(mostWithin(starts, 10_000)).toBeGreaterThanOrEqual(9)
    }))

  describe('on many partitions', () => {
    const PARTITIONS = 16

    async function fill(s: Scenario): Promise<void> {
      await s.cluster.run(s.admin.createTopic('wide', { partitions: PARTITIONS, replicas: 3 }))
      const records = Array.from({ length: 20 * PARTITIONS }, (_, at) => ({ value: '', partition: at % PARTITIONS }))
      await s.cluster.run(s.cluster.openClient('p').tm.producer().send('wide', records))
    }

    function startWorker(s: Scenario, rate: string, workMs = 0) {
      const { tm, process } = s.cluster.openClient(`w${rate}`)
      const [starts, partitions, abort] = [[] as number[], [] as number[], new AbortController()]
      const handler = ({ partition }: Job<Buffer, Buffer>): Promise<void> => {
        starts.push(s.cluster.time.nowMs)
        partitions.push(partition)
        return new Promise((resolve) => void process.timers.after(workMs, resolve))
      }
      const working = tm.queue('wide', { group: 'crew' }).work(handler, { limits: { rate }, signal: abort.signal })
      const stop = (): Promise<void> => {
        abort.abort()
        return s.cluster.run(working)
      }
      return { starts, partitions, stop }
    }

    async function timeUntilStart(s: Scenario, starts: readonly number[]): Promise<number> {
      const [count, fromMs] = [starts.length, s.cluster.time.nowMs]
      await until(s, () => starts.length > count)
      return s.cluster.time.nowMs - fromMs
    }

    it('continues within a few intervals after a restart, a failover and a lowered rate, and holds meanwhile', () =>
      play({}, async (s) => {
        await fill(s)
        const first = startWorker(s, '30/m')
        await until(s, () => first.starts.length >= 3)
        for (const node of s.cluster.nodes) node.kill()
        for (const node of s.cluster.nodes) node.start()
        await until(s, () => s.cluster.isWhole)
        expect(await timeUntilStart(s, first.starts)).toBeLessThan(8000)
        s.node(1).kill()
        for (let count = 0; count < 3; count++) expect(await timeUntilStart(s, first.starts)).toBeLessThan(8000)
        await first.stop()
        const second = startWorker(s, '20/m')
        for (let count = 0; count < 5; count++) expect(await timeUntilStart(s, second.starts)).toBeLessThan(8000)
        expect(mostWithin([...first.starts, ...second.starts], 6000)).toBeLessThanOrEqual(4)
        expect(mostWithin(second.starts, 8500)).toBeLessThanOrEqual(4)
      }))

    it.each([
      ['10/s', 0, 100],
      ['1/s', 2000, 2000],
    ])('serves the partitions in turn at %s with jobs of %s ms, one every %s ms', (rate, workMs, everyMs) =>
      play({}, async (s) => {
        await fill(s)
        const { starts, partitions } = startWorker(s, rate, workMs)
        await until(s, () => starts.length >= 4)
        await until(s, () => starts.length >= 4 + PARTITIONS)
        expect(new Set(partitions).size).toBe(PARTITIONS)
        expect((starts.at(-1)! - starts[3]!) / (starts.length - 4)).toBeLessThan(everyMs * 1.1)
      }),
    )
  })

  it('is reached by workers that are often busy', () =>
    play({}, async (s) => {
      const starts = await startsOf(s, '1/s', 5, 1, () => 3500)
      await s.advance(20_000)
      expect(starts.length).toBeGreaterThanOrEqual(19)
      expect(starts.length).toBeLessThanOrEqual(21)
    }))

  it('allows no burst when a slow worker becomes fast', () =>
    play({}, async (s) => {
      let workMs = 900
      const starts = await startsOf(s, '100/s', 1, 4, () => workMs)
      await s.advance(2000)
      workMs = 0
      await s.advance(3000)
      expect(mostWithin(starts, 1000)).toBeLessThanOrEqual(110)
      expect(mostWithin(starts, 1000)).toBeGreaterThanOrEqual(50)
    }))
})

describe('a job', () => {
  it('is delivered promptly if the coordinator that leased it dies before responding', () =>
    play({ config: { queues: { max: 10, leases: 10, unfinished: 10, statePartitions: 1, dedupeIds: 1000 } } }, async (s) => {
      const { begun, work } = crewOf(s, 10 * 60_000)
      work('a')
      await until(s, () => s.cluster.leaderOf('__queue_state') !== undefined)
      const keeper = s.cluster.leaderOf('__queue_state') as SimNode
      if (s.leader === keeper) await s.lead((s.followers[0] as SimNode).nodeId)
      await s.send(1)
      await until(s, () => begun.length === 1)
      const unheard = s.cluster.network.hold(({ path, isAnswer }) => path === '/tidemark.v1.QueueCoordinator/Decide' && isAnswer)
      await s.send(1)
      await until(s, () => unheard.count > 0)
      keeper.kill()
      unheard.release()
      await until(s, () => begun.length === 2)
      expect(begun).toEqual(['a 0 1', 'a 1 1'])
    }))

  it.each([HOUR_MS, -HOUR_MS])('keeps its lease when a node whose clock is %s ms off takes over the queue', (offMs) =>
    play({ config: { queues: { max: 10, leases: 10, unfinished: 10, statePartitions: 1, dedupeIds: 1000 } } }, async (s) => {
      const { begun, work } = crewOf(s)
      await s.send(1)
      work('a', forever)
      await until(s, () => begun.length > 0)
      work('b')
      for (let count = 0; count < 3; count++) {
        const keeper = s.cluster.leaderOf('__queue_state')
        if (keeper === undefined) throw new Error('nobody keeps the queue')
        for (const node of s.cluster.nodes) if (node !== keeper && node.life !== undefined) node.life.process.wallOffsetMs = offMs
        keeper.kill()
        await until(s, () => ![undefined, keeper].includes(s.cluster.leaderOf('__queue_state')))
        keeper.start().process.wallOffsetMs = offMs
        await until(s, () => s.cluster.isWhole && s.cluster.stateOf('__queue_state')?.isr.length === 3)
      }
      const beginMs = s.cluster.time.nowMs
      await until(s, () => s.cluster.time.nowMs > beginMs + 5000)
      expect(begun).toEqual(['a 0 1'])
    }),
  )
})

describe('a retry backoff', () => {
  it('is not prolonged by a new coordinator whose clock is an hour behind', () =>
    play({ config: { queues: { max: 10, leases: 10, unfinished: 10, statePartitions: 1, dedupeIds: 1000 } } }, async (s) => {
      await s.send(1)
      const jobs = s.cluster.openClient('a').tm.queue(TOPIC, { group: 'crew' }).receive()
      let retriedCount = 0
      void Array.fromAsync(jobs, (job) => job.retry({ after: '10s' }).then(() => retriedCount++))
      await until(s, () => retriedCount === 1)
      const retriedMs = s.cluster.time.nowMs
      for (const { life } of s.cluster.nodes) if (life !== undefined) life.process.wallOffsetMs = -HOUR_MS
      await s.advance(1000)
      s.cluster.leaderOf('__queue_state')?.kill()
      await until(s, () => retriedCount === 2)
      expect(s.cluster.time.nowMs - retriedMs).toBeGreaterThanOrEqual(10_000)
    }))
})

describe('a coordinator whose followers crash', () => {
  it('stops although its retention check waits for a commit', () =>
    play({ config: { retentionCheckMs: 1000 } }, async (s) => {
      s.acceptDeletion()
      const ledState = (node: SimNode) =>
        [...(node.life?.inside?.broker()?.partitions.open() ?? [])].find(
          ({ topic, isLeader, highWatermark }) => topic === '__queue_state' && isLeader && highWatermark > 0,
        )
      const { begun, work } = crewOf(s, HOUR_MS)
      work('a', forever)
      await s.send(20)
      await until(s, () => begun.length > 0)
      const coordinator = s.cluster.nodes.find(ledState) as SimNode
      await s.lead(coordinator.nodeId)
      await s.cluster.run(s.admin.deleteRecords(TOPIC, 0, 20n))
      await s.until('the expired jobs are being committed', () => ledState(coordinator)?.isWaiting === true)
      for (const follower of s.followers) follower.kill()
      let isStopped = false
      void coordinator.stop().then(() => (isStopped = true))
      await s.until('the node has stopped', () => isStopped)
    }))
})
