/** Webhooks, workers and consumers that use the same group name. `../owned-resources/` compares the refused names with those of routes. */
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { SHARE_FETCH } from '../../../broker/transport/kafka/schemas/share.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { send } from '../routes/route-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver } from './push-support.ts'

/** Acknowledges one job, and returns its value. */
async function workOnce({ tm }: Deployment, topic: string, group: string): Promise<string | undefined> {
  for await (const job of tm.queue(topic, { group, start: 'earliest' }).receive({ max: 1, ordering: 'key' })) {
    await job.ack()
    return String(job.value)
  }
  return undefined
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: ALLOW_RECEIVERS })
    return () => cluster.close()
  })

  /** Creates a topic with one record. The topic, the webhook and the group all have this name. */
  async function setUp(name: string) {
    await cluster.createTopic(name, { partitions: 2 })
    await send(cluster.tm, name, 'one')
    const receiver = await Receiver.start()
    const create = (topic = name) => cluster.tm.admin.push.create(name, { topic, url: receiver.url })
    return { admin: cluster.tm.admin, receiver, create }
  }

  it('a webhook is refused the queue of a stopped worker, on any topic and after a reset, until the queue is deleted', async () => {
    const { admin, receiver, create } = await setUp('taken')
    const queue = { topic: 'taken', group: 'taken' }
    await cluster.createTopic('taken-too', { partitions: 1 })
    await workOnce(cluster, 'taken', 'taken')
    await expect(create()).rejects.toThrow('cannot create webhook taken: a queue has this name')
    await expect(create('taken-too')).rejects.toThrow('a queue has this name')
    await expect(admin.diff({ webhooks: { taken: { topic: 'taken', url: receiver.url } } })).rejects.toThrow('a queue has this name')
    await expect.poll(() => admin.queues.reset(queue, 'earliest')).toHaveLength(2)
    await expect(create()).rejects.toThrow('a queue has this name')
    await expect.poll(() => admin.queues.delete(queue)).toBeUndefined()
    await create()
  })

  it('a worker is refused the queue of a webhook, and takes it over for good when the webhook is deleted', async () => {
    const { admin, create } = await setUp('owned')
    await create()
    await admin.push.pause('owned')
    await cluster.untilInSync()
    await send(cluster.tm, 'owned', 'two')
    const refusal = { code: 'INVALID_GROUP_ID', message: expect.stringContaining('belongs to webhook owned') }
    await expect(workOnce(cluster, 'owned', 'owned')).rejects.toMatchObject(refusal)
    await admin.push.delete('owned')
    await cluster.untilInSync()
    expect(await workOnce(cluster, 'owned', 'owned')).toBe('two')
    await expect(create()).rejects.toThrow('a queue has this name')
  })

  it('a consumer, and a worker on another topic, keep their own positions under the name of a webhook', async () => {
    const { receiver, create } = await setUp('shared')
    await cluster.createTopic('shared-too', { partitions: 1 })
    await Promise.all([create(), create(), create()])
    for (const topic of ['shared', 'shared-too']) await send(cluster.tm, topic, 'two')
    expect(await workOnce(cluster, 'shared-too', 'shared')).toBe('two')
    const consumed: string[] = []
    for await (const { value } of cluster.tm.consumer('shared', { group: 'shared', start: 'earliest' }))
      if (consumed.push(String(value)) === 2) break
    await receiver.count(1)
    expect([consumed, receiver.bodies]).toEqual([['one', 'two'], ['two']])
    expect(await create()).toEqual({ secret: undefined })
  })
})

it('a Kafka share consumer is refused the queue of a webhook and the group of a route, and its own queue stays taken after a restart', async () => {
  const cluster = await OPEN_NODE.deploy({ settings: ALLOW_RECEIVERS })
  const { admin } = cluster.tm
  const { url } = await Receiver.start()
  for (const name of ['orders', 'copies']) await cluster.createTopic(name, { partitions: 1 })
  await admin.push.create('hook', { topic: 'orders', url })
  await admin.routes.create('route', { from: 'orders', to: 'copies' })
  const topics = [
    { topicId: (await admin.describeTopic('orders')).topicId, partitions: [{ partitionIndex: 0, acknowledgementBatches: [] }] },
  ]
  const client = await RawClient.connect(Number(cluster.entry.address.split(':').at(-1)))
  onTestFinished(() => void client.socket.destroy())
  const errorOf = async (groupId: string): Promise<unknown> => {
    const limits = { maxWaitMs: 0, minBytes: 1, maxBytes: 1e6, maxRecords: 1, batchSize: 1, shareAcquireMode: 1 }
    const request = { groupId, memberId: 'member', shareSessionEpoch: 0, ...limits, topics, forgottenTopicsData: [] }
    return (await client.ask(SHARE_FETCH, 2, request)).responses[0]?.partitions[0]?.errorMessage
  }
  expect(await errorOf('hook')).toContain('belongs to webhook hook')
  expect(await errorOf('route')).toContain('stores the position of route route')
  expect(await errorOf('sharers')).toBeNull()
  await cluster.restart()
  await expect(admin.push.create('sharers', { topic: 'orders', url })).rejects.toThrow('a queue has this name')
})
