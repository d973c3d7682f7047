/** ACLs, revocation, quotas and auditing of exchanges and their queues. */
import type { ConfirmChannel, Message } from 'amqplib'
import { expect, it } from 'vitest'
import { SECURED_CLUSTER, shareCluster } from '../topologies.ts'
import { amqpTo } from './amqp-support.ts'
import { bodiesOf, channelTo, collect, deadLettersTo, errorOf, readyIn, send } from './channel-support.ts'

const cluster = shareCluster(SECURED_CLUSTER.deploy)
const owning = (name: string) => cluster().createUser(name, [{ operation: 'all', topic: name }])

it("keeps a user from another user's exchanges and queues", async () => {
  const user = await owning('ann')
  const app = await channelTo(cluster())
  for (const name of ['ann', 'private']) {
    await app.assertExchange(name, 'fanout')
    await app.assertQueue(name)
    await app.bindQueue(name, 'ann', '')
  }
  const attempts: ((channel: ConfirmChannel) => Promise<unknown>)[] = [
    (channel) => channel.assertQueue('new', { exclusive: true }),
    (channel) => channel.assertExchange('new', 'direct'),
    (channel) => channel.checkQueue('private'),
    (channel) => channel.deleteQueue('private'),
    (channel) => channel.deleteExchange('private'),
    (channel) => channel.bindQueue('ann', 'private', ''),
    (channel) => channel.unbindQueue('private', 'ann', ''),
    (channel) => channel.bindExchange('private', 'ann', ''),
    (channel) => send(channel, '', ['a'], { exchange: 'private' }),
    (channel) => send(channel, 'private', ['a']),
    (channel) => send(channel, 'ann', ['a'], { BCC: ['private'] }),
    // These need a permission on the group too.
    (channel) => channel.get('ann'),
    (channel) => channel.purgeQueue('ann'),
    (channel) => collect(channel, 'ann'),
  ]
  for (const attempt of attempts) {
    const channel = await channelTo(cluster(), { user })
    const error = errorOf(channel)
    await expect(attempt(channel)).rejects.toThrow()
    expect(await error).toMatch(/403.*User:ann may not/)
  }
  expect([await readyIn(app, 'ann'), await readyIn(app, 'private')]).toEqual([0, 0])
  await cluster().allowReading('__audit')
  await expect.poll(async () => (await cluster().fetch('/topics/__audit/records?from=earliest')).text()).toMatch(/bind[^}]*queue private/)
})

it('keeps a message whose dead-letter queue its owner may not write to', async () => {
  const [app, channel] = [await channelTo(cluster()), await channelTo(cluster(), { user: await owning('bob') })]
  await app.assertQueue('guarded', { durable: false })
  await channel.assertQueue('bob', { durable: false, ...deadLettersTo('guarded') })
  await send(channel, 'bob', ['a'])
  channel.reject((await channel.get('bob')) as Message, false)
  await expect.poll(async () => (await cluster().fetch('/healthz')).text()).toContain('exchange-dead-letters')
  expect([await readyIn(app, 'bob'), await readyIn(app, 'guarded')]).toEqual([0, 0])
  await cluster().admin.admin.rules.add([{ user: 'bob', operation: 'write', topic: 'guarded' }])
  await expect.poll(() => readyIn(app, 'guarded')).toBe(1)
})

it('lets a declaration replace an owner who may no longer read the queue', async () => {
  const [app, channel] = [await channelTo(cluster()), await channelTo(cluster(), { user: await owning('former') })]
  const options = { durable: false, ...deadLettersTo('inherited') }
  await app.assertQueue('inherited', { durable: false })
  await channel.assertQueue('former', options)
  await collect(channel, 'former')
  const revoked = errorOf(channel)
  await cluster().admin.admin.rules.remove([{ user: 'former', resource: { topic: 'former' } }])
  await revoked
  await app.assertQueue('former', options)
  await send(app, 'former', ['a'])
  await app.consume('former', (message) => app.reject(message as Message, false))
  await expect.poll(() => readyIn(app, 'inherited')).toBe(1)
})

it('ends a consumer whose permission is revoked, and requeues its messages', async () => {
  const channel = await channelTo(cluster(), { user: await owning('cat') })
  await channel.assertQueue('cat', { durable: false })
  await send(channel, 'cat', ['a'])
  const held = await collect(channel, 'cat')
  await expect.poll(() => held.length).toBe(1)
  const error = errorOf(channel)
  await cluster().admin.admin.rules.remove([{ user: 'cat', resource: { topic: 'cat' } }])
  expect(await error).toContain('403')
  const messages = await collect(await channelTo(cluster()), 'cat')
  await expect.poll(() => bodiesOf(messages)).toEqual(['a*'])
})

it('blocks a publisher and pauses a consumer until their quota allows more', async () => {
  const { quotas } = cluster().admin.admin
  await quotas.set({ user: 'dan' }, { produce: 1024, consume: 1024 })
  const user = await owning('dan')
  const [connection, consumer] = [await amqpTo(cluster(), { user }), await channelTo(cluster(), { user })]
  const blocked = new Promise((resolve) => connection.once('blocked', resolve))
  const publisher = await connection.createConfirmChannel()
  await publisher.assertQueue('dan', { durable: false })
  const messages = await collect(consumer, 'dan')
  await send(publisher, 'dan', ['x'.repeat(500_000)])
  expect(await blocked).toContain('quota')
  await expect.poll(() => messages.length).toBe(1)
  await send(await channelTo(cluster()), 'dan', ['waiting'])
  expect(await readyIn(consumer, 'dan')).toBe(1)
  await quotas.set({ user: 'dan' }, { produce: '1GiB', consume: '1GiB' })
  await send(publisher, 'dan', ['unblocked'])
  await expect.poll(() => messages.length).toBe(3)
})

it.each(['raised', 'revoked'])('a throttled basic.get ends when its quota or token is %s', async (name) => {
  const { quotas, users } = cluster().admin.admin
  await quotas.set({ user: name }, { consume: 1024 })
  const connection = await amqpTo(cluster(), { user: await owning(name) })
  const channel = await connection.createConfirmChannel()
  await channel.assertQueue(name, { durable: false })
  await send(channel, name, ['x'.repeat(500_000), 'next'])
  await channel.get(name)
  const result = channel.get(name).then(
    (message) => bodiesOf([message as Message]),
    () => 'closed',
  )
  // The reply shows that the node has read the `basic.get`.
  await connection.createChannel()
  await (name === 'raised' ? quotas.set({ user: name }, { consume: '1GiB' }) : users.deleteToken(name, 'test'))
  expect(await result).toEqual(name === 'raised' ? ['next'] : 'closed')
  expect(await readyIn(await channelTo(cluster()), name)).toBe(name === 'raised' ? 0 : 2)
})
