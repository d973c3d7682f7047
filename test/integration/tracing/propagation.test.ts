/** How nodes propagate `traceparent` and `tracestate` through HTTP, routes, delays, queues, webhooks and the Kafka protocol. */
import { SpanStatusCode } from '@opentelemetry/api'
import kafkajs from 'kafkajs'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver, subscribe } from '../webhooks/push-support.ts'
import { headersIn, inSpan, running, SPAN_ID, Spans, TRACEPARENT, traceparentOf } from './tracing-support.ts'

const TRACE = { traceparent: TRACEPARENT, tracestate: 'a=1,b=2' }

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  let tm: Tidemark
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: ALLOW_RECEIVERS })
    tm = cluster.tm
    return () => cluster.close()
  })

  async function post(path: string, body: object, headers: Record<string, string>): Promise<void> {
    const init = { method: 'POST', body: JSON.stringify(body), headers: { 'content-type': 'application/json', ...headers } }
    const response = await cluster.fetch(path, init)
    expect(response.status, await response.text()).toBe(200)
  }

  it('keeps one trace through HTTP, a delay, a route, retries, a dead letter, a redrive and a webhook', async () => {
    for (const name of ['inbox', 'jobs', 'done']) await cluster.createTopic(name, { partitions: 1 })
    await tm.admin.routes.create('to-jobs', { from: 'inbox', to: 'jobs', start: 'earliest' })
    const receiver = await Receiver.start()
    await subscribe({ cluster, topic: 'done', name: 'hook' }, receiver.url)
    const spans = new Spans()
    await post('/topics/inbox/records', { value: 'order', delay: 20 }, TRACE)
    const handler = async ({ offset }: { offset: bigint }): Promise<void> => {
      if (offset === 0n) throw new Error('not yet')
      await tm.producer().send('done', { value: 'invoice', delay: 20 })
    }
    running((signal) => tm.queue('jobs', { group: 'g' }).work(handler, { signal, retry: { attempts: 2, backoff: 10 } }))
    await expect.poll(() => headersIn(tm, 'jobs.g.dead', 1), { interval: 20 }).toMatchObject([TRACE])
    await tm.admin.queues.deadLetters.redrive({ topic: 'jobs', group: 'g' })
    await receiver.count(1)

    const attempts = await spans.until('process jobs', 3)
    expect(attempts.map((span) => [span.attributes['messaging.tidemark.attempt'], span.status.code, ...spans.ancestors(span)])).toEqual([
      [1, SpanStatusCode.ERROR, SPAN_ID],
      [2, SpanStatusCode.ERROR, SPAN_ID],
      [1, SpanStatusCode.UNSET, SPAN_ID],
    ])
    const send = await spans.one('send done')
    expect(spans.ancestors(send)).toEqual(['process jobs', SPAN_ID])
    const traceparent = traceparentOf(send)
    expect(receiver.received[0]?.headers).toMatchObject({ ...TRACE, traceparent, 'tidemark-header-traceparent': traceparent })
  })

  it('adds the trace of an HTTP request to records that have none and have room for it', async () => {
    await cluster.createTopic('written', { partitions: 1, configs: { 'max.message.bytes': '2048' } })
    const path = '/topics/written/records'
    const own = { traceparent: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-00` }
    await post(path, { records: [{ value: 1 }, { value: 2, headers: own }, { value: 'x'.repeat(1940) }] }, TRACE)
    await post(path, { value: 3 }, { ...TRACE, 'content-type': 'application/x-ndjson' })
    await post('/transactions', { records: [{ topic: 'written', value: 4 }] }, TRACE)
    await post(`/nodes/${cluster.nodes.at(-1)?.nodeId}${path}`, { value: 5 }, TRACE)
    await post(path, { value: 6 }, { ...TRACE, traceparent: `${TRACEPARENT}, ${TRACEPARENT}` })
    await post(path, { value: 7 }, { ...TRACE, tracestate: 'no value' })
    expect(await headersIn(tm, 'written', 8)).toEqual([TRACE, own, {}, TRACE, TRACE, TRACE, {}, { traceparent: TRACEPARENT }])
  })

  it('lets browsers send the trace headers', async () => {
    const response = await cluster.fetch('/topics/written/records', { method: 'OPTIONS', headers: { origin: cluster.url('') } })
    expect(response.headers.get('access-control-allow-headers')).toContain('traceparent, tracestate, baggage')
  })

  it('sends only a valid trace context to a webhook, even if other headers exceed the size limit', async () => {
    await cluster.createTopic('pushed', { partitions: 1 })
    const receiver = await Receiver.start()
    await subscribe({ cluster, topic: 'pushed', name: 'pushed' }, receiver.url)
    await tm.producer().send('pushed', [
      { value: 'large', headers: { padding: 'x'.repeat(5000), ...TRACE } },
      { value: 'invalid', headers: { ...TRACE, traceparent: `${TRACEPARENT}\r\nx: y` } },
      { value: 'invalid state', headers: { ...TRACE, tracestate: 'a=1\r\nx: y' } },
    ])
    await receiver.count(3)
    expect(Object.fromEntries(receiver.received.map(({ body, headers }) => [body, [headers.traceparent, headers.tracestate]]))).toEqual({
      large: [TRACEPARENT, TRACE.tracestate],
      invalid: [undefined, undefined],
      'invalid state': [TRACEPARENT, undefined],
    })
  })

  it('exchanges the trace context with kafkajs', async () => {
    for (const name of ['from-kafka', 'to-kafka']) await cluster.createTopic(name, { partitions: 1 })
    const { user, entry } = cluster
    const security = user && { ssl: { ca: authority.cert }, sasl: { mechanism: 'plain', username: 'token', password: user.token } as const }
    const kafka = new kafkajs.Kafka({ brokers: [entry.address], logLevel: kafkajs.logLevel.NOTHING, retry: { retries: 20 }, ...security })
    const producer = kafka.producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner })
    const consumer = kafka.consumer({ groupId: 'kafkajs', maxWaitTimeInMs: 50 })
    onTestFinished(async () => {
      await Promise.all([producer.disconnect(), consumer.disconnect()])
    })
    await Promise.all([producer.connect(), consumer.connect()])
    await producer.send({ topic: 'from-kafka', messages: [{ value: 'x', headers: TRACE }] })
    const spans = new Spans()
    await tm.consumer('from-kafka', { start: 'earliest', end: 'now' }).run(async ({ value, headers }) => {
      await tm.producer().send('to-kafka', { value, headers })
    })
    const send = await spans.one('send to-kafka')
    expect(spans.ancestors(send)).toEqual(['process from-kafka', SPAN_ID])
    const received = Promise.withResolvers<unknown>()
    await consumer.subscribe({ topic: 'to-kafka', fromBeginning: true })
    await consumer.run({ eachMessage: async ({ message }) => received.resolve(message.headers) })
    expect(await received.promise).toEqual({ traceparent: Buffer.from(traceparentOf(send)), tracestate: Buffer.from(TRACE.tracestate) })
  })
})

it('a send that is retried during a failover has one span, whose trace the worker continues', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  const { tm } = cluster
  await cluster.createTopic('orders', { partitions: 1 })
  const spans = new Spans()
  const send = (value: string): Promise<unknown> => inSpan(value, () => tm.producer().send('orders', { value }))
  await send('before')
  await Promise.all([(await cluster.leaderOf('orders')).stop(), send('during')])
  await send('after')
  const sends = spans.named('send orders')
  expect(sends.map(({ status }) => status.code)).toEqual([SpanStatusCode.UNSET, SpanStatusCode.UNSET, SpanStatusCode.UNSET])
  expect(await headersIn(tm, 'orders', 3)).toEqual(sends.map((span) => ({ traceparent: traceparentOf(span) })))
  const stop = running((signal) => tm.queue('orders', { group: 'g' }).work(() => {}, { signal }))
  const processed = await spans.until('process orders', 3)
  await stop()
  expect(processed.map((span) => spans.ancestors(span).at(-1))).toEqual(['before', 'during', 'after'])
})
