/** STOMP's destinations, acknowledgements, receipts and transactions, together with AMQP clients. */
import { randomBytes } from 'node:crypto'
import type { Message } from 'amqplib'
import { describe, expect, it } from 'vitest'
import { channelTo, drain, numbered, readyIn, send } from '../amqp/channel-support.ts'
import type { TestNode } from '../cluster-support.ts'
import { SECURED_CLUSTER, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { stompAt, stompTo, textsOf, WIRES } from './stomp-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const cluster = shareCluster(deploy)
  const clients = () => Promise.all([stompTo(cluster()), channelTo(cluster())])

  it.each(WIRES)('carries a binary body of the maximum size over %s', async (wire) => {
    const client = await stompTo(cluster(), { wire })
    const [destination, body] = [`/queue/large-${wire}`, randomBytes(16 * 1024 * 1024)]
    await client.call('SEND', { destination }, body)
    await client.call('SUBSCRIBE', { id: 'a', destination })
    expect((await client.message(0)).body.equals(body)).toBe(true)
  })

  it.each(WIRES)('stores the messages of a client that closes its %s connection without waiting', async (wire) => {
    const [client, channel] = [await stompTo(cluster(), { wire }), await channelTo(cluster())]
    await channel.assertQueue(wire)
    for (const body of numbered(2000)) client.send('SEND', { destination: `/queue/${wire}` }, body)
    client.stream.end()
    await expect.poll(() => readyIn(channel, wire)).toBe(2000)
  })

  it('exchanges a request and a reply with amqplib, whose headers cannot forge any part of a frame', async () => {
    const [client, channel] = await clients()
    const text = 'a:b\\n\r\n\nERROR é'
    await client.call('SEND', {
      destination: '/queue/rpc',
      'reply-to': '/temp-queue/r',
      'correlation-id': '7',
      persistent: 'true',
      [text]: text,
    })
    const { properties } = (await channel.get('rpc')) as Message
    expect(properties).toMatchObject({ correlationId: '7', deliveryMode: 2, headers: { [text]: text } })
    const forged = { subscription: 'x', ack: 'x', 'user-id': 'x', 'content-length': '0', '': 'x' }
    await send(channel, properties.replyTo, ['reply'], { messageId: 'm', headers: { ...forged, [text]: text, nul: '\0', n: 1, list: [] } })
    expect((await client.message(0)).headers).toEqual({
      subscription: '/temp-queue/r',
      destination: `/queue/${properties.replyTo}`,
      'message-id': expect.any(String),
      redelivered: 'false',
      'amqp-message-id': 'm',
      'content-length': '5',
      [text]: text,
      nul: '\ufffd',
      n: '1',
    })
  })

  it('acknowledges cumulatively within one subscription, even after it has ended', async () => {
    const [client, channel] = await clients()
    for (const [at, id] of ['kept', 'acked'].entries()) {
      await client.call('SUBSCRIBE', { id, destination: `/queue/${id}`, ack: 'client' })
      await send(channel, id, ['a', 'b', 'c', 'd'])
      await client.message(4 * at + 3)
    }
    await client.call('UNSUBSCRIBE', { id: 'acked' })
    for (const at of [5, 6]) client.send('ACK', { id: (await client.message(at)).headers['ack'] })
    await client.call('DISCONNECT')
    expect([await drain(channel, 'kept'), await drain(channel, 'acked')]).toEqual([['a*', 'b*', 'c*', 'd*'], ['d*']])
  })

  it('dead-letters a rejected message', async () => {
    const client = await stompTo(cluster())
    await client.call('SUBSCRIBE', { id: 'dead', destination: '/exchange/amq.direct/work' })
    await client.call('SUBSCRIBE', { id: 'work', destination: '/queue/work', ack: 'client', 'x-dead-letter-exchange': 'amq.direct' })
    await client.call('SEND', { destination: '/queue/work' })
    await client.call('NACK', { id: (await client.message(0)).headers['ack'], requeue: 'false' })
    expect((await client.message(1)).headers).toMatchObject({ subscription: 'dead', 'x-first-death-reason': 'rejected' })
  })

  it('ignores the headers that RabbitMQ ignores', async () => {
    const [client, channel] = await clients()
    const ignored = { selector: "a = 'b'", 'x-overflow': 'reject-publish', 'x-delivery-limit': '1', 'x-single-active-consumer': 'true' }
    await channel.assertQueue('plain')
    await client.call('SUBSCRIBE', { id: 'a', destination: '/queue/plain', ...ignored })
    await Promise.all([send(channel, 'plain', ['a']), client.message(0)])
  })

  it('sends receipts in order, and none from a refused message on', async () => {
    const [client, channel] = await clients()
    await channel.assertQueue('limited', { arguments: { 'x-max-length': 1, 'x-overflow': 'reject-publish' } })
    const limited = { destination: '/amq/queue/limited' }
    for (const receipt of numbered(4)) client.send('SEND', { ...(Number(receipt) % 2 ? { destination: '/topic/none' } : limited), receipt })
    expect(await client.error()).toContain('full')
    expect(client.frames.slice(1).map(({ command, headers }) => `${command} ${headers['receipt-id']}`)).toEqual([
      'RECEIPT 0',
      'RECEIPT 1',
      'ERROR 2',
    ])
  })

  it('keeps concurrent transactions apart, and aborts an open one at the end', async () => {
    const [client, channel] = await clients()
    await client.call('SUBSCRIBE', { id: 'a', destination: '/queue/in', ack: 'client-individual' })
    for (const [at, transaction] of ['committed', 'aborted', 'open'].entries()) {
      await client.call('SEND', { destination: '/queue/in' }, transaction)
      client.send('BEGIN', { transaction })
      client.send('SEND', { destination: '/queue/out', transaction }, transaction)
      client.send('ACK', { id: (await client.message(at)).headers['ack'], transaction })
    }
    await client.call('ABORT', { transaction: 'aborted' })
    expect(await readyIn(channel, 'out')).toBe(0)
    await client.call('COMMIT', { transaction: 'committed' })
    await client.call('DISCONNECT')
    await expect.poll(() => readyIn(channel, 'out')).toBe(1)
    expect([await drain(channel, 'in'), await drain(channel, 'out')]).toEqual([['aborted*', 'open*'], ['committed']])
  })

  it("resumes a durable subscription, whose queue has RabbitMQ's name", async () => {
    const [first, channel] = await clients()
    const subscription = { id: '1', destination: '/topic/du', durable: 'true', 'auto-delete': 'false' }
    const queue = 'stomp-subscription-ozOnTtbgvZZ4bkT5E3vkiQ'
    await first.call('SUBSCRIBE', subscription)
    await first.call('DISCONNECT')
    await send(channel, 'du', ['a'], { exchange: 'amq.topic' })
    expect(await readyIn(channel, queue)).toBe(1)
    const second = await stompTo(cluster(), { node: cluster().nodes.at(-1) as TestNode, headers: { host: '127.0.0.1' } })
    await second.call('SUBSCRIBE', subscription)
    await second.message(0)
    await second.call('UNSUBSCRIBE', subscription)
    await expect(readyIn(channel, queue)).rejects.toThrow('404')
  })

  it('confirms every message while subscribers come and go', async () => {
    const publisher = await stompTo(cluster())
    const destination = '/topic/busy'
    const remaining = new Set(cluster().nodes)
    const subscribers = cluster().nodes.map(async (node) => {
      for (const command of ['UNSUBSCRIBE', 'DISCONNECT', 'UNSUBSCRIBE', 'DISCONNECT']) {
        const client = await stompTo(cluster(), { node })
        await client.call('SUBSCRIBE', { id: 'a', destination })
        await client.message(0)
        await client.call(command, { id: 'a' })
      }
      remaining.delete(node)
    })
    while (remaining.size > 0) await publisher.call('SEND', { destination })
    await Promise.all(subscribers)
  })

  it('reports a deleted queue to its subscriber, and declares it again for the next message', async () => {
    const [client, channel] = await clients()
    await client.call('SUBSCRIBE', { id: 'a', destination: '/queue/deleted' })
    await channel.deleteQueue('deleted')
    await expect.poll(() => client.frames.pop()).toMatchObject({ command: 'ERROR', headers: { subscription: 'a' } })
    await client.call('SEND', { destination: '/queue/deleted', persistent: 'false' }, 'a')
    expect(await drain(channel, 'deleted')).toEqual(['a'])
  })

  it('leaves no queue to collect messages after a refused subscription', async () => {
    const headers = { id: 'a', destination: '/topic/a', durable: 'true', 'auto-delete': 'false', 'x-queue-name': 'refused' }
    const [client, channel] = await clients()
    await expect(client.call('SUBSCRIBE', { ...headers, 'x-stream-offset': 'first' })).rejects.toThrow('x-stream-offset')
    if (isSecured) {
      const user = await cluster().createUser('groupless', [{ operation: 'all', topic: '*' }])
      await expect((await stompTo(cluster(), { user })).call('SUBSCRIBE', headers)).rejects.toThrow('may not read group')
    }
    await expect(channel.checkQueue('refused')).rejects.toThrow('NOT_FOUND')
  })

  if (!isSecured) return

  it('refuses missing and wrong credentials, and a connection without TLS', async () => {
    const { address } = cluster().entry
    await expect(stompAt(`wss://${address}`).connect()).rejects.toThrow('authentication is required')
    await expect(stompAt(`tls://${address}`).connect({ login: 'admin', passcode: 'wrong' })).rejects.toThrow('ACCESS_REFUSED')
    await expect(stompAt(`tcp://${address}`).connect()).rejects.toThrow('TLS_REQUIRED')
  })

  it('needs only the documented permissions, and ends with their revocation', async () => {
    const user = await cluster().createUser('reader', [
      { operation: 'read', topic: 'amq.topic' },
      ...(['create', 'read', 'write'] as const).map((operation) => ({ operation, topic: 'stomp-subscription-*' })),
    ])
    const connect = () => stompTo(cluster(), { user, wire: 'ws' })
    const [subscriber, publisher, idle] = await Promise.all([connect(), connect(), connect()])
    await subscriber.call('SUBSCRIBE', { id: 'a', destination: '/topic/news' })
    await expect(publisher.call('SEND', { destination: '/topic/news' })).rejects.toThrow('User:reader may not')
    await cluster().admin.admin.rules.remove([{ user: 'reader' }])
    expect(await subscriber.error()).toContain('ACCESS_REFUSED')
    await cluster().admin.admin.users.deleteToken('reader', 'test')
    expect(await idle.error()).toContain('CONNECTION_FORCED')
  })
})

it('a failover keeps the connections to other nodes, and every confirmed message', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  const destination = '/queue/work'
  await (await stompTo(cluster)).call('SEND', { destination }, 'orphaned')
  const leader = await cluster.leaderOf('work')
  const doomed = await stompTo(cluster, { node: leader })
  const client = await stompTo(cluster, { node: cluster.nodes.find((node) => node !== leader) as TestNode, wire: 'ws' })
  await doomed.call('SUBSCRIBE', { id: 'a', destination, ack: 'client', 'prefetch-count': '1' })
  await doomed.message(0)
  await client.call('SUBSCRIBE', { id: 'a', destination, ack: 'client' })
  const stopped = leader.stop()
  for (const body of numbered(50)) await client.call('SEND', { destination }, body)
  await stopped
  await client.call('SEND', { destination }, 'last')
  await expect.poll(() => new Set(textsOf(client))).toEqual(new Set(['orphaned', ...numbered(50), 'last']))
})
