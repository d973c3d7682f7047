/** Creating, updating and deleting webhooks, and validation of their settings. */
import { afterEach, describe, expect, it, vi } from 'vitest'
import { Filter } from '../../../protocol/records/filter.ts'
import type { TestNode } from '../cluster-support.ts'
import { call, post, via } from '../http/http-support.ts'
import { SECURED_CLUSTER, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS, describeSubscription, progressOf, Receiver, subscribe, webhookOn } from './push-support.ts'
import { NEVER_MS } from '../../support/timeouts.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy, { settings: ALLOW_RECEIVERS })

  afterEach(async () => {
    const cluster = shared()
    await call(cluster, 'Push/DeleteSubscription', { name: 'billing' })
    await cluster.tm.admin.deleteTopic('orders').catch((error) => expect(error).toMatchObject({ code: 'UNKNOWN_TOPIC' }))
    await cluster.untilInSync()
  })

  it('creating an identical webhook is idempotent, and the same name with different settings is rejected', async () => {
    const cluster = shared()
    const webhook = await webhookOn(cluster)
    const receiver = await Receiver.start()
    const secret = await subscribe(webhook, receiver.url)
    expect(secret).toMatch(/^whsec_/)
    expect(await subscribe(webhook, receiver.url, {}, { secret })).toBe(secret)
    expect(await subscribe(webhook, receiver.url)).toBe('')
    const other = { name: 'billing', topic: 'orders', url: receiver.url, concurrency: 2 }
    expect(await call(cluster, 'Push/CreateSubscription', { subscription: other })).toMatchObject({
      status: 409,
      body: { message: expect.stringContaining('billing already exists with different settings') },
    })
  })

  it('a filter that would match nothing is refused, unless the webhook already has it', async () => {
    const cluster = shared()
    await webhookOn(cluster)
    const { push } = cluster.tm.admin
    const settings = { topic: 'orders', url: (await Receiver.start()).url, filter: ['key==c1'] }
    await expect(push.create('billing', settings)).rejects.toThrow('the operators are =')
    {
      using _likeEarlierVersions = vi.spyOn(Filter, 'from').mockReturnValue(new Filter([]))
      await push.create('billing', settings)
    }
    await push.create('billing', settings)
    await push.update('billing', { attempts: 3 })
    await push.update('billing', { filter: ['key==c1', 'key=c2'] })
    await expect(push.update('billing', { filter: ['key==c1', 'key==c2'] })).rejects.toThrow('"key==c2"')
  })

  it('invalid settings are rejected immediately, with the reason', async () => {
    const cluster = shared()
    await webhookOn(cluster)
    const receiver = await Receiver.start()
    await cluster.allowReading('__consumer_offsets')
    const good = { name: 'billing', topic: 'orders', url: receiver.url }
    const refusals = {
      'no topic named "nothing"': { topic: 'nothing' },
      'the internal topic __consumer_offsets': { topic: '__consumer_offsets' },
      'expected a URL such as': { url: 'hooks' },
      'is not allowed: use https': { url: receiver.url.replace('127.0.0.1', 'localhost') },
      'invalid filter condition': { filter: ['type=a'] },
      'the header Host is reserved: it is set by the node': { headers: { Host: 'a' } },
      'invalid header name': { headers: { 'a b': 'c' } },
      'printable ASCII characters': { headers: { a: 'b\r\nc: d' } },
      'concurrency is 501, but must be from 1 to 500': { concurrency: 501 },
      'timeout_ms is 1, but must be from 100 to 600000': { timeoutMs: 1 },
    }
    for (const [message, wrong] of Object.entries(refusals)) {
      const answer = await call(cluster, 'Push/CreateSubscription', { subscription: { ...good, ...wrong } })
      expect(answer).toMatchObject({ body: { message: expect.stringContaining(message) } })
      expect([400, 404]).toContain(answer.status)
    }
    expect(await call(cluster, 'Push/CreateSubscription', { subscription: good, secret: 'hunter2' })).toMatchObject({ status: 400 })
    expect(await call(cluster, 'Push/CreateSubscription', {})).toMatchObject({ status: 400 })
    expect(await call(cluster, 'Push/ListSubscriptions', {})).toEqual({ status: 200, body: { subscriptions: [] } })
  })

  it('an update applies from the next record, and descriptions hide secrets', async () => {
    const cluster = shared()
    const webhook = await webhookOn(cluster)
    const [first, second] = [await Receiver.start(), await Receiver.start()]
    await subscribe(webhook, first.url, { headers: { authorization: 'Bearer one', 'x-team': 'a' } })
    await cluster.tm.producer().send('orders', { value: 'one' })
    await first.count(1)
    expect(first.received[0]?.headers).toMatchObject({ authorization: 'Bearer one', 'x-team': 'a' })
    const change = {
      name: 'billing',
      url: second.url,
      headers: { authorization: 'Bearer two' },
      newSecret: `whsec_${Buffer.alloc(32, 7).toString('base64')}`,
    }
    // Send the update twice. The second must change nothing, because it could be a retry after a lost response.
    for (let times = 0; times < 2; times++)
      expect(await call(cluster, 'Push/UpdateSubscription', change)).toMatchObject({
        status: 200,
        body: { subscription: { url: second.url } },
      })
    await cluster.untilInSync()
    await cluster.tm.producer().send('orders', { value: 'two' })
    await second.count(1)
    expect(second.received[0]?.headers.authorization).toBe('Bearer two')
    expect(second.received[0]?.headers).not.toHaveProperty('x-team')
    expect(String(second.received[0]?.headers['webhook-signature']).split(' ')).toHaveLength(2)
    expect((await describeSubscription(webhook)).subscription).toMatchObject({ headers: { authorization: '' } })
    expect(await call(cluster, 'Push/UpdateSubscription', { name: 'none' })).toMatchObject({ status: 404 })
  })

  it('a deleted webhook sends nothing, and a new one of the same name resumes from its position', async () => {
    const cluster = shared()
    const webhook = await webhookOn(cluster)
    const receiver = await Receiver.start()
    await subscribe(webhook, receiver.url)
    await cluster.tm.producer().send('orders', { value: 'one' })
    await expect.poll(() => progressOf(webhook)).toMatchObject({ delivered: 1 })
    expect(await call(cluster, 'Push/DeleteSubscription', { name: 'billing' })).toEqual({ status: 200, body: {} })
    expect(await call(cluster, 'Push/DeleteSubscription', { name: 'billing' })).toMatchObject({ status: 404 })
    await cluster.untilInSync()
    await cluster.tm.producer().send('orders', { value: 'two' })
    await subscribe(webhook, receiver.url)
    await receiver.count(2)
    expect(receiver.bodies).toEqual(['one', 'two'])
  })

  it('a paused webhook is active after it is deleted and recreated, and a webhook reports a missing topic', async () => {
    const cluster = shared()
    const webhook = await webhookOn(cluster)
    const receiver = await Receiver.start()
    await subscribe(webhook, receiver.url)
    await cluster.tm.admin.groups.pause('billing')
    await call(cluster, 'Push/DeleteSubscription', { name: 'billing' })
    await subscribe(webhook, receiver.url)
    const { partition } = await cluster.tm.producer().send('orders', { value: 'one' })
    await receiver.count(1)
    const leader = via(cluster, await cluster.leaderOf('orders', partition))
    await expect
      .poll(async () => (await leader.fetch('/metrics')).text())
      .toContain('tidemark_push_delivered_total{subscription="billing",topic="orders"} 1')
    await cluster.tm.admin.deleteTopic('orders')
    expect(await describeSubscription(webhook)).toMatchObject({ trouble: 'topic orders does not exist' })
  })

  it('existing records are sent with fromStart', async () => {
    const cluster = shared()
    const webhook = await webhookOn(cluster)
    await cluster.tm.producer().send('orders', { value: 'before' })
    const receiver = await Receiver.start()
    await subscribe(webhook, receiver.url, {}, { fromStart: true })
    await receiver.count(1)
    expect(receiver.bodies).toEqual(['before'])
  })

  it('a host name that resolves to loopback is not contacted unless push.allow lists it', async () => {
    const cluster = await deploy({ settings: { pushAllow: [] } })
    const webhook = await webhookOn(cluster)
    const receiver = await Receiver.start()
    const port = receiver.address.split(':')[1]
    await subscribe(webhook, `https://localhost:${port}/`)
    await cluster.tm.producer().send('orders', { value: 'one' })
    await expect.poll(async () => (await progressOf(webhook)).attempts).not.toEqual([])
    const problem = (await progressOf(webhook)).attempts[0]?.problem
    expect(problem).toMatch(/^localhost:\d+ \((127\.0\.0\.1|::1)\) is not a public address: add it to `push\.allow` on every node$/)
    expect(receiver.connectionCount).toBe(0)
  })

  it('a stopping node settles requests in flight, and records without a response are retried after their backoff', async () => {
    const cluster = await deploy({ settings: ALLOW_RECEIVERS, failover: true })
    const webhook = await webhookOn(cluster)
    const receiver = await Receiver.start()
    receiver.reply = ({ body, headers }, response) => {
      if (body === 'slow') setTimeout(() => response.end(), 500)
      else if (headers['tidemark-attempt'] === '2') response.end()
    }
    await subscribe(webhook, receiver.url, { timeoutMs: NEVER_MS, backoffMs: 3_600_000 })
    const producer = cluster.tm.producer()
    await Promise.all(['slow', 'silent'].map((value) => producer.send('orders', { key: value, value, partition: 0 })))
    await receiver.count(2)
    const leader = await cluster.leaderOf('orders')
    await leader.stop()
    await cluster.start(leader)
    const stats = async () => (await cluster.tm.admin.queues.describe({ topic: 'orders' })).find(({ partition }) => partition === 0)
    await expect.poll(stats).toMatchObject({ leased: 0 })
    // An unsettled record would be redelivered without a backoff when its lease expires. In a busy cluster that is allowed, because a
    // stopping node waits only a second for the other nodes to commit its settlements.
    if (cluster.nodes.length === 1) expect(await stats()).toMatchObject({ completed: 1, delayed: 1 })
    await cluster.tm.admin.push.resume(webhook.name)
    await receiver.count(3)
    await expect.poll(() => progressOf(webhook)).toMatchObject({ delivered: 1 })
    expect(receiver.bodies.toSorted()).toEqual(['silent', 'silent', 'slow'])
  })
})

