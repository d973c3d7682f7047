/** Every kind of consumer starts and finishes its backlog while all disks are full. Retention then lets the producers resume. */
import kafkajs from 'kafkajs'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { queueNameOf } from '../../../broker/exchanges/names.ts'
import { Reject } from '../../../client/index.ts'
import { resultsTopics } from '../../../protocol/jobs/job-results.ts'
import { TestQueue } from '../../support/sqs.ts'
import { amqpTo } from '../amqp/amqp-support.ts'
import { bodiesOf, channelTo, collect, deadLettersTo, numbered, send, tx } from '../amqp/channel-support.ts'
import { lettersOf, valuesOf } from '../dead-letters/support.ts'
import { post } from '../http/http-support.ts'
import { queueSettings } from '../jobs/job-support.ts'
import { sqsOf } from '../sqs/sqs-support.ts'
import { stompTo } from '../stomp/stomp-support.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, eventually, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver, subscribe } from '../webhooks/push-support.ts'

const MIB = 1024 * 1024
const RESERVE = 8 * MIB
const VALUES = numbered(5)
const TOPICS = ['library', 'http', 'webhook', 'group', 'kafka', 'transactional']
const SETTINGS = { ...ALLOW_RECEIVERS, ...queueSettings({}), retentionCheckMs: 200 }

