/** A node stops between the write of a redriven batch and the commit that resolves its dead letters. */
import { afterEach, expect, it, vi } from 'vitest'
import { Originals } from '../../../broker/queues/dead-letters/originals.ts'
import { DeadLetterPages } from '../../../broker/queues/dead-letters/pages.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { QUEUE_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { isrOf, type TestNode } from '../cluster-support.ts'
import { type Deployment, OPEN_NODE, SECURED_CLUSTER } from '../topologies.ts'
import { numbered, rejectAll, valuesOf } from './support.ts'
import type { Broker } from '../../../broker/broker.ts'

const { append } = Originals.prototype

afterEach(() => void vi.restoreAllMocks())

async function failedQueue(cluster: Deployment, topic: string) {
  await cluster.createTopic(topic, { partitions: 1 })
  await cluster.tm.producer().send(topic, numbered(20))
  await rejectAll(cluster.tm, { topic, group: 'g' })
  return { topic, group: 'g' }
}

it('each dead letter is redriven once when the coordinator, and then the leader, stops mid-page', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  const queue = await failedQueue(cluster, 'orders')
  const pages = vi.spyOn(DeadLetterPages.prototype, 'run')
  const appends = vi.spyOn(Originals.prototype, 'append')
  const coordinator = (): TestNode => {
    const { nodeId } = (pages.mock.contexts.at(-1) as DeadLetterPages).broker.config
    return cluster.nodes.find((node) => node.nodeId === nodeId) as TestNode
  }
  for (const role of ['coordinator', 'leader']) {
    const leader = await cluster.leaderOf('orders')
    const stopped = Promise.withResolvers<TestNode>()
    appends.mockImplementationOnce(async function (this: Originals, ...request) {
      const offset = await append.apply(this, request)
      const node = role === 'leader' ? leader : coordinator()
      stopped.resolve(node.stop().then(() => node))
      const broker = (pages.mock.contexts.at(-1) as DeadLetterPages).broker as Broker
      if (role === 'coordinator') {
        await expect.poll(() => broker.isStopping, { interval: 5 }).toBe(true)
        return offset
      }
      await expect.poll(() => broker.view.image.topics.get('orders')?.partitions[0]?.leader, { interval: 5 }).not.toBe(leader.nodeId)
      throw new TidemarkError('UNAVAILABLE', 'connection lost', { outcome: 'indeterminate' })
    })
    pages.mockClear()
    expect(await cluster.tm.admin.queues.deadLetters.redrive(queue, { max: 10 })).toMatchObject({ count: 10 })
    expect(pages.mock.calls.length).toBeGreaterThan(1)
    const node = await stopped.promise
    if (role === 'leader') break
    await cluster.start(node)
    const isInSync = async (): Promise<boolean> =>
      (await isrOf(cluster.admin, 'orders')).concat(await isrOf(cluster.admin, QUEUE_STATE_TOPIC)).every((count) => count === 3)
    await expect.poll(isInSync).toBe(true)
  }
  expect(appends).toHaveBeenCalledTimes(2)
  expect((await valuesOf(cluster.tm, 'orders')).slice(20).sort()).toEqual(
    numbered(20)
      .map(({ value }) => value)
      .sort(),
  )
})

it('after a restart, a drop first completes the interrupted redrive, without relying on the producer state', async () => {
  const cluster = await OPEN_NODE.deploy()
  const queue = await failedQueue(cluster, 'orders')
  const { deadLetters } = cluster.tm.admin.queues
  const appends = vi.spyOn(Originals.prototype, 'append').mockImplementationOnce(async function (this: Originals, ...request) {
    await append.apply(this, request)
    throw new TidemarkError('INTERNAL', 'the node crashes', { outcome: 'indeterminate' })
  })
  await expect(deadLetters.redrive(queue, { max: 5 })).rejects.toThrow('the node crashes')
  await cluster.restart()
  expect(await deadLetters.drop(queue)).toMatchObject({ count: 15 })
  expect(appends).toHaveBeenCalledOnce()
  expect(await valuesOf(cluster.tm, 'orders')).toHaveLength(25)
})
