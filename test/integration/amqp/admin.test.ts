/** Managing exchanges, queues and bindings with the library and with `apply`. */
import { describe, expect, it } from 'vitest'
import type { AmqpResource, Configuration } from '../../../client/index.ts'
import { stompTo } from '../stomp/stomp-support.ts'
import { OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { amqpTo, RawClient } from './amqp-support.ts'
import { channelTo, collect, drain, send } from './channel-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const cluster = shareCluster(deploy)
  const plan = async (configuration: Configuration, prune = false) =>
    (await cluster().tm.admin.diff(configuration, { prune })).changes.map(({ action, kind, name }) => `${action} ${kind} ${name}`)

  it('lists an empty topology', async () => {
    expect(await cluster().tm.admin.amqp.list()).toEqual({ exchanges: [], queues: [], bindings: [] })
  })

  it.each<AmqpResource>([
    { kind: 'exchange', vhost: 'shop', name: 'events' },
    { kind: 'queue', vhost: 'shop', name: 'orders' },
    { kind: 'binding', vhost: 'shop', source: 'amq.topic', destination: 'amq.direct', destinationType: 'exchange' },
  ])('a virtual host exists while it has a declared $kind', async (resource) => {
    const stompError = async (): Promise<unknown> =>
      (await stompTo(cluster(), { headers: { host: 'shop' } })).call('SEND', { destination: '/exchange/none' }).catch(String)
    await cluster().tm.admin.amqp.declare(resource)
    const connection = await amqpTo(cluster(), { node: cluster().nodes[1] ?? cluster().entry, vhost: 'shop' })
    await (await connection.createChannel()).assertQueue('', { exclusive: true })
    expect(await stompError()).toContain("in vhost 'shop'")
    await cluster().tm.admin.amqp.delete(resource)
    expect(await RawClient.open(cluster(), {}, 'shop').error()).toMatch(/^530 .*vhost 'shop' not found/)
    expect(await stompError()).toContain("in vhost '/'")
  })

  it('declares resources that clients use, counts their messages on any node, and deletes them', async () => {
    const { amqp } = cluster().tm.admin
    const queue = { kind: 'queue', name: 'a@b', arguments: { 'x-max-length': 9 } } as const
    await amqp.declare({ kind: 'exchange', name: 'news', type: 'fanout' })
    await amqp.declare(queue)
    expect(await amqp.declare(queue)).toEqual({ created: false })
    expect(await (await cluster().fetch('/metrics')).text()).toContain('tidemark_exchange_')
    await amqp.declare({ kind: 'binding', source: 'news', destination: 'a@b' })
    const channel = await channelTo(cluster(), { node: cluster().nodes[1] ?? cluster().entry })
    await channel.assertQueue('a@b', { maxLength: 9 })
    await channel.assertQueue('own', { exclusive: true })
    await channel.bindQueue('own', 'news', '')
    await send(channel, '', ['1', '2', '3'], { exchange: 'news' })
    await channel.prefetch(1)
    for (const name of ['a@b', 'own']) await collect(channel, name)
    const counts = { consumers: 1, ready: 2, unacknowledged: 1 }
    await expect
      .poll(() => amqp.list())
      .toMatchObject({
        queues: [
          { ...queue, topic: 'a--40b', ...counts },
          { name: 'own', exclusive: true, ...counts },
        ],
      })
    expect(JSON.stringify(await cluster().admin.admin.export())).not.toContain('"own"')
    await expect(amqp.delete(queue, { ifEmpty: true })).rejects.toThrow('not empty')
    await expect(amqp.delete(queue, { ifUnused: true })).rejects.toThrow('in use')
    await expect(amqp.delete({ ...queue, vHost: 'other' } as never)).rejects.toThrow('did you mean vhost')
    await channel.deleteQueue('own')
    const { bindings, queues, exchanges } = await amqp.list()
    for (const one of [...bindings, ...queues, ...exchanges]) await amqp.delete(one)
    expect(await amqp.list()).toEqual({ exchanges: [], queues: [], bindings: [] })
    await expect(amqp.delete(queue)).rejects.toMatchObject({ code: 'UNKNOWN_AMQP_RESOURCE' })
  })

  it('identifies a listed binding whatever the types of its arguments', async () => {
    const { amqp } = cluster().tm.admin
    const channel = await channelTo(cluster())
    const exotic = { at: { '!': 'timestamp', value: 7 }, bytes: Buffer.from([255]), nested: { $amqp: [1] }, ratio: 0.5, none: null }
    for (const table of [{ n: 1 }, { n: { '!': 'int', value: 1 } }, exotic])
      await channel.bindExchange('amq.fanout', 'amq.match', '', table)
    await amqp.declare({ kind: 'binding', vhost: 'é--./-', source: 'amq.topic', destination: 'amq.direct', destinationType: 'exchange' })
    const { bindings } = await amqp.list()
    expect(bindings.map(({ vhost }) => vhost)).toEqual(['/', '/', 'é--./-'])
    for (const binding of bindings) {
      expect(await amqp.declare(binding)).toEqual({ created: false })
      await amqp.delete(binding)
    }
    expect((await amqp.list()).bindings).toEqual([])
  })

  it.each<[string, AmqpResource]>([
    ['does not support it', { kind: 'queue', name: 'q', arguments: { 'x-max-length-bytes': 1 } }],
    ['needs a name', { kind: 'queue', name: '' }],
    ['exceeds 255 bytes', { kind: 'exchange', name: 'é'.repeat(128) }],
    ['reserved prefix', { kind: 'queue', name: 'amq.rabbitmq.reply-to' }],
    ['levels deep', { kind: 'queue', name: 'q', arguments: { a: JSON.parse('['.repeat(40) + ']'.repeat(40)) } }],
    ['too large', { kind: 'queue', name: 'q', arguments: { a: 2n ** 60n } }],
  ])('refuses a declaration: %s', async (text, resource) => {
    await expect(cluster().tm.admin.amqp.declare(resource)).rejects.toMatchObject({
      code: 'INVALID_REQUEST',
      message: expect.stringContaining(text),
    })
  })

  it("applies, exports and prunes, and keeps the settings of a queue's topic", async () => {
    const { admin } = cluster().tm
    const binding = { source: 'events', destination: 'orders' }
    const named = { exchanges: [{ name: 'events', type: 'topic' }], queues: [{ name: 'orders', arguments: { 'x-max-length': 5, a: 1 } }] }
    const file = (routingKey: string) =>
      ({ topics: { orders: { retention: '1d' } }, amqp: { ...named, bindings: [{ ...binding, routingKey }] } }) as const
    expect(await plan(file('a'))).toEqual([
      'create topic orders',
      'create exchange events',
      'create queue orders',
      'create binding events -> orders (a)',
    ])
    expect(await admin.amqp.list()).toEqual({ exchanges: [], queues: [], bindings: [] })
    await admin.apply(file('a'))
    for (const same of [file('a'), { topics: ['orders'] }, { amqp: named }]) expect(await plan(same, true)).toEqual([])
    await expect(admin.apply(file('b'), { prune: true })).rejects.toThrow('requires the option confirm')
    await admin.apply(file('b'), { prune: true, confirm: () => true })
    const channel = await channelTo(cluster())
    for (const key of ['a', 'b']) await send(channel, key, [key], { exchange: 'events' })
    expect(await drain(channel, 'orders')).toEqual(['b'])
    const { configuration } = await cluster().admin.admin.export()
    expect(configuration.amqp).toEqual(file('b').amqp)
    await admin.amqp.delete({ kind: 'queue', name: 'orders' })
    await admin.apply({ topics: configuration.topics ?? {}, amqp: configuration.amqp ?? {} })
    expect((await cluster().admin.admin.export()).configuration).toEqual(configuration)
  })

  it('reports all problems of a configuration before it changes anything', async () => {
    const { admin } = cluster().tm
    await cluster().createTopic('wide', { partitions: 2 })
    const limited = (max: number) => ({ name: 'limited', arguments: { 'x-max-length': max, 'x-operator-arguments': ['x-max-length'] } })
    await admin.amqp.declare({ kind: 'queue', ...limited(1) })
    const amqp = {
      queues: [{ name: 'new' }, { name: 'new' }, { name: 'wide' }, limited(2)],
      bindings: [{ source: 'none', destination: 'new' }],
    }
    const error = await admin.apply({ amqp, topics: { new: { partitions: 2 } } }).catch(String)
    for (const text of ['listed twice', 'to become a queue', 'inequivalent', 'source: it is neither', 'has one partition'])
      expect(error).toContain(text)
    await expect(admin.describeTopic('new')).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' })
  })

  it('refuses topic settings that would make a new or existing queue lose messages', async () => {
    const { admin } = cluster().tm
    await admin.amqp.declare({ kind: 'queue', name: 'present' })
    const hold = 'retention.hold.unfinished'
    for (const settings of [{ [hold]: false }, { [hold]: null }, { 'cleanup.policy': 'compact' }, { 'jobs.retention.ms': '1d' }] as const)
      for (const name of ['absent', 'present'])
        await expect(plan({ topics: { [name]: settings }, amqp: { queues: [{ name: 'absent' }] } })).rejects.toThrow('lose messages')
  })

  it('validates the topic names of new queues in the plan', async () => {
    await cluster().createTopic('taken.name', { partitions: 1 })
    for (const names of [['x.y', 'x_y'], ['taken_name'], ['..']])
      await expect(plan({ amqp: { queues: names.map((name) => ({ name })) } })).rejects.toThrow('topic name')
  })

  it('does not export a server-named durable queue, which cannot be declared', async () => {
    const channel = await channelTo(cluster())
    const { queue } = await channel.assertQueue('', { durable: true })
    await channel.bindQueue(queue, 'amq.fanout', '')
    const { configuration, omitted } = await cluster().admin.admin.export()
    expect(JSON.stringify(configuration)).not.toContain(queue)
    expect(omitted.join()).toContain(queue)
  })

  it.runIf(isSecured)('hides what the caller may not describe, and needs both permissions of a binding', async () => {
    const { token } = await cluster().createUser('ann', [{ operation: 'all', topic: 'ann' }])
    const bindings = [
      { source: 'ann', destination: 'hidden' },
      { source: 'hidden', destination: 'ann' },
    ]
    const named = ['ann', 'hidden'].map((name) => ({ name, durable: false }))
    await cluster().tm.admin.apply({ amqp: { exchanges: named, queues: named, bindings } })
    const { amqp } = (await cluster().connect({ auth: { token } })).admin
    expect(await amqp.list()).toMatchObject({ exchanges: [{ name: 'ann' }], queues: [{ name: 'ann' }], bindings: [] })
    for (const binding of bindings)
      for (const verb of ['declare', 'delete'] as const)
        await expect(amqp[verb]({ kind: 'binding', ...binding })).rejects.toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
  })
})

it('with auto_create_topics, AMQP can use any virtual host, and an unknown STOMP host still means /', async () => {
  const cluster = await OPEN_NODE.deploy({ settings: { autoCreateTopics: true } })
  await (await channelTo(cluster, { vhost: 'shop' })).assertQueue('orders')
  await (await stompTo(cluster, { headers: { host: 'mq.example.com' } })).call('SEND', { destination: '/queue/orders' })
  expect((await cluster.tm.admin.amqp.list()).queues.map(({ vhost }) => vhost)).toEqual(['/', 'shop'])
})
