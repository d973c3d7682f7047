/** Exchanges and queues. On three nodes, the two channels of a test use different nodes. */
import type { Message } from 'amqplib'
import { describe, expect, it } from 'vitest'
import { type FieldTable, MESSAGE_BYTES_MAX } from '../../../broker/exchanges/message.ts'
import { decodeProperties } from '../../../broker/exchanges/operations/field-codec.ts'
import type { TestNode } from '../cluster-support.ts'
import { eventually, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { amqpTo, method, RawClient } from './amqp-support.ts'
import { bodiesOf, channelTo, collect, deadLettersTo, drain, numbered, readyIn, send, tx } from './channel-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const cluster = shareCluster(deploy)
  const channels = () => Promise.all([channelTo(cluster()), channelTo(cluster(), { node: cluster().nodes.at(-1) as TestNode })])
  const check = async (queue: string) => (await channelTo(cluster())).checkQueue(queue)

  describe.each([true, false])('durable: %s', (durable) => {
    let count = 0
    async function declare(options: object = {}) {
      const [channel, other] = await channels()
      const [queue, dead] = [`${durable} ${++count}`, `dead ${durable} ${count}`]
      await channel.assertQueue(dead, { durable })
      await other.assertQueue(queue, { durable, ...deadLettersTo(dead), ...options })
      return { channel, other, queue, dead }
    }

    it('keeps the order and the prefetch limit, and redelivers when a channel closes', async () => {
      const { channel, other, queue } = await declare()
      await send(channel, queue, numbered(2500))
      await channel.prefetch(2)
      const held = await collect(channel, queue)
      await expect.poll(() => bodiesOf(held)).toEqual(['0', '1'])
      channel.ack(held[1] as Message)
      await expect.poll(() => bodiesOf(held)).toEqual(['0', '1', '2'])
      await channel.close()
      const rest = await collect(other, queue)
      await expect.poll(() => bodiesOf(rest)).toEqual(['0*', '2*', ...numbered(2497, 3)])
    })

    it('delivers by priority up to x-max-priority, also after a requeue', async () => {
      const { channel, other, queue } = await declare({ maxPriority: 5 })
      await send(channel, queue, numbered(30))
      for (const [body, priority] of Object.entries({ a: 1, b: 5, c: 200 })) await send(channel, queue, [body], { priority })
      other.nack((await other.get(queue)) as Message)
      await other.checkQueue(queue)
      expect(await drain(other, queue)).toEqual(['b*', 'c', 'a', ...numbered(30)])
    })

    it('runs a retry loop through a queue with a TTL and no consumer', async () => {
      const { channel, queue } = await declare(deadLettersTo(`wait-${durable}`))
      await channel.assertQueue(`wait-${durable}`, { durable, messageTtl: 20, ...deadLettersTo(queue) })
      const messages = await collect(channel, queue)
      await send(channel, queue, ['a'])
      for (const at of [0, 1]) {
        await expect.poll(() => messages[at]).toBeDefined()
        channel.reject(messages[at] as Message, false)
      }
      await expect
        .poll(() => messages[2]?.properties.headers?.['x-death'])
        .toMatchObject([
          { reason: 'expired', count: 2 },
          { reason: 'rejected', count: 2, queue },
        ])
    })

    it('dead-letters expired, excess and repeatedly requeued messages', async () => {
      const { channel, queue, dead } = await declare({ maxLength: 1, arguments: { 'x-delivery-limit': 1 } })
      const letters = await collect(channel, dead)
      await send(channel, queue, ['a', 'b'])
      for (let left = 2; left > 0; left--) channel.nack((await channel.get(queue)) as Message)
      expect(await readyIn(channel, queue)).toBe(0)
      await send(channel, queue, ['c'], { expiration: 10 })
      await expect.poll(() => bodiesOf(letters)).toEqual(['a', 'b', 'c'])
      expect(letters.map(({ properties }) => properties.headers?.['x-first-death-reason'])).toEqual(['maxlen', 'delivery_limit', 'expired'])
    })

    it('keeps the CC header of a dead letter, but routes it by the dead-letter key alone', async () => {
      const { channel, queue, dead } = await declare()
      const { queue: copies } = await channel.assertQueue('', { exclusive: true })
      await send(channel, queue, ['a'], { CC: [copies] })
      channel.reject((await channel.get(queue)) as Message, false)
      expect(await channel.get(dead)).toMatchObject({ properties: { headers: { CC: [copies] } } })
      expect(await drain(channel, copies)).toEqual(['a'])
    })

    it('refuses messages beyond the limit with reject-publish', async () => {
      const { channel, queue } = await declare({ maxLength: 2, arguments: { 'x-overflow': 'reject-publish' } })
      await expect(send(channel, queue, numbered(3))).rejects.toThrow('nacked')
      expect(await drain(channel, queue)).toEqual(['0', '1'])
    })

    it('hands over to the next single active consumer, and auto-deletes after the last', async () => {
      const { channel, other, queue } = await declare({ autoDelete: true, arguments: { 'x-single-active-consumer': true } })
      const [active, standby] = [await collect(channel, queue), await collect(other, queue)]
      await send(other, queue, ['a', 'b'])
      await expect.poll(() => bodiesOf(active)).toEqual(['a', 'b'])
      await channel.close()
      await expect.poll(() => bodiesOf(standby)).toEqual(['a*', 'b*'])
      await other.close()
      await expect(check(queue)).rejects.toThrow('404')
    })

    it('stores a message of the maximum size', async () => {
      const { channel, queue } = await declare()
      await send(channel, queue, ['x'.repeat(MESSAGE_BYTES_MAX)])
      expect((await drain(channel, queue)).map(({ length }) => length)).toEqual([MESSAGE_BYTES_MAX])
    })

    it('delays a message', async () => {
      const { channel, queue } = await declare()
      await channel.assertExchange('later', 'x-delayed-message', { arguments: { 'x-delayed-type': 'direct' } })
      await channel.bindQueue(queue, 'later', queue)
      for (const delay of [3_000_000_000, 50])
        await send(channel, queue, [`${delay}`], { exchange: 'later', headers: { 'x-delay': delay } })
      const messages = await collect(channel, queue)
      await expect.poll(() => bodiesOf(messages)).toEqual(['50'])
    })

    it('publishes and acknowledges at a commit, and not after a rollback', async () => {
      const { other, queue, dead: output } = await declare()
      await send(other, queue, ['input'])
      const channel = await (await amqpTo(cluster())).createChannel()
      await tx(channel, 'select')
      const input = (await channel.get(queue)) as Message
      for (const end of ['rollback', 'commit'] as const) {
        channel.sendToQueue(output, Buffer.from(end))
        channel.ack(input)
        expect(await readyIn(channel, output)).toBe(0)
        await tx(channel, end)
      }
      await channel.close()
      await expect.poll(() => drain(other, output)).toEqual(['commit'])
      expect(await drain(other, queue)).toEqual([])
    })
  })

  it('closes the connection, which clients recover, if a commit acknowledges a message whose lease has ended', async () => {
    const [, other] = await channels()
    for (const queue of ['inputs', 'outputs']) await other.assertQueue(queue)
    await send(other, 'inputs', ['input'])
    const connection = await amqpTo(cluster())
    const channel = await connection.createChannel()
    const failure = new Promise((resolve) => {
      channel.once('error', resolve)
      connection.once('close', resolve)
    })
    await tx(channel, 'select')
    channel.ack((await channel.get('inputs')) as Message)
    channel.sendToQueue('outputs', Buffer.from('output'))
    await cluster().admin.admin.queues.purgeCompletely({ topic: 'inputs', group: 'amqp.inputs' })
    await expect(tx(channel, 'commit')).rejects.toThrow()
    expect(await failure).toMatchObject({ code: 320, message: expect.stringContaining('lease') })
    expect(await drain(other, 'outputs')).toEqual([])
  })

  it('routes through other exchanges, once per queue, or else to the alternate exchange', async () => {
    const [channel, other] = await channels()
    for (const queue of ['matched', 'unmatched']) await channel.assertQueue(queue, { exclusive: true })
    await channel.assertExchange('events', 'topic', { alternateExchange: 'amq.fanout' })
    await channel.bindQueue('unmatched', 'amq.fanout', '')
    await channel.bindExchange('amq.headers', 'events', '#.paid')
    await channel.bindExchange('events', 'amq.headers', '')
    await channel.bindQueue('matched', 'amq.headers', '', { size: 1 })
    await channel.bindQueue('matched', 'events', 'order.*')
    for (const key of ['order.paid', 'paid', 'order']) await send(other, key, [key], { exchange: 'events', headers: { size: 1 } })
    await send(other, 'paid', ['other size'], { exchange: 'events', headers: { size: 2 } })
    expect([await drain(channel, 'matched'), await drain(channel, 'unmatched')]).toEqual([['order.paid', 'paid'], ['order']])
  })

  it('locks an exclusive queue until its connection closes, and deletes an unused queue', async () => {
    const connection = await amqpTo(cluster())
    const channel = await connection.createChannel()
    const { queue } = await channel.assertQueue('', { exclusive: true })
    await channel.assertQueue('unused', { expires: 2000 })
    await expect(check(queue)).rejects.toThrow('405')
    await connection.close()
    await expect(check(queue)).rejects.toThrow('404')
    await eventually(() => expect(cluster().tm.admin.describeTopic('unused')).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' }))
  })

  it('clears the global prefetch limit when a per-consumer limit is set', async () => {
    const channel = await channelTo(cluster())
    const { queue } = await channel.assertQueue('', { exclusive: true })
    await send(channel, queue, numbered(4))
    await channel.prefetch(1, true)
    await channel.prefetch(3)
    await collect(channel, queue)
    expect(await readyIn(channel, queue)).toBe(1)
  })

  it('checks the exchange of a binding before the lock of its queue', async () => {
    const open = () => channelTo(cluster())
    const { queue } = await (await open()).assertQueue('', { exclusive: true })
    await expect.soft((await open()).bindQueue(queue, 'missing', '')).rejects.toThrow('404 (NOT-FOUND)')
    await expect.soft((await open()).unbindQueue(queue, 'missing', '')).resolves.toEqual({})
    for (const change of ['bindQueue', 'unbindQueue'] as const)
      await expect((await open())[change](queue, 'amq.direct', '')).rejects.toThrow('405 (RESOURCE-LOCKED)')
  })

  it('delivers direct replies in order', async () => {
    const [client, server] = await channels()
    await server.assertQueue('rpc', { exclusive: true })
    const replyTo = 'amq.rabbitmq.reply-to'
    const replies = await collect(client, replyTo, { noAck: true })
    await send(client, 'rpc', ['request'], { replyTo })
    await send(server, String(((await server.get('rpc')) as Message).properties.replyTo), numbered(50))
    await expect.poll(() => bodiesOf(replies)).toEqual(numbered(50))
  })

  it('shares a durable queue with the other protocols', async () => {
    const { tm } = cluster()
    const channel = await channelTo(cluster())
    await channel.assertQueue('shared')
    await send(channel, 'shared', ['from AMQP'])
    for await (const job of tm.queue('shared', { group: 'amqp.shared' }).receive({ max: 1 })) {
      expect(String(job.value)).toBe('from AMQP')
      await job.ack()
      break
    }
    await using producer = tm.producer()
    await producer.send('shared', { value: 'native', headers: { city: 'Oslo', 'tidemark-amqp': 'malformed' } })
    await expect
      .poll(() => channel.get('shared'))
      .toMatchObject({ content: Buffer.from('native'), properties: { headers: { city: 'Oslo' } } })
    await expect(tm.admin.growTopic('shared', 2)).rejects.toThrow('one partition')
    for (const configs of [{ 'cleanup.policy': 'compact' }, { 'retention.hold.unfinished': 'false' }, { 'jobs.retention.ms': '1h' }])
      await expect(tm.admin.alterConfigs('shared', { set: configs })).rejects.toThrow('stores an AMQP queue')
    await tm.admin.deleteTopic('shared')
    await eventually(() => expect(check('shared')).rejects.toThrow('404'))
  })

  it("omits the headers of another protocol's record that do not fit into a frame", async () => {
    await (await channelTo(cluster())).assertQueue('wide')
    await using producer = cluster().tm.producer()
    const large = 'x'.repeat(100_000)
    await producer.send('wide', { value: 'a', headers: { first: large, second: large, city: 'Oslo' } })
    // Unlike amqplib, this client enforces `frame_max`.
    const client = RawClient.open(cluster()).send(method({ is: 'basic.get', reserved: 0, name: 'wide', noAck: true }))
    const { headers } = decodeProperties((await client.next('content header')).properties)
    expect(headers?.keys().toArray()).toEqual(['first', 'city', 'x-omitted-headers'])
    expect(headers?.get('x-omitted-headers')?.value).toBe(1)
  })

  it('refuses a dead-letter routing key that is not UTF-8', async () => {
    const table: FieldTable = new Map([
      ['x-dead-letter-exchange', { type: 'S', value: Buffer.from('amq.fanout') }],
      ['x-dead-letter-routing-key', { type: 'S', value: Buffer.alloc(100, 0xff) }],
    ])
    const flags = { passive: false, durable: false, exclusive: true, autoDelete: false, noWait: false }
    const client = RawClient.open(cluster()).send(method({ is: 'queue.declare', reserved: 0, name: '', ...flags, arguments: table }))
    await expect(client.next('queue.declare-ok')).rejects.toThrow(/x-dead-letter-routing-key.*UTF-8/)
  })

  it('refuses an unsupported argument, and a topic that could lose messages', async () => {
    const [channel, other] = await channels()
    await cluster().createTopic('stream')
    await expect(channel.assertQueue('stream')).rejects.toThrow(/406.*retention.hold.unfinished/)
    await expect(other.assertQueue('ranked', { maxPriority: 256 })).rejects.toThrow(/406.*x-max-priority.*0 to 255/)
  })
})
