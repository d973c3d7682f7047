/** A job that is delivered under an advance lease has the same guarantees as any other. */
import { describe, expect, it } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { openAdvanceLease } from '../../../broker/queues/state/advance-lease.ts'
import type { AddOptions } from '../../../client/index.ts'
import { between, pick, streamOf } from '../../support/random.ts'
import { openQueue } from '../pipelines/jobs/outcome.ts'
import { finalCodeOf } from '../pipelines/jobs/workers.ts'
import { Jobs, STATE } from './job-fixture.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const QUEUE = { topic: TOPIC, group: 'g' }
const LEASE_MS = 6000
const WARM_UP = 'warm-up'

class Fixture {
  /** The started jobs, as `worker value attempt`. */
  readonly started: string[] = []
  readonly errors: unknown[] = []
  /** Ends the jobs whose value is `slow`. */
  readonly slow = Promise.withResolvers<void>()
  readonly jobs: Jobs
  readonly worker: ReturnType<Fixture['work']>
  readonly #s: Scenario

  constructor(s: Scenario) {
    this.#s = s
    this.jobs = new Jobs(s)
    this.worker = this.work('a')
  }

  get queue() {
    return openQueue(this.jobs.app.tm, TOPIC)
  }

  get lease() {
    const states = this.#s.cluster.leaderOf(STATE)?.life?.inside?.broker()?.queues.coordinator.states()
    return openAdvanceLease(states?.find(({ state }) => state.queueId.partition === 0)?.state.progress)
  }

  work(name: string) {
    const { tm, process } = this.#s.cluster.openClient(name)
    void openQueue(tm, TOPIC).work(
      async ({ value, attempt }) => {
        if (value !== WARM_UP) this.started.push(`${name} ${value} ${attempt}`)
        if (value === 'slow') await this.slow.promise
        return String(value)
      },
      { lease: LEASE_MS, concurrency: 4, onError: (error) => void this.errors.push(error) },
    )
    return process
  }

  /** Runs jobs until the leader holds an advance lease. */
  async untilLeased(): Promise<void> {
    for (let count = 0; this.lease === undefined; count++) {
      expect(count).toBeLessThan(50)
      await this.jobs.result(await this.jobs.add(WARM_UP))
    }
  }

  holdRounds() {
    return this.#s.holdCalls(this.#s.leader.nodeId, 'QueueCoordinator/Decide', 'asked by')
  }

  /** Starts a job of which the coordinator knows nothing until `rounds` is released. */
  async startUnreported() {
    const rounds = this.holdRounds()
    const id = await this.jobs.add('slow')
    await this.#s.until('the job runs', () => this.started.length > 0, 100)
    return { id, rounds }
  }
}

/** Starts with an advance lease. The partition leader, the coordinator and the active controller are three different nodes. */
function playLeased(script: (s: Scenario, f: Fixture) => Promise<void>, seed = 1): Promise<void> {
  return play({ seed, isShipped: true, config: { queues: { ...defaultNodeConfig().queues, statePartitions: 1 } } }, async (s) => {
    s.acceptDeletion()
    const [leader, coordinator, controller] = s.nodesByController as [number, number, number]
    await s.place(leader, coordinator, controller)
    const f = new Fixture(s)
    await s.until('the state topic exists', () => s.cluster.leaderOf(STATE) !== undefined)
    await f.jobs.place(STATE, 0, [coordinator, controller, leader])
    await s.advance(1000)
    await f.untilLeased()
    await script(s, f)
  })
}

