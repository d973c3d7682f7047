/** AMQP queues during failovers, restarts, restores and overload. */
import type { Message } from 'amqplib'
import { expect, it } from 'vitest'
import { Bucket } from '../archive/archive-support.ts'
import type { TestNode } from '../cluster-support.ts'
import { lagMetadata } from '../metadata-lag.ts'
import { eventually, OPEN_NODE, SECURED_CLUSTER } from '../topologies.ts'
import { amqpTo } from './amqp-support.ts'
import { bodiesOf, channelTo, collect, deadLettersTo, drain, numbered, readyIn, send } from './channel-support.ts'

it('a failover keeps the messages that other nodes hold, and requeues those of the failed node', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  await (await channelTo(cluster)).assertQueue('work')
  const leader = await cluster.leaderOf('work')
  const [first, second] = cluster.nodes.filter((node) => node !== leader) as [TestNode, TestNode]
  const through = (node: TestNode) => channelTo(cluster, { node })
  const [holder, rival, doomed] = await Promise.all([through(first), through(second), through(leader)])
  await send(holder, 'work', ['acked', 'requeued', 'orphaned'])
  await holder.prefetch(2)
  const held = await collect(holder, 'work', { consumerTag: 'holder' })
  await expect.poll(() => held.length).toBe(2)
  await doomed.get('work')
  await doomed.assertQueue('private', { exclusive: true })
  const received = await collect(rival, 'work')

  const stopped = leader.stop()
  for (let at = 0; at < 500; at += 10) await send(holder, 'work', numbered(10, at))
  await stopped
  await expect.poll(() => received.length).toBe(501)
  expect(bodiesOf(received).filter((body) => body !== 'orphaned*')).toEqual(numbered(500))
  await holder.cancel('holder')
  holder.ack(held[0] as Message)
  await holder.close()
  await expect.poll(() => bodiesOf(received).slice(501)).toEqual(['requeued*'])
  await eventually(async () => {
    await (await through(first)).assertQueue('private', { exclusive: true })
  })
})

it('confirms a binding only when a node with older metadata has it', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  const { controllerId } = await cluster.admin.admin.describeCluster()
  const [node, lagging] = cluster.nodes.filter(({ nodeId }) => nodeId !== controllerId) as [TestNode, TestNode]
  const [subscriber, publisher] = [await channelTo(cluster, { node }), await channelTo(cluster, { node: lagging })]
  await subscriber.assertQueue('news', { exclusive: true })
  using lag = lagMetadata(lagging)
  setTimeout(() => lag[Symbol.dispose](), 500)
  await subscriber.bindQueue('news', 'amq.fanout', '')
  await send(publisher, '', ['a'], { exchange: 'amq.fanout' })
  expect(await drain(subscriber, 'news')).toEqual(['a'])
})

it('after a restart, dead-letters without a connection, and keeps a durable auto-delete queue', async () => {
  const cluster = await OPEN_NODE.deploy()
  const channel = await channelTo(cluster)
  await channel.assertQueue('due', { autoDelete: true })
  await collect(channel, 'due')
  await channel.assertQueue('wait', { messageTtl: 2000, ...deadLettersTo('due') })
  await send(channel, 'wait', ['a'])
  await cluster.restart()
  await expect.poll(async () => (await cluster.fetch('/topics/due/records?from=earliest')).text()).toContain('x-first-death-reason')
  expect(await (await channelTo(cluster)).checkQueue('due')).toMatchObject({ consumerCount: 0 })
})

it('after a restart, unacknowledged messages are back before a queue is counted or consumed', async () => {
  const cluster = await OPEN_NODE.deploy()
  const before = await channelTo(cluster)
  for (const queue of ['counted', 'consumed']) {
    await before.assertQueue(queue)
    await send(before, queue, ['held'])
    await before.get(queue)
  }
  await send(before, 'consumed', ['ready'])
  await cluster.restart()
  const messages = await collect(await channelTo(cluster), 'consumed')
  await expect.soft((await channelTo(cluster)).deleteQueue('counted', { ifEmpty: true })).rejects.toThrow('not empty')
  await expect.poll(() => messages.length).toBe(2)
  expect(bodiesOf(messages)).toEqual(['held*', 'ready'])
})

it('a length limit drops and refuses no message of a burst that a consumer on any node has credit for', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  const channel = await channelTo(cluster)
  await channel.assertQueue('dropped', { durable: false })
  await channel.assertQueue('short', { maxLength: 1, ...deadLettersTo('dropped') })
  await channel.assertQueue('strict', { maxLength: 1, arguments: { 'x-overflow': 'reject-publish' } })
  const dropped = await collect(channel, 'dropped')
  for (const node of cluster.nodes) {
    const consumer = await channelTo(cluster, { node })
    const received = await collect(consumer, 'short', { consumerTag: 'a', noAck: true })
    const accepted = await collect(consumer, 'strict', { noAck: true })
    // The deliveries fit into the send buffer, so the consumer stays ready.
    await send(channel, 'short', numbered(12_000))
    await expect.poll(() => received.length + dropped.length).toBe(12_000)
    expect(dropped.length).toBe(0)
    await send(channel, 'strict', numbered(20))
    await expect.poll(() => accepted.length).toBe(20)
    await consumer.close()
  }
})

it('a restore point has the durable queues, their bindings and their unacknowledged messages', async () => {
  const options = new Bucket().options()
  const lost = await OPEN_NODE.deploy(options)
  const before = await channelTo(lost)
  await before.assertExchange('events', 'fanout')
  for (const queue of ['kept', 'transient']) {
    await before.assertQueue(queue, { durable: queue === 'kept' })
    await before.bindQueue(queue, 'events', '')
  }
  await send(before, 'kept', ['acked', 'ready'])
  await before.get('kept', { noAck: true })
  expect(await readyIn(before, 'kept')).toBe(1)
  await lost.tm.admin.archive.createPoint()
  await lost.close()
  const cluster = await OPEN_NODE.deploy(options)
  await cluster.tm.admin.archive.restoreCluster()
  const channel = await channelTo(cluster)
  await send(channel, '', ['new'], { exchange: 'events' })
  expect(await readyIn(channel, 'kept')).toBe(2)
  expect(await drain(channel, 'kept')).toEqual(['ready', 'new'])
  await expect(channel.checkQueue('transient')).rejects.toThrow('404')
})

it('a full temporary queue blocks its publisher and leaves room for others', async () => {
  const cluster = await OPEN_NODE.deploy({ limits: { stateMemoryBytes: 8 * 1024 * 1024 } })
  const channel = await channelTo(cluster)
  const body = 'x'.repeat(500_000)
  for (const queue of ['full', 'other']) await channel.assertQueue(queue, { durable: false })
  const publisher = await (await amqpTo(cluster)).createChannel()
  for (const number of numbered(5)) publisher.sendToQueue('full', Buffer.from(number + body))
  await expect.poll(async () => (await cluster.fetch('/healthz')).text()).toContain('TEMPORARY_QUEUE_FULL')
  await send(channel, 'other', [body])
  expect(await channel.purgeQueue('other')).toEqual({ messageCount: 1 })
  const messages = await collect(channel, 'full', { noAck: true })
  await expect.poll(() => bodiesOf(messages).map(([number]) => number)).toEqual(numbered(5))
  await channel.deleteQueue('full')
  expect(await (await cluster.fetch('/metrics')).text()).toContain('tidemark_exchange_temporary_bytes 0')
})