/** Resolves when the controller knows the state of every disk. */
async function setFreeBytes({ admin, nodes }: Deployment, freeBytes: number): Promise<void> {
  for (const { files } of nodes) files.capacityBytes = files.usedBytes + freeBytes
  const areFull = async () => (await admin.admin.describeCluster()).nodes.map(({ diskMissingBytes }) => diskMissingBytes !== undefined)
  await expect.poll(areFull).toEqual(nodes.map(() => freeBytes < RESERVE))
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const cluster = shareCluster(deploy, { failover: true, settings: SETTINGS, limits: { diskMinFreeBytes: RESERVE } })
  let sqs: TestQueue
  const fillDisks = (): Promise<void> => setFreeBytes(cluster(), RESERVE - 1)
  const finished = (topic: string, group: string): Promise<void> =>
    eventually(async () => expect(await cluster().tm.admin.queues.describe({ topic, group })).toMatchObject([{ startOffset: 5n }]))

  beforeAll(async () => {
    const { tm } = cluster()
    const producer = tm.producer()
    for (const topic of [...TOPICS, 'large']) await tm.admin.createTopic(topic, { partitions: 1 })
    await Promise.all(TOPICS.flatMap((topic) => VALUES.map((value) => producer.send(topic, { value }))))
    await Promise.all(numbered(16).map(() => producer.send('large', { value: Buffer.alloc(MIB / 2) })))
    sqs = await TestQueue.create(await sqsOf(cluster()), 'sqs')
    await sqs.sendAll(VALUES)
  })

  it('AMQP and STOMP consumers acknowledge and dead-letter their messages', async () => {
    await setFreeBytes(cluster(), 1000 * RESERVE)
    const channel = await channelTo(cluster())
    for (const queue of ['amqp', 'stomp']) await channel.assertQueue(queue, deadLettersTo('dead'))
    await Promise.all([send(channel, 'amqp', VALUES), send(channel, 'stomp', VALUES)])
    await fillDisks()
    await channel.assertQueue('dead')
    const [worker, publisher] = [await (await amqpTo(cluster())).createChannel(), await channelTo(cluster())]
    publisher.sendToQueue('dead', Buffer.from('blocked'))
    await tx(worker, 'select')
    const [letters, messages] = [await collect(channel, 'dead'), await collect(worker, 'amqp')]
    await expect.poll(() => bodiesOf(messages)).toEqual(VALUES)
    for (const [at, message] of messages.entries())
      if (at === 0) worker.reject(message, false)
      else worker.ack(message)
    await tx(worker, 'commit')
    await expect.poll(() => bodiesOf(letters)).toEqual(['0'])
    const stomp = await stompTo(cluster())
    await stomp.call('SUBSCRIBE', { id: 'a', destination: '/amq/queue/stomp', ack: 'client' })
    await stomp.call('ACK', { id: (await stomp.message(4)).headers['ack'] as string })
    for (const queue of ['amqp', 'stomp']) await finished(queue, queueNameOf(queue).group)
    await channel.deleteQueue('dead')
  })

  it('a library worker stores results and dead letters, and acknowledges in a transaction', async () => {
    await fillDisks()
    const { tm } = cluster()
    const stop = new AbortController()
    const options = { signal: stop.signal, onError() {} }
    const queue = tm.queue('library', { group: 'workers', results: 'string' })
    const working = [
      queue.work(({ offset }) => (offset === 0n ? Promise.reject(new Reject('bad')) : 'done'), options),
      tm.queue('transactional', { group: 'workers' }).work(() => {}, { ...options, delivery: 'effectively-once' }),
    ]
    await Promise.all([finished('library', 'workers'), finished('transactional', 'workers')])
    expect(await lettersOf(tm, { topic: 'library', group: 'workers' })).toHaveLength(1)
    const [results = ''] = resultsTopics('library', 'workers')
    await eventually(async () => expect(await valuesOf(tm, results)).toContain('done'))
    stop.abort()
    await Promise.all(working)
  })

  it('SQS and HTTP workers and a webhook finish their jobs', async () => {
    await fillDisks()
    for (const _ of VALUES) await sqs.delete(await sqs.next())
    expect(await sqs.counts()).toEqual([0, 0, 0])
    const { body } = await post(cluster(), '/queues/http/receive', { group: 'workers', max: 5, wait: '20s' })
    const receipts = (body as { jobs: { receipt: string }[] }).jobs.map(({ receipt }) => receipt)
    expect(await post(cluster(), '/transactions', { receipts })).toMatchObject({ status: 200 })
    await finished('http', 'workers')
    await subscribe({ cluster: cluster(), topic: 'webhook', name: 'hook' }, (await Receiver.start()).url, {}, { fromStart: true })
    await finished('webhook', 'hook')
  })

  it('library and Kafka consumers join their groups and commit', async () => {
    await fillDisks()
    const { tm, entry, user } = cluster()
    await using member = tm.consumer('group', { group: 'members', start: 'earliest' })
    const running = member.run(() => {})
    const security = user && { ssl: { ca: authority.cert }, sasl: { mechanism: 'plain' as const, username: 'token', password: user.token } }
    const kafka = new kafkajs.Kafka({ brokers: [entry.address], logLevel: kafkajs.logLevel.NOTHING, ...security })
    const consumer = kafka.consumer({ groupId: 'kafka', maxWaitTimeInMs: 100 })
    onTestFinished(() => consumer.disconnect())
    await consumer.subscribe({ topic: 'kafka', fromBeginning: true })
    await consumer.run({ eachMessage: async () => {} })
    for (const group of ['members', 'kafka']) await expect.poll(() => tm.admin.groups.offsets(group)).toMatchObject([{ offset: 5n }])
    await member.close()
    await running
  })

  it('producers stay blocked until retention has deleted the finished jobs', async () => {
    await fillDisks()
    const { tm } = cluster()
    const refused = tm.producer({ deliveryTimeout: 300 }).send('library', { value: 'refused' })
    await expect(refused).rejects.toMatchObject({ code: 'DELIVERY_TIMED_OUT' })
    // Starts the queue, whose jobs retention then keeps.
    const { body } = await post(cluster(), '/queues/large/receive', { group: 'workers', max: 1, wait: '20s', lease: '1s' })
    expect(body).toMatchObject({ jobs: [{}] })
    await tm.admin.alterConfigs('large', { set: { 'retention.ms': '1s' } })
    const resumed = tm.producer().send('library', { value: 'resumed' })
    const stop = new AbortController()
    const working = tm.queue('large', { group: 'workers' }).work(() => {}, { signal: stop.signal })
    expect(await resumed).toMatchObject({ offset: 5n })
    stop.abort()
    await working
  })
})