describe('a job that the leader has delivered but not reported', () => {
  it.each(['leader', 'coordinator'])('keeps its lease and its id when the %s is killed', (role) =>
    playLeased(async (s, f) => {
      const { id, rounds } = await f.startUnreported()
      s.cluster.leaderOf(role === 'leader' ? TOPIC : STATE)?.kill()
      if (role === 'coordinator') rounds.release()
      f.work('b')
      f.slow.resolve()
      expect(await f.jobs.result(id)).toBe('slow')
      expect([f.started, f.errors]).toEqual([['a slow 1'], []])
    }),
  )

  it('counts its attempt when its worker and all nodes crash', () =>
    playLeased(async (s, f) => {
      const { rounds } = await f.startUnreported()
      f.worker.kill()
      for (const node of s.cluster.nodes) node.kill()
      rounds.release()
      for (const node of s.cluster.nodes) node.start()
      f.work('b')
      await s.until('the job is redelivered', () => f.started.length === 2, 60_000)
      expect(f.started).toEqual(['a slow 1', 'b slow 2'])
    }))

  it.each<[string, (s: Scenario, f: Fixture, id: string) => Promise<unknown>, object]>([
    ['its status', (_, f, id) => f.queue.status(id), { state: 'running', attempts: 1 }],
    ['the description of the queue', (s) => s.admin.queues.describe(QUEUE), [{ leased: 1 }]],
    ['a purge', (s, f, id) => s.admin.queues.purge(QUEUE).then(() => f.queue.status(id)), { state: 'running' }],
  ])('is running for %s', (_, request, expected) =>
    playLeased(async (s, f) => {
      const { id, rounds } = await f.startUnreported()
      s.cluster.time.after(500, () => rounds.release())
      expect(await s.cluster.run(request(s, f, id))).toMatchObject(expected)
    }),
  )

  it.each<[string, (s: Scenario) => Promise<unknown>, unknown]>([
    ['purge', (s) => s.admin.queues.purge(QUEUE), 'done'],
    ['reset', (s) => s.admin.queues.reset(QUEUE, 'latest'), 'NON_EMPTY_GROUP'],
  ])('survives a %s while the leader stays slow', (_, request, expected) =>
    playLeased(async (s, f) => {
      const { id, rounds } = await f.startUnreported()
      s.cluster.time.after(2500, () => rounds.release())
      expect(await s.cluster.run(request(s).then(() => 'done', finalCodeOf))).toBe(expected)
      f.slow.resolve()
      expect(await f.jobs.result(id)).toBe('slow')
    }),
  )

  it('is reported by a new leader to which no worker has connected', () =>
    playLeased(async (s, f) => {
      const { id } = await f.startUnreported()
      f.worker.kill()
      s.leader.kill()
      await s.advance(3000)
      expect(await s.cluster.run(f.queue.status(id))).toMatchObject({ state: 'running', attempts: 1 })
      await s.advance(LEASE_MS + 2000)
      await s.cluster.run(s.admin.queues.delete(QUEUE))
    }))

  it('can report progress, and be acknowledged in a transaction', () =>
    playLeased(async (s, f) => {
      f.worker.kill()
      await s.advance(500)
      const jobs = f.queue.receive({ max: 4 })[Symbol.asyncIterator]()
      const nextUnreported = async () => {
        for (;;) {
          const [next, id] = await Promise.all([jobs.next(), f.queue.add('job')])
          if (next.done === true) throw new Error('the worker has stopped')
          if (f.lease?.offset === Number(next.value.offset)) return { id, job: next.value }
          await next.value.ack('done')
        }
      }
      const first = await s.cluster.run(nextUnreported(), 5000)
      await s.cluster.run(f.jobs.app.tm.transaction(async (tx) => tx.ack(first.job)))
      expect(await f.jobs.result(first.id)).toBeUndefined()
      const second = await s.cluster.run(nextUnreported(), 5000)
      second.job.progress(50)
      await s.advance(600)
      expect(await s.cluster.run(f.queue.status(second.id))).toMatchObject({ state: 'running', progress: 50 })
    }))
})

