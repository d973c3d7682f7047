/** What a publisher may reach and learn, and who may turn a topic into a queue. */
import type { ConfirmChannel } from 'amqplib'
import { expect, it } from 'vitest'
import { TOPIC_SETTINGS } from '../../../broker/exchanges/stores/durable-store.ts'
import { stompTo } from '../stomp/stomp-support.ts'
import { SECURED_CLUSTER, shareCluster, type User } from '../topologies.ts'
import { amqpTo } from './amqp-support.ts'
import { channelTo, drain, errorOf, readyIn, send, tx } from './channel-support.ts'

const cluster = shareCluster(SECURED_CLUSTER.deploy)
const writing = (name: string) => cluster().createUser(name, [{ operation: 'write', topic: name }])

/** Returns the error that closes the channel. */
async function refusalOf(user: User, attempt: (channel: ConfirmChannel) => Promise<unknown>): Promise<string> {
  const channel = await channelTo(cluster(), { user })
  const error = errorOf(channel)
  await expect(attempt(channel)).rejects.toThrow()
  return error
}

it('lets a publisher reach every bound queue with a permission on the exchange alone', async () => {
  const [app, user] = [await channelTo(cluster()), await writing('events')]
  await app.assertExchange('unrouted', 'fanout')
  await app.assertExchange('events', 'direct', { alternateExchange: 'unrouted' })
  await app.bindExchange('amq.fanout', 'events', 'a')
  const sources = { direct: 'events', chained: 'amq.fanout', alternate: 'unrouted' }
  for (const [queue, source] of Object.entries(sources)) await app.assertQueue(queue).then(() => app.bindQueue(queue, source, 'a'))
  const [channel, stomp] = [await channelTo(cluster(), { user }), await stompTo(cluster(), { user })]
  for (const key of ['a', 'b']) {
    await send(channel, key, [`amqp ${key}`], { exchange: 'events' })
    await stomp.call('SEND', { destination: `/exchange/events/${key}` }, `stomp ${key}`)
  }
  for (const queue of ['direct', 'chained']) expect(await drain(app, queue)).toEqual(['amqp a', 'stomp a'])
  expect(await drain(app, 'alternate')).toEqual(['amqp b', 'stomp b'])
})

it('authorizes a binding and an alternate exchange when they are made', async () => {
  const [app, user] = [await channelTo(cluster()), await cluster().createUser('own', [{ operation: 'all', topic: 'own*' }])]
  await app.assertQueue('foreign')
  await app.assertExchange('foreign', 'fanout')
  const { amqp } = (await cluster().connect({ auth: { token: user.token } })).admin
  await amqp.declare({ kind: 'exchange', name: 'own' })
  for (const resource of [
    { kind: 'binding', source: 'own', destination: 'foreign' },
    { kind: 'binding', source: 'own', destination: 'foreign', destinationType: 'exchange' },
    { kind: 'binding', source: 'foreign', destination: 'own', destinationType: 'exchange' },
    { kind: 'exchange', name: 'own2', arguments: { 'alternate-exchange': 'foreign' } },
  ] as const)
    await expect(amqp.declare(resource)).rejects.toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
  // The default exchange reaches every queue.
  await amqp.declare({ kind: 'exchange', name: 'own3', arguments: { 'alternate-exchange': '' } })
  expect(await refusalOf(user, (channel) => send(channel, 'foreign', ['a'], { exchange: 'own3' }))).toContain('403')
  expect(await readyIn(app, 'foreign')).toBe(0)
})

it('refuses a missing queue like an existing one', async () => {
  const user = await writing('curious')
  await (await channelTo(cluster())).assertQueue('existing')
  const attempts = [
    (name: string) => refusalOf(user, (channel) => send(channel, name, ['a'])),
    (name: string) => refusalOf(user, (channel) => send(channel, 'curious', ['a'], { CC: name })),
    async (name: string) => (await stompTo(cluster(), { user })).call('SEND', { destination: `/amq/queue/${name}` }).then(String, String),
  ]
  for (const attempt of attempts) {
    const error = await attempt('existing')
    expect(error).toContain('may not write')
    expect(await attempt('missing')).toBe(error.replaceAll('existing', 'missing'))
  }
})

it('names a failing queue only to a publisher who may describe it', async () => {
  const [app, user] = [await channelTo(cluster()), await writing('reports')]
  await app.assertExchange('reports', 'fanout')
  await cluster().createTopic('merger', { partitions: 1, configs: { ...TOPIC_SETTINGS, 'max.message.bytes': '1KiB' } })
  await app.assertQueue('merger')
  await app.bindQueue('merger', 'reports', '')
  await cluster().untilInSync()
  const body = 'x'.repeat(2000)
  const publish = (channel: ConfirmChannel) => send(channel, '', [body], { exchange: 'reports' })
  expect(await refusalOf(cluster().user as User, publish)).toContain('merger')
  const channel = await (await amqpTo(cluster(), { user })).createChannel()
  channel.on('error', () => {})
  await tx(channel, 'select')
  for (const _ of [1, 2]) channel.publish('reports', '', Buffer.from(body))
  for (const error of [await refusalOf(user, publish), await tx(channel, 'commit').then(String, String)]) {
    expect(error).toMatch(/406.*RECORD_TOO_LARGE/)
    expect(error).not.toContain('merger')
  }
})

it('turns a topic into a queue only for a user who may read the topic and the group', async () => {
  const user = await cluster().createUser('creator', [
    { operation: 'create', cluster: true },
    { operation: 'describe', topic: '*' },
  ])
  await cluster().createTopic('emails', { partitions: 1, configs: { 'retention.hold.unfinished': 'true' } })
  const { amqp } = (await cluster().connect({ auth: { token: user.token } })).admin
  for (const [missing, resource] of [
    ['topic', { topic: 'emails' }],
    ['group', { group: 'amqp.emails' }],
  ] as const) {
    await cluster().untilInSync()
    expect(await refusalOf(user, (channel) => channel.assertQueue('emails'))).toContain(`may not read ${missing}`)
    await expect(amqp.declare({ kind: 'queue', name: 'emails' })).rejects.toThrow(`may not read ${missing}`)
    await expect((await stompTo(cluster(), { user })).call('SEND', { destination: '/queue/emails' })).rejects.toThrow('may not read')
    await cluster().admin.admin.rules.add([{ user: user.name, operation: 'read', ...resource }])
  }
  await cluster().untilInSync()
  await (await channelTo(cluster(), { user })).assertQueue('emails')
})

it('lets users without `read` declare a new queue at the same time, or complete an interrupted declaration', async () => {
  const user = await cluster().createUser('producer', [
    { operation: 'create', topic: 'new-*' },
    { operation: 'describe', topic: 'new-*' },
  ])
  const channels = await Promise.all(cluster().nodes.map((node) => channelTo(cluster(), { node, user })))
  await cluster().createTopic('new-interrupted', { partitions: 1, configs: TOPIC_SETTINGS })
  for (const name of ['new-raced', 'new-interrupted']) await Promise.all(channels.map((channel) => channel.assertQueue(name)))
})
