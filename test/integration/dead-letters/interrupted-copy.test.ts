/** A job has one dead letter, even if its copy is interrupted. */
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { type RetriedCall, Router } from '../../../broker/records/router.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { QUEUE_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { lettersOf, newQueue, queueSettings, startFailingWorker } from '../jobs/job-support.ts'
import { eventually, SECURED_CLUSTER, shareCluster, TOPOLOGIES } from '../topologies.ts'

/** Passes the next write of the queue's dead letters to `intercept`. */
function interceptWrite(name: string, intercept: (write: () => Promise<unknown>) => Promise<unknown>): void {
  const toLeader = Reflect.get(Router.prototype, 'toLeader')
  const spy = vi.spyOn(Router.prototype, 'toLeader')
  onTestFinished(() => spy.mockRestore())
  spy.mockImplementation(function (this: Router, caller, target, call: RetriedCall<unknown>) {
    const write = () => toLeader.call(this, caller, target, call)
    if (target.topic !== `${name}.g.dead` || call.kind !== 'write') return write()
    spy.mockRestore()
    return intercept(write)
  })
}

describe.each(TOPOLOGIES)('$name', (topology) => {
  const settings = { queues: { ...queueSettings({}).queues, statePartitions: 1 } }
  const shared = shareCluster(topology.deploy, { settings, failover: true })
  const failJobs = async (name: string): Promise<void> => {
    const queue = await newQueue(shared(), name)
    for (const value of ['a', 'b']) await queue.add(value)
    startFailingWorker(queue, ['a', 'b'])
  }
  const untilFinished = (topic: string) =>
    expect.poll(() => shared().tm.admin.queues.describe({ topic, group: 'g' })).toMatchObject([{ deadLettered: 2 }])
  const letters = async (name: string) => (await lettersOf(shared().tm, name)).sort()

  it.each(['request', 'response'])('the %s of the write is lost', async (name) => {
    interceptWrite(name, async (write) => {
      if (name === 'response') await write()
      throw new TidemarkError('UNAVAILABLE', 'the connection was lost', { outcome: 'indeterminate' })
    })
    await failJobs(name)
    await untilFinished(name)
    expect(await letters(name)).toEqual(['a', 'b'])
  })

  it.runIf(topology === SECURED_CLUSTER).each(['after', 'before'])('the coordinator moves %s its write arrives', async (name) => {
    const held = Promise.withResolvers<() => Promise<unknown>>()
    const response = Promise.withResolvers<unknown>()
    interceptWrite(name, async (write) => {
      const offset = name === 'after' ? await write() : undefined
      held.resolve(async () => offset ?? write())
      return response.promise
    })
    await failJobs(name)
    const resume = await held.promise
    const { admin } = shared().admin
    const { nodeId: leader } = await shared().leaderOf(QUEUE_STATE_TOPIC)
    await admin.cluster.reassign(QUEUE_STATE_TOPIC, 0, [...[1, 2, 3].filter((id) => id !== leader), leader])
    await eventually(async () => {
      await admin.cluster.electLeaders([{ topic: QUEUE_STATE_TOPIC }])
      expect((await shared().leaderOf(QUEUE_STATE_TOPIC)).nodeId).not.toBe(leader)
    })
    await untilFinished(name)
    response.resolve(await resume())
    expect(await letters(name)).toEqual(['a', 'b'])
  })
})