// Runs only on the three-node cluster, because it needs more than one node.
it('webhooks survive a failover: the next leader of a partition sends its records', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ settings: ALLOW_RECEIVERS, failover: true })
  const { tm } = cluster
  // Every node leads some partitions, the entry node too.
  await tm.admin.createTopic('orders', { partitions: 6, replicas: 3 })
  const webhook = { cluster, topic: 'orders', name: 'billing' }
  const receiver = await Receiver.start()
  const stopped = cluster.nodes[1] as TestNode
  await subscribe(webhook, receiver.url, { timeoutMs: 1000 })
  const producer = tm.producer()
  const send = (from: number) =>
    Promise.all(Array.from({ length: 30 }, (_, at) => producer.send('orders', { key: `${from + at}`, value: `${from + at}` })))
  const taken = (): Set<string> => new Set(receiver.bodies)
  await send(0)
  await receiver.until(() => taken().size === 30)
  expect((await describeSubscription(webhook)).nodes).toHaveLength(3)
  await stopped.stop()
  await send(30)
  await receiver.until(() => taken().size === 60)
  await cluster.start(stopped)
  await send(60)
  await receiver.until(() => taken().size === 90)
})

// Runs only on the secured cluster, because a node without authentication has no users.
it("records are sent with the owner's permissions, and only while the owner has them", async () => {
  const cluster = await SECURED_CLUSTER.deploy({ settings: ALLOW_RECEIVERS })
  const { rules } = cluster.admin.admin
  const readOrders = { user: 'owner', operation: 'read', topic: 'orders' } as const
  const owner = await cluster.createUser('owner', [readOrders, { operation: 'read', group: 'billing' }])
  await cluster.createTopic('orders', { partitions: 1 })
  const write = (value: string) => post(cluster, '/topics/orders/records', { value })
  const receiver = await Receiver.start()
  const subscription = { name: 'billing', topic: 'orders', url: receiver.url }
  expect(await call(cluster, 'Push/CreateSubscription', { subscription }, owner.headers)).toMatchObject({ status: 200 })
  await write('one')
  await receiver.count(1)
  await rules.remove([{ user: 'owner', resource: { topic: 'orders' } }])
  await cluster.untilInSync()
  await write('two')
  await expect
    .poll(async () => (await call(cluster, 'Push/ListSubscriptions', {})).body)
    .toMatchObject({
      subscriptions: [{ owner: 'User:owner', nodes: [{ trouble: expect.stringContaining('User:owner may not read topic "orders"') }] }],
    })
  expect(receiver.bodies).toEqual(['one'])
  await rules.add([readOrders])
  await receiver.count(2)
  expect(receiver.bodies).toEqual(['one', 'two'])
})