describe('an advance lease', () => {
  it('does not prevent deleting the queue as soon as its worker has stopped', () =>
    playLeased(async (s, f) => {
      s.holdCalls(s.leader.nodeId, 'QueueCoordinator/Decide', 'answered to')
      f.worker.kill()
      await s.until('the lease ends', () => f.lease === undefined)
      await s.cluster.run(s.admin.queues.delete(QUEUE))
    }))

  it('does not prevent deleting the queue after its worker and all nodes have crashed', () =>
    playLeased(async (s, f) => {
      f.worker.kill()
      for (const node of s.cluster.nodes) node.kill()
      for (const node of s.cluster.nodes) node.start()
      await s.until('the lease is loaded', () => f.lease !== undefined)
      await s.cluster.run(s.admin.queues.delete(QUEUE))
    }))

  it('is not used while the group is paused', () =>
    playLeased(async (s, f) => {
      await s.cluster.run(s.admin.groups.pause('g'))
      const id = await f.jobs.add('job')
      expect(f.lease).toBeDefined()
      await s.advance(500)
      expect(f.started).toEqual([])
      await s.cluster.run(s.admin.groups.resume('g'))
      await f.jobs.result(id)
      expect(f.started).toEqual(['a job 1'])
    }))

  it('is not used after a pause that its leader learns of late', () =>
    playLeased(async (s, f) => {
      const metadata = s.holdMetadata(s.leader.nodeId)
      const adding = s.admin.groups.pause('g').then(() => f.queue.add('job'))
      await s.advance(500)
      metadata.release()
      await s.cluster.run(adding)
      await s.advance(500)
      expect(f.started).toEqual([])
    }))

  it('does not deliver an uncommitted record, and leaves its offset to the next job', () =>
    playLeased(async (s, f) => {
      const { leader, followers } = s
      s.cut(
        leader.nodeId,
        followers.map(({ nodeId }) => nodeId),
      )
      await s.leave('lost')
      await s.advance(200)
      leader.kill()
      expect(await f.jobs.result(await f.jobs.add('next'))).toBe('next')
      expect(f.started).toEqual(['a next 1'])
    }))

  it('is not used if its grant arrives after the job was cancelled', () =>
    playLeased(async (s, f) => {
      const grant = s.holdCalls(s.leader.nodeId, 'QueueCoordinator/Decide', 'answered to')
      await f.jobs.result(await f.jobs.add(WARM_UP))
      expect(f.lease).toBeDefined()
      expect(await f.jobs.cancel(await f.jobs.add('cancelled'))).toBe(true)
      grant.release()
      await f.jobs.result(await f.jobs.add('next'))
      expect(f.started).toEqual(['a next 1'])
    }))

  it('ends if no job arrives', () => playLeased((s, f) => s.until('the lease ends', () => f.lease === undefined, 500)))

  it('does not apply to a job with options', () =>
    playLeased(async (s, f) => {
      const after = [await f.jobs.add(WARM_UP)]
      for (const options of [{ dedupe: 'id' }, { expires: '1h' }, { after }] satisfies AddOptions<string>[]) {
        await s.advance(500)
        await f.untilLeased()
        const rounds = s.cluster.network.hold(({ path, isAnswer }) => path.endsWith('/Decide') && !isAnswer)
        const id = await f.jobs.add('job', options)
        await s.advance(200)
        expect(f.started).toEqual([])
        rounds.release()
        await f.jobs.result(id)
        expect(f.started.splice(0)).toEqual(['a job 1'])
      }
    }))

  it.each([1, 2, 3])('runs consecutive jobs once per attempt while nodes crash and stall (seed %i)', (seed) =>
    playLeased(async (s, f) => {
      const chance = streamOf(seed, 'faults')
      f.work('b')
      for (let round = 0; round < 5; round++) {
        const node = s.cluster.leaderOf(pick(chance, [TOPIC, TOPIC, STATE]))
        s.cluster.time.after(between(chance, 100, 200), () => (chance() < 0.6 ? node?.kill() : node?.life?.process.pause()))
        for (let at = 0, untilMs = s.cluster.time.nowMs + 400; s.cluster.time.nowMs < untilMs; at++)
          expect(await f.jobs.result(await f.jobs.add(`${round}.${at}`))).toBe(`${round}.${at}`)
        node?.life?.process.resume()
        if (node?.life?.process.isAlive !== true) node?.start()
        await s.advance(5000)
      }
      expect(new Set(f.started.map((start) => start.slice(2))).size).toBe(f.started.length)
    }, seed),
  )
})
