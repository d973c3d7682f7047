/** A job whose delivery is lost is redelivered without waiting for its lease, and never while its worker may be running it. */
import { describe, expect, it } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { SimHttp } from '../lasting/http.ts'
import { Jobs, STATE } from './job-fixture.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const QUEUE = { topic: TOPIC, group: 'g' }
const JOB_STALL_MAX_MS = 4000

interface Roles {
  readonly leader: number
  readonly controller: number
}

/** Runs with the production timeouts. The partition leader, the coordinator and the active controller are three different nodes. */
function playQueue(script: (s: Scenario, roles: Roles) => Promise<void>): Promise<void> {
  return play({ isShipped: true, config: { queues: { ...defaultNodeConfig().queues, statePartitions: 1 } } }, async (s) => {
    const [leader, coordinator, controller] = s.nodesByController as [number, number, number]
    const jobs = new Jobs(s)
    await s.cluster.run(s.admin.createTopic('other', { partitions: 1 }))
    void jobs.app.tm.queue('other', { group: 'g' }).work(() => {})
    await s.until('the state topic exists', () => s.cluster.leaderOf(STATE) !== undefined)
    await jobs.place(STATE, 0, [coordinator, controller, leader])
    await s.place(leader, coordinator, controller)
    await script(s, { leader, controller })
  })
}

/** Starts a worker whose handlers run until `finish` is called. */
function startWorker(s: Scenario, concurrency = 4) {
  const { promise, resolve: finish } = Promise.withResolvers<void>()
  const started: { offset: number; attempt: number }[] = []
  const errors: unknown[] = []
  const queue = s.cluster.openClient().tm.queue(TOPIC, { group: 'g' })
  void queue.work(({ offset, attempt }) => (started.push({ offset: Number(offset), attempt }), promise), {
    concurrency,
    onError: (error) => void errors.push(error),
  })
  return { started, errors, finish }
}

/** Submits a job, and returns when its lease is committed but the leader has not received the coordinator's response. */
async function leaseWithoutDelivery(s: Scenario, leader: number) {
  await s.advance(1000)
  const held = s.holdCalls(leader, 'QueueCoordinator/Decide', 'answered to')
  await s.send(1)
  await s.until('the job is leased', () => held.count > 0)
  return held
}

describe('a worker of the library', () => {
  it.each([
    { fault: 'freezes', inject: (s: Scenario) => s.leader.life?.process.pause() },
    { fault: 'is killed', inject: (s: Scenario) => s.leader.kill() },
    {
      fault: 'is isolated',
      inject: (s: Scenario) =>
        s.cut(
          s.leader.nodeId,
          s.followers.map(({ nodeId }) => nodeId),
        ),
    },
  ])('receives a job that was in transit when the leader $fault, and keeps its running job', ({ inject }) =>
    playQueue(async (s, { leader }) => {
      const { started, errors, finish } = startWorker(s)
      await s.send(1)
      await s.until('the first job runs', () => started.length === 1)
      const held = await leaseWithoutDelivery(s, leader)
      inject(s)
      await s.until('the second job runs', () => started.length === 2, JOB_STALL_MAX_MS)

      // The former leader now releases the job that it could not deliver. Both leases must outlast that, and be extended.
      s.cluster.network.heal()
      s.node(leader).life?.process.resume()
      await s.advance(1000)
      held.release()
      await s.advance(40_000)
      finish()
      await s.advance(1000)
      expect({ started, errors }).toEqual({ started: [0, 1].map((offset) => ({ offset, attempt: 1 })), errors: [] })
      expect(await s.cluster.run(s.admin.queues.describe(QUEUE))).toMatchObject([{ completed: 2, failed: 0 }])
    }),
  )

  it('runs every job once and as its first attempt while connections keep breaking', () =>
    playQueue(async (s) => {
      const workers = Array.from({ length: 10 }, () => startWorker(s, 2))
      for (const { finish } of workers) finish()
      const count = 300
      for (let sent = 0; sent < count; sent += 3) {
        await s.send(3)
        await s.advance(sent % 11)
        s.cluster.network.resetSome(0.2)
        await s.advance(50)
      }
      await s.advance(JOB_STALL_MAX_MS)
      const started = workers.flatMap((worker) => worker.started).sort((a, b) => a.offset - b.offset)
      expect(started).toEqual(Array.from({ length: count }, (_, offset) => ({ offset, attempt: 1 })))
    }))
})

it('a forwarded HTTP long poll returns the job that was in transit when the leader froze, with a valid receipt', ({ onTestFinished }) =>
  playQueue(async (s, { leader, controller }) => {
    const http = new SimHttp()
    onTestFinished(() => http.close())
    const post = (action: string, body: object) => http.request(s.node(controller), `/queues/${TOPIC}/${action}`, body)
    const polling = post('receive', { group: 'g', wait: '20s' })
    await leaseWithoutDelivery(s, leader)
    const frozenMs = s.cluster.time.nowMs
    s.node(leader).life?.process.pause()
    const { jobs } = JSON.parse((await s.cluster.run(polling)).text)
    expect(jobs).toMatchObject([{ offset: 0, attempt: 1 }])
    expect(s.cluster.time.nowMs - frozenMs).toBeLessThan(JOB_STALL_MAX_MS)
    expect(await s.cluster.run(post('ack', { receipt: jobs[0].receipt }))).toMatchObject({ status: 200 })
  }))
