/** Webhook deliveries, as seen by the receiver. */
import { createHmac } from 'node:crypto'
import { afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { call } from '../http/http-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS, describeSubscription, progressOf, Receiver, subscribe, type Webhook, webhookOn } from './push-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let tm: Tidemark
  let webhook: Webhook
  let testCount = 0
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: ALLOW_RECEIVERS })
    tm = cluster.tm
    return () => cluster.close()
  })
  beforeEach(async () => {
    testCount++
    webhook = await webhookOn(cluster, `orders-${testCount}`, `billing-${testCount}`)
  })
  // Delete the webhook after each test, or it would keep sending to the port of a closed receiver.
  afterEach(() => call(cluster, 'Push/DeleteSubscription', { name: webhook.name }))

  /**
   * Selects the partition for record `at`. All selected partitions have the same leader, because the concurrency limit and the circuit
   * breaker apply per node.
   */
  const partitionOf = (at: number): number => (cluster.nodes.length === 1 ? at % 2 : 0)

  it('a record written after the webhook was created is sent with its key, headers and a signature', async () => {
    await tm.producer().send(webhook.topic, { key: 'c0', value: 'before' })
    const receiver = await Receiver.start()
    const secret = await subscribe(webhook, receiver.url)
    const { partition, offset } = await tm
      .producer()
      .send(webhook.topic, { key: 'ä', value: '{"total":9}', headers: { type: 'order.paid' } })
    await receiver.count(1)
    const [{ path, body, headers } = expect.fail()] = receiver.received
    expect({ path, body }).toEqual({ path: '/hooks', body: '{"total":9}' })
    expect(headers).toMatchObject({
      'content-type': 'application/json',
      'tidemark-topic': webhook.topic,
      'tidemark-partition': String(partition),
      'tidemark-offset': String(offset),
      'tidemark-key': '%C3%A4',
      'tidemark-header-type': 'order.paid',
      'tidemark-attempt': '1',
    })
    const signed = [headers['webhook-id'], headers['webhook-timestamp'], body].join('.')
    const key = Buffer.from(secret.replace('whsec_', ''), 'base64')
    expect(headers['webhook-signature']).toBe(`v1,${createHmac('sha256', key).update(signed).digest('base64')}`)
    expect(Math.abs(Date.now() / 1000 - Number(headers['webhook-timestamp']))).toBeLessThan(60)
  })

  it('a request names the parts of its record that it lacks', async () => {
    const receiver = await Receiver.start()
    await subscribe(webhook, receiver.url)
    const records = [
      { value: 'undefined', key: 'k'.repeat(4096), headers: { a: 'x'.repeat(4095) } },
      { value: 'key', key: 'k'.repeat(4097) },
      { value: 'headers', headers: { 'a b': '1' } },
      { value: 'headers', headers: { a: '1', A: '2' } },
      { value: 'key, headers', key: '%'.repeat(2000), headers: { a: 'x'.repeat(4096) } },
    ]
    await tm.producer().send(webhook.topic, records as never[])
    await receiver.count(records.length)
    for (const { body, headers } of receiver.received) expect(String(headers['tidemark-truncated'])).toBe(body)
    expect(receiver.received.map(({ headers }) => headers['tidemark-key'])).toContain('%25'.repeat(1365))
  })

  it('a record is retried with the same id until the receiver accepts it', async () => {
    const receiver = await Receiver.start()
    receiver.reply = ({ headers }, response) => {
      response.statusCode = headers['tidemark-attempt'] === '3' ? 204 : 500
      response.end()
    }
    await subscribe(webhook, receiver.url)
    await tm.producer().send(webhook.topic, { key: 'c1', value: 'one' })
    await receiver.count(3)
    await expect.poll(() => progressOf(webhook)).toMatchObject({ delivered: 1, failed: 2 })
    expect(receiver.bodies).toEqual(['one', 'one', 'one'])
    expect(new Set(receiver.received.map(({ headers }) => headers['webhook-id']))).toHaveProperty('size', 1)
  })

  // Without `fromStart`, the request that sets the start position enables ordering too, whatever the delivery requests.
  it.each([false, true])(
    'records of one key are sent in order, even during retries, and do not block other keys (fromStart: %s)',
    async (fromStart) => {
      const receiver = await Receiver.start()
      receiver.reply = ({ body, headers }, response) => {
        response.statusCode = body === 'a0' && headers['tidemark-attempt'] !== '3' ? 503 : 200
        response.end()
      }
      await subscribe(webhook, receiver.url, {}, { fromStart })
      const producer = tm.producer()
      await Promise.all(
        ['a0', 'a1', 'a2', 'b0', 'b1'].map((value) => producer.send(webhook.topic, { key: value.charAt(0), value, partition: 0 })),
      )
      await receiver.count(7)
      expect(receiver.bodies.filter((body) => body.startsWith('a'))).toEqual(['a0', 'a0', 'a0', 'a1', 'a2'])
      expect(receiver.bodies.filter((body) => body.startsWith('b'))).toEqual(['b0', 'b1'])
      expect(receiver.bodies.indexOf('b1')).toBeLessThan(receiver.bodies.lastIndexOf('a0'))
    },
  )

  it('a record that exhausts its attempts is dead-lettered, with the last response as the reason', async () => {
    const receiver = await Receiver.start()
    receiver.reply = (_, response) => {
      response.statusCode = 422
      response.end('total is missing')
    }
    await subscribe(webhook, receiver.url, { attemptsMax: 2 })
    await tm.producer().send(webhook.topic, { key: 'c1', value: 'one' })
    const letters = await vi.waitFor(async () => {
      const found: unknown[] = []
      await tm.admin.queues.deadLetters.list(
        { topic: webhook.topic, group: webhook.name },
        { onLetter: (letter) => void found.push(letter) },
      )
      expect(found).toHaveLength(1)
      return found
    }, 50_000)
    expect(letters[0]).toMatchObject({ attempts: 2, reason: 'HTTP 422: total is missing' })
    expect(receiver.received).toHaveLength(2)
  })

  it('status 410 pauses the webhook until it is resumed', async () => {
    const receiver = await Receiver.start()
    receiver.reply = (_, response) => {
      response.statusCode = 410
      response.end()
    }
    await subscribe(webhook, receiver.url)
    await tm.producer().send(webhook.topic, { key: 'c1', value: 'one' })
    await expect.poll(() => describeSubscription(webhook)).toMatchObject({ paused: true })
    const before = receiver.received.length
    receiver.reply = (_, response) => void response.end()
    await tm.producer().send(webhook.topic, { key: 'c2', value: 'two' })
    expect(receiver.received).toHaveLength(before)
    const resource = { scope: 'CONFIG_SCOPE_GROUP', name: webhook.name }
    expect(await call(cluster, 'Cluster/AlterConfigs', { resources: [{ resource, reset: ['paused'] }] })).toMatchObject({ status: 200 })
    await receiver.count(before + 2)
    expect(receiver.bodies.slice(before).sort()).toEqual(['one', 'two'])
  })

  it('a redirect counts as a failure and is not followed', async () => {
    const [receiver, other] = [await Receiver.start(), await Receiver.start()]
    receiver.reply = (_, response) => void response.writeHead(302, { location: other.url }).end()
    await subscribe(webhook, receiver.url, { attemptsMax: 3 })
    await tm.producer().send(webhook.topic, { value: 'one' })
    await receiver.count(3)
    expect(other.received).toEqual([])
    expect((await progressOf(webhook)).attempts[0]).toMatchObject({ status: 302, problem: 'HTTP 302 (redirects are not followed)' })
  })

  it('a request that times out is retried, and blocks no other key', async () => {
    const receiver = await Receiver.start()
    receiver.reply = ({ body, headers }, response) => {
      if (body !== 'slow' || headers['tidemark-attempt'] === '2') response.end()
    }
    await subscribe(webhook, receiver.url, { timeoutMs: 2000 })
    const producer = tm.producer()
    await Promise.all(['slow', 'quick'].map((value) => producer.send(webhook.topic, { key: value, value, partition: 0 })))
    await receiver.count(3)
    expect(receiver.bodies.toSorted()).toEqual(['quick', 'slow', 'slow'])
    await expect.poll(() => progressOf(webhook)).toMatchObject({ delivered: 2, failed: 1 })
    expect((await progressOf(webhook)).attempts.map(({ problem }) => problem)).toContain('no response within 2 s')
  })

  const send = (count: number, value: string): Promise<unknown> =>
    tm.producer().send(
      webhook.topic,
      Array.from({ length: count }, (_, at) => ({ key: `${value}-${at}`, value, partition: partitionOf(at) })),
    )

  it('an outage causes a backoff, and does not use up the attempts of the backlog', async () => {
    const receiver = await Receiver.start()
    receiver.reply = (_, response) => void response.writeHead(404).end()
    await subscribe(webhook, receiver.url, { concurrency: 1, backoffMs: 10 })
    await send(50, 'good')
    await receiver.count(5)
    await expect.poll(async () => (await progressOf(webhook)).heldUntilMs).toBeGreaterThan(0)
    const failedCount = receiver.received.length
    expect(failedCount).toBeLessThan(10)
    receiver.reply = (_, response) => void response.end()
    await receiver.count(failedCount + 50)
    const delivered = receiver.received.slice(failedCount).map(({ headers }) => headers)
    expect(new Set(delivered.map((headers) => headers['tidemark-key'])).size).toBe(50)
    expect(delivered.filter((headers) => headers['tidemark-attempt'] !== '1').length).toBeLessThanOrEqual(failedCount)
  })

  // The test is slow, because it waits for two probes of the circuit breaker. Each topology therefore covers only one kind of fault.
  it(`1,000 records that ${isSecured ? 'get status 500' : 'time out'} do not hold up the good records behind them`, async () => {
    const isAnswered = isSecured
    const receiver = await Receiver.start()
    receiver.reply = ({ body }, response) => {
      if (body === 'good' || isAnswered) response.writeHead(body === 'good' ? 204 : 500).end()
    }
    await subscribe(webhook, receiver.url, { ...(!isAnswered && { timeoutMs: 200 }) })
    await send(1000, 'bad')
    await send(20, 'good')
    const goodKeys = (): unknown[] => receiver.received.filter(({ body }) => body === 'good').map(({ headers }) => headers['tidemark-key'])
    await receiver.until(() => new Set(goodKeys()).size === 20)
    expect(receiver.received.length).toBeLessThan(500)
  })

  it('a webhook that starts at the latest offset gets every record of partitions that are added later', async () => {
    await send(3, 'old')
    const receiver = await Receiver.start()
    await subscribe(webhook, receiver.url)
    // Pause the webhook, so that the new partitions already have records when the webhook first reads them.
    await tm.admin.push.pause(webhook.name)
    await tm.admin.growTopic(webhook.topic, 4)
    const records = Array.from({ length: 20 }, (_, at) => ({ value: `new-${at}`, partition: 2 + (at % 2) }))
    await tm.producer().send(webhook.topic, records)
    await tm.admin.push.resume(webhook.name)
    await receiver.count(20)
    expect(receiver.bodies.toSorted()).toEqual(records.map(({ value }) => value).toSorted())
  })

  it('resuming a webhook sends waiting records immediately, even during a backoff', async () => {
    const receiver = await Receiver.start()
    receiver.reply = (_, response) => void response.writeHead(503, { 'retry-after': '3600' }).end()
    await subscribe(webhook, receiver.url, { backoffMs: 3_600_000 })
    await tm.producer().send(webhook.topic, { value: 'one' })
    await expect.poll(async () => (await progressOf(webhook)).heldUntilMs).toBeGreaterThan(0)
    receiver.reply = (_, response) => void response.end()
    expect(await call(cluster, 'Push/ResumeSubscription', { name: webhook.name })).toEqual({ status: 200, body: {} })
    await receiver.count(2)
    expect(receiver.bodies).toEqual(['one', 'one'])
  })

  it('a redriven dead letter is sent with its original id', async () => {
    const receiver = await Receiver.start()
    receiver.reply = (_, response) => void response.writeHead(422).end()
    await subscribe(webhook, receiver.url, { attemptsMax: 1 })
    await tm.producer().send(webhook.topic, { key: 'c1', value: 'one' })
    const queue = { topic: webhook.topic, group: webhook.name }
    await expect.poll(async () => (await tm.admin.queues.deadLetters.list(queue)).count).toBe(1)
    receiver.reply = (_, response) => void response.end()
    await tm.admin.queues.deadLetters.redrive(queue)
    await receiver.count(2)
    expect(receiver.received[1]?.headers['webhook-id']).toBe(receiver.received[0]?.headers['webhook-id'])
  })

  it("requests in flight do not exceed the webhook's concurrency", async () => {
    const receiver = await Receiver.start()
    receiver.reply = (_, response) => void setTimeout(() => response.end(), 20)
    await subscribe(webhook, receiver.url, { concurrency: 3 })
    const producer = tm.producer()
    await Promise.all(
      Array.from({ length: 30 }, (_, at) => producer.send(webhook.topic, { key: `${at}`, value: `${at}`, partition: partitionOf(at) })),
    )
    await receiver.count(30)
    expect(receiver.openMax).toBe(3)
  })

  it('only records that match the filter are sent', async () => {
    const receiver = await Receiver.start()
    await subscribe(webhook, receiver.url, { filter: ['header.type=order.*', 'value.customer.country=DE'] })
    const producer = tm.producer()
    const write = (type: string, country: string, id: number) =>
      producer.send(webhook.topic, { value: JSON.stringify({ id, customer: { country } }), headers: { type } })
    for (let id = 0; id < 100; id++) await write(id % 10 === 0 ? 'order.paid' : 'basket.left', id % 20 === 0 ? 'DE' : 'FR', id)
    await receiver.count(5)
    await expect.poll(() => progressOf(webhook)).toMatchObject({ delivered: 5, passedOver: 95 })
    expect(receiver.bodies.map((body) => (JSON.parse(body) as { id: number }).id).sort((a, b) => a - b)).toEqual([0, 20, 40, 60, 80])
  })
})
