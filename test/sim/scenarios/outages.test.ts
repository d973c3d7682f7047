/** Queues during and after outages: no partition is lost, no healthy job is isolated, and no deletion is confirmed without effect. */
import { describe, expect, it } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import { type ReceivedJob, type ReceiveRequest, receiveJobs, settleJobs } from '../../../broker/queues/operations/jobs.ts'
import { nodeContext } from '../../../broker/records/node-context.ts'
import type { Call } from '../../../broker/transport/sqs/call.ts'
import { Fields } from '../../../broker/transport/sqs/fields.ts'
import { encodeHandle } from '../../../broker/transport/sqs/receipt-handles.ts'
import { DELETION, settleOne } from '../../../broker/transport/sqs/settle.ts'
import { sqsGroupOf } from '../../../protocol/jobs/queue-rules.ts'
import { CALM_CONFIG } from '../pipelines/run.ts'
import { Jobs, STATE, withJobs } from './job-fixture.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const QUEUE = { topic: TOPIC, group: 'g' }

/** A worker that uses the operations behind the HTTP and SQS APIs of one node. */
async function workerAt(s: Scenario, nodeId: number, name = { ...QUEUE, worker: 'http' }) {
  const broker = s.node(nodeId).life?.inside?.broker() as Broker
  const context = nodeContext(broker, 'test')
  const receive = (changes: Partial<ReceiveRequest> = {}) => {
    const wanted = { max: 200, leaseMs: 3000, attemptsMax: 100, isOrdered: false, fromEnd: false, partitions: [0], ...changes }
    return s.cluster.run(receiveJobs(context, broker, name, wanted, 2000))
  }
  const acknowledge = (jobs: readonly ReceivedJob[]) => {
    const settlements = jobs.map(({ record, attempt }) => ({ offset: record.offset, attempt, outcome: { kind: 'done' as const } }))
    return s.cluster.run(settleJobs(context, broker, name, 0, settlements))
  }
  return { broker, context, receive, acknowledge }
}

async function submit(s: Scenario, jobs: Jobs, count: number): Promise<void> {
  const records = Array.from({ length: count }, () => ({ value: 'x', partition: 0 }))
  await s.cluster.run(jobs.app.tm.producer().send(TOPIC, records))
}

/** Creates the queue, and puts the partition leader and the coordinator on different nodes. Neither is the active controller. */
async function separateRoles(s: Scenario, jobs: Jobs) {
  const [leader, coordinator, controller] = s.nodesByController as [number, number, number]
  await (await workerAt(s, controller, { ...QUEUE, group: 'first', worker: 'w' })).receive()
  await jobs.place(STATE, 0, [coordinator, controller, leader])
  await s.place(leader, coordinator, controller)
  return { leader, coordinator, controller }
}

it('a worker keeps a partition whose leader learns late that the coordinator has moved', () =>
  withJobs({ config: { sessionTimeoutMs: 30_000, electionTimeoutMs: 2000, replicaLagMaxMs: 2000 } }, async (s, jobs) => {
    const { leader, coordinator, controller } = await separateRoles(s, jobs)
    // The hint is dangerous only if its epoch is higher than that of the worker's partition.
    for (let count = 0; count < 2; count++) {
      await jobs.place(STATE, 0, [controller, coordinator, leader])
      await jobs.place(STATE, 0, [coordinator, controller, leader])
    }
    const { tm, client } = s.cluster.openClient()
    const hints: unknown[] = []
    const updateLeader = client.updateLeader.bind(client)
    client.updateLeader = (topic, partition, error) => {
      if (error.code === 'NOT_COORDINATOR') hints.push(error.leader)
      updateLeader(topic, partition, error)
    }
    let doneCount = 0
    void tm.queue(TOPIC, { group: 'g' }).work(() => {
      doneCount++
    })
    await s.advance(1000)
    const held = s.holdMetadata(leader)
    await jobs.place(STATE, 0, [controller, coordinator, leader])
    await submit(s, jobs, 1)
    await s.until('the worker has received the error', () => hints.length > 0)
    held.release()
    await s.until('the job is done', () => doneCount === 1)
    expect(hints).toEqual(hints.map(() => undefined))
  }))

describe('after two outages, a worker runs its jobs concurrently', () => {
  async function expectNoIsolation(s: Scenario, jobs: Jobs, fail: () => void, repair: () => void): Promise<void> {
    await submit(s, jobs, 4)
    let runningCount = 0
    const run = (_: unknown, { signal }: { readonly signal: AbortSignal }): Promise<void> => {
      runningCount++
      return new Promise((resolve) =>
        signal.addEventListener('abort', () => {
          runningCount--
          resolve()
        }),
      )
    }
    const { tm } = s.cluster.openClient('w', 1, 2000)
    void tm.queue(TOPIC, { group: 'g' }).work(run, { concurrency: 4, lease: '2s', onError() {} })
    for (let count = 0; count < 2; count++) {
      await s.until('all jobs run', () => runningCount === 4)
      fail()
      await s.advance(6000)
      expect(runningCount).toBe(0)
      repair()
    }
    await s.until('all jobs run again', () => runningCount === 4)
  }

  it('if the cluster was down', () =>
    withJobs({ nodeCount: 1, replicas: 1 }, (s, jobs) =>
      expectNoIsolation(
        s,
        jobs,
        () => s.node(1).kill(),
        () => s.node(1).start(),
      ),
    ))

  it('if the cluster was unreachable', () =>
    withJobs({ nodeCount: 1, replicas: 1 }, (s, jobs) =>
      expectNoIsolation(
        s,
        jobs,
        () => s.cluster.split(['w'], ['n1']),
        () => s.cluster.network.heal(),
      ),
    ))
})

describe('a worker without a session gets all jobs in one response', () => {
  it('after it has acknowledged them too late twice', () =>
    withJobs({}, async (s, jobs) => {
      await submit(s, jobs, 50)
      const worker = await workerAt(s, s.followers[0].nodeId)
      for (let count = 0; count < 2; count++) {
        const leased = await worker.receive()
        await s.advance(3500)
        expect((await worker.acknowledge(leased)).lost).toHaveLength(50)
      }
      await submit(s, jobs, 1)
      let responseCount = 0
      for (let doneCount = 0; doneCount < 51; responseCount++) {
        const leased = await worker.receive()
        await worker.acknowledge(leased)
        doneCount += leased.length
      }
      expect(responseCount).toBe(1)
    }))

  it('after their leases have expired twice on the way to its node', () =>
    withJobs({}, async (s, jobs) => {
      await submit(s, jobs, 50)
      const { nodeId } = s.followers[0]
      const worker = await workerAt(s, nodeId)
      for (let count = 0; count < 2; count++) {
        const held = s.holdCalls(nodeId, 'Queues/Work', 'answered to')
        s.cluster.time.after(3500, () => held.release())
        expect(await worker.receive()).toEqual([])
        await s.advance(100)
      }
      expect(await worker.receive()).toHaveLength(50)
    }))
})

it.each([
  ['asked by', 'The receipt handle has expired', 1],
  ['answered to', 'deleted', 0],
] as const)(
  'a FIFO deletion that outlasts its visibility timeout reports its effect, if the call %s the node is lost',
  (lost, text, left) =>
    play({ configs: { 'sqs.queue': 'fifo', 'retention.hold.unfinished': 'true' }, config: CALM_CONFIG }, async (s) => {
      s.acceptDeletion()
      const jobs = new Jobs(s)
      const { leader, coordinator } = await separateRoles(s, jobs)
      await submit(s, jobs, 1)
      const { broker, context, receive } = await workerAt(s, coordinator, { topic: TOPIC, group: sqsGroupOf(TOPIC), worker: 'sqs' })
      expect(await receive({ leaseMs: 500, isOrdered: true })).toHaveLength(1)
      const topicId = s.cluster.image.topics.get(TOPIC)?.topicId ?? ''
      const request = {
        QueueUrl: `http://n/000000000000/${TOPIC}`,
        ReceiptHandle: encodeHandle({ worker: 'sqs', topicId, partition: 0, offset: 0, attempt: 1 }),
      }
      const action = settleOne(DELETION)
      const call = { broker, context, permissions: [], fields: new Fields(request, 'DeleteMessage', action.parameters) } as unknown as Call
      const held = s.holdCalls(coordinator, 'Queues/Work', lost)
      const deleted = action.run(call).then(() => 'deleted', String)
      await s.advance(700)
      s.node(leader).life?.process.pause()
      await s.until('the partition has a new leader', () => s.state.leader !== leader)
      await s.advance(500)
      held.release()
      expect(await s.cluster.run(deleted)).toContain(text)
      expect(await receive({ isOrdered: true })).toHaveLength(left)
    }),
)
