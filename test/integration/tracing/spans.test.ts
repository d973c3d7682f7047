/** The spans and headers of the client library, with the real OpenTelemetry SDK. */
import { AsyncLocalStorage } from 'node:async_hooks'
import { subscribe, tracingChannel, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { DatabaseSync } from 'node:sqlite'
import { type Context, context, createContextKey, diag, propagation, SpanKind, SpanStatusCode, trace } from '@opentelemetry/api'
import { AlwaysOffSampler, ParentBasedSampler, type ReadableSpan } from '@opentelemetry/sdk-trace-node'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { type JobHandler, type ProcessEvent, sqliteOffsets, type Tidemark, topic, traceContextOf } from '../../../client/index.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { BATCH_HEADER_BYTES } from '../../../protocol/records/batch-header.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { headersIn, inSpan, messagesOf, running, SPAN_ID, Spans, TRACE_ID, TRACEPARENT, traceparentOf } from './tracing-support.ts'

const errorOf = ({ status, attributes }: ReadableSpan): string =>
  status.code === SpanStatusCode.ERROR ? String(attributes['error.type']) : 'none'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let tm: Tidemark
  let topicCount = 0
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    tm = cluster.tm
    return () => cluster.close()
  })

  async function newTopic(configs: Record<string, string> = {}): Promise<string> {
    const name = `t${topicCount++}`
    await cluster.createTopic(name, { partitions: 1, configs })
    return name
  }

  it('traces the first send after the SDK is registered, on a client that was connected before', async () => {
    const name = await newTopic()
    await tm.producer().send(name, { value: 'before' })
    const spans = new Spans()
    const record = Object.freeze({ value: 'after', headers: Object.freeze({ own: 'x' }) })
    await inSpan('request', () => tm.producer().send(name, record))
    const send = await spans.one(`send ${name}`)
    expect(spans.ancestors(send)).toEqual(['request'])
    expect(send).toMatchObject({ kind: SpanKind.PRODUCER, instrumentationScope: { name: 'tidemark' } })
    expect(send.attributes).toEqual({
      'messaging.system': 'kafka',
      'messaging.operation.name': 'send',
      'messaging.operation.type': 'send',
      'messaging.destination.name': name,
      'messaging.destination.partition.id': '0',
      'messaging.kafka.offset': 1,
      'server.address': '127.0.0.1',
      'server.port': cluster.entry.port,
    })
    expect(await headersIn(tm, name, 2)).toEqual([{}, { own: 'x', traceparent: traceparentOf(send) }])
  })

  it('traces lists, asynchronous codecs, enqueue and transactions, and keeps the order of records', async () => {
    const name = await newTopic()
    const spans = new Spans()
    const producer = (await cluster.connect()).producer()
    const slow = topic(name, { value: { encode: async (text: string) => Buffer.from(text), decode: String } })
    expect(producer.enqueue(name, { value: 'metadata not loaded' })).toBe(false)
    await Promise.all([producer.send(slow, { value: '0' }), producer.send(name, [{ value: '1' }, { value: '2' }])])
    await producer.ready({ topic: name })
    expect(producer.enqueue(name, { value: '3' })).toBe(true)
    await producer.flush()
    expect(producer.bufferedBytes).toBe(0)
    await tm.transaction((tx) => tx.send(name, { value: '4' }))
    const sends = await spans.until(`send ${name}`, 4)
    expect(await headersIn(tm, name, 5)).toEqual([0, 1, 1, 2, 3].map((at) => ({ traceparent: traceparentOf(sends[at] as ReadableSpan) })))
    expect((await messagesOf(tm, name)).map(({ value }) => String(value)).join('')).toBe('01234')
    expect(sends[1]?.attributes['messaging.batch.message_count']).toBe(2)
    expect(spans.ancestors(sends[3] as ReadableSpan)).toEqual(['transaction'])
    expect(spans.all).toHaveLength(5)
  })

  it('marks the spans of a single tombstone, and names the server in every span', async () => {
    const name = await newTopic()
    const spans = new Spans()
    const slowKey = topic(name, { key: { encode: async (text: string) => Buffer.from(text), decode: String } })
    const tombstone = { key: 'k', value: null }
    await tm.producer().send(name, tombstone)
    await tm.producer().send(slowKey, tombstone)
    await tm.transaction((tx) => tx.send(slowKey, tombstone))
    await tm.producer().send(name, { key: 'k', value: '' })
    await tm.producer().send(name, [tombstone, tombstone])
    const consumer = tm.consumer(name, { start: 'earliest' })
    running((signal) => consumer.run(() => {}, { signal }))
    const marksOf = async (operation: string, count: number): Promise<unknown[]> =>
      (await spans.until(`${operation} ${name}`, count)).map(({ attributes }) => attributes['messaging.kafka.message.tombstone'])
    expect(await marksOf('send', 5)).toEqual([true, true, true, undefined, undefined])
    expect(await marksOf('process', 6)).toEqual([true, true, true, undefined, true, true])
    for (const { attributes } of spans.all)
      expect(attributes).toMatchObject({ 'server.address': '127.0.0.1', 'server.port': cluster.entry.port })
  })

  it('traces a table write in the context of its caller', async () => {
    const name = await newTopic({ 'cleanup.policy': 'compact' })
    const spans = new Spans()
    await using table = await inSpan('start-up', () => tm.table(name))
    await inSpan('request', () => table.set('k', 'v'))
    expect(spans.ancestors(await spans.one(`send ${name}`))).toEqual(['request'])
  })

  it('sets the status of failed sends and transactions', async () => {
    const name = await newTopic()
    const spans = new Spans()
    await expect(tm.producer().send(name, { value: 'x', partition: 7 })).rejects.toMatchObject({ code: 'UNKNOWN_PARTITION' })
    await expect(tm.producer().send(name, {} as never)).rejects.toMatchObject({ code: 'SERIALIZATION_FAILED' })
    const stop = new AbortController()
    const cancelled = tm.producer().send(name, { value: 'x' }, { signal: stop.signal })
    stop.abort()
    await expect(cancelled).rejects.toMatchObject({ code: 'CANCELLED' })
    await expect(tm.transaction(() => Promise.reject(new RangeError('no')))).rejects.toThrow('no')
    expect(spans.all.map(errorOf)).toEqual(['UNKNOWN_PARTITION', 'SERIALIZATION_FAILED', 'CANCELLED', 'RangeError'])
  })

  it('continues a trace through a partition that was added while the consumer ran', async () => {
    const name = await newTopic()
    const spans = new Spans()
    const consumer = tm.consumer(name, { group: `g-${name}`, start: 'earliest' })
    running((signal) => consumer.run(() => {}, { signal }))
    await tm.producer().send(name, { value: 'before' })
    await spans.one(`process ${name}`)
    await tm.admin.growTopic(name, 2)
    await inSpan('request', () => tm.producer().send(name, { value: 'after', partition: 1 }))
    const added = (await spans.until(`process ${name}`, 2))[1] as ReadableSpan
    expect(added.attributes['messaging.destination.partition.id']).toBe('1')
    expect(spans.ancestors(added)).toEqual([`send ${name}`, 'request'])
  })

  it.runIf(isSecured)('fails the span of a send after its permission is revoked', async () => {
    const name = await newTopic()
    const write = { operation: 'write', topic: name } as const
    const { token } = await cluster.createUser('writer', [write, { operation: 'describe', topic: name }])
    const producer = (await cluster.connect({ auth: { token } })).producer()
    const spans = new Spans()
    await producer.send(name, { value: 'allowed' })
    await cluster.admin.admin.rules.remove([{ user: 'writer', ...write }])
    await cluster.untilInSync()
    await expect(producer.send(name, { value: 'denied' })).rejects.toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
    expect(spans.all.map(errorOf)).toEqual(['none', 'TOPIC_AUTHORIZATION_FAILED'])
  })

  it('keeps a traceparent of another trace, and replaces a copied or invalid one', async () => {
    const name = await newTopic()
    const spans = new Spans()
    await inSpan('request', (span) =>
      tm.producer().send(name, [
        { value: 'outbox', headers: { traceparent: TRACEPARENT, tracestate: 'a=1' } },
        { value: 'copied', headers: { Traceparent: traceparentOf(span), tracestate: 'stale=1' } },
        { value: 'invalid', headers: new Map([['traceparent', 'nonsense']]) },
      ]),
    )
    const send = await spans.one(`send ${name}`)
    const replaced = { traceparent: traceparentOf(send) }
    expect(await headersIn(tm, name, 3)).toEqual([{ traceparent: TRACEPARENT, tracestate: 'a=1' }, replaced, replaced])
    expect(send.links).toMatchObject([{ context: { traceId: TRACE_ID, spanId: SPAN_ID } }])
  })

  it('omits the trace headers of a record that fits max.message.bytes only without them', async () => {
    const name = await newTopic({ 'max.message.bytes': '2048' })
    const value = Buffer.alloc(2048 - BATCH_HEADER_BYTES - BatchBuilder.sizeBoundBytes(null, null))
    new Spans()
    const producer = (await cluster.connect()).producer()
    // The first send waits for the topic's metadata, and the second does not.
    for (let count = 0; count < 2; count++) await producer.send(name, { value })
    await producer.ready({ topic: name })
    expect(producer.enqueue(name, { value })).toBe(true)
    await producer.flush()
    await tm.transaction((tx) => tx.send(name, { value }))
    await producer.send(name, { value: value.subarray(180), delay: 1 })
    expect(await headersIn(tm, name, 5)).toEqual([{}, {}, {}, {}, { 'tidemark-delayed-timestamp': expect.any(String) }])
    await expect(producer.send(name, { value: Buffer.alloc(value.length + 1) })).rejects.toMatchObject({ code: 'RECORD_TOO_LARGE' })
  })

  it.each(['no group', 'group', 'offset store', 'effectively-once group', 'queue', 'effectively-once queue'])(
    'continues the trace and its baggage in a handler: %s',
    async (kind) => {
      const [source, target] = [await newTopic(), await newTopic()]
      await tm.producer().send(source, { value: 'untraced' })
      const spans = new Spans()
      const baggage = propagation.setBaggage(context.active(), propagation.createBaggage({ tenant: { value: 'acme' } }))
      await context.with(baggage, () => inSpan('request', () => tm.producer().send(source, { value: 'traced' })))
      type Sender = { send(topic: string, record: { value: string }): Promise<unknown> }
      const handler = async (_: unknown, { tx = tm.producer() }: { signal: AbortSignal; tx?: Sender }): Promise<void> => {
        await Promise.resolve()
        await tx.send(target, { value: 'result' })
      }
      const group = { group: `g-${source}`, start: 'earliest' } as const
      const delivery = 'effectively-once'
      using db = new DatabaseSync(':memory:')
      const offsets = sqliteOffsets(db)
      const start = (signal: AbortSignal): Promise<void> => {
        if (kind === 'no group') return tm.consumer(source, { start: 'earliest' }).run(handler, { signal })
        if (kind === 'group') return tm.consumer(source, group).run(handler, { signal })
        if (kind === 'effectively-once group') return tm.consumer(source, { ...group, delivery }).run(handler, { signal })
        if (kind === 'queue') return tm.queue(source, group).work(handler, { signal })
        if (kind === 'effectively-once queue') return tm.queue(source, group).work(handler, { signal, delivery })
        return tm.consumer(source, { ...group, delivery, offsets }).run(
          async (message, its) => {
            await handler(message, its)
            offsets.transaction(message, () => {})
          },
          { signal },
        )
      }
      const stop = await inSpan('start-up', async () => running(start))
      const processed = await spans.until(`process ${source}`, 2)
      await stop()
      expect(processed.map(errorOf)).toEqual(['none', 'none'])
      expect(processed[1]).toMatchObject({ kind: SpanKind.CONSUMER, attributes: { 'messaging.kafka.offset': 1 } })
      expect(processed[1]?.attributes['messaging.consumer.group.name']).toBe(kind === 'no group' ? undefined : group.group)
      const sends = spans.named(`send ${target}`)
      expect(sends.map((span) => spans.ancestors(span))).toEqual([
        [`process ${source}`],
        [`process ${source}`, `send ${source}`, 'request'],
      ])
      expect((await headersIn(tm, target, 2))[1]).toEqual({ traceparent: traceparentOf(sends[1] as ReadableSpan), baggage: 'tenant=acme' })
    },
  )

  it('gives iterators no span until trace is called, and links a batch to its senders', async () => {
    const name = await newTopic()
    const spans = new Spans()
    await tm.producer().send(name, [{ value: 'a' }, { value: 'b' }, { value: 'c', headers: { traceparent: TRACEPARENT } }])
    const sendId = (await spans.one(`send ${name}`)).spanContext().spanId
    const messages = await messagesOf(tm, name)
    const contexts: Context[] = messages.map(traceContextOf)
    expect(contexts.map((one) => trace.getSpanContext(one)?.spanId)).toEqual([sendId, sendId, SPAN_ID])
    expect(spans.named(`process ${name}`)).toEqual([])

    const consumer = tm.consumer(name, { group: `g-${name}`, start: 'earliest' })
    for await (const batch of consumer.batches()) {
      expect(await inSpan('import', () => consumer.trace(batch, () => batch.messages.length))).toBe(3)
      break
    }
    const queue = tm.queue(name, { group: `q-${name}` })
    for await (const job of queue.receive()) {
      await job.ack()
      await expect(queue.trace(job, () => job.ack())).rejects.toMatchObject({ code: 'INVALID_RECORD_STATE' })
      break
    }
    const [batch, job] = (await spans.until(`process ${name}`, 2)) as [ReadableSpan, ReadableSpan]
    expect(batch.links.map((link) => link.context.spanId)).toEqual([sendId, SPAN_ID])
    expect([spans.ancestors(batch), batch.attributes['messaging.batch.message_count']]).toEqual([['import'], 3])
    expect([spans.ancestors(job), errorOf(job)]).toEqual([[`send ${name}`], 'INVALID_RECORD_STATE'])
    await expect(queue.trace(undefined as never, () => {})).rejects.toMatchObject({ code: 'USAGE' })
  })

  it.each(['at-least-once', 'effectively-once'] as const)(
    'copies dead letters of an %s group without changing headers',
    async (delivery) => {
      const name = await newTopic()
      await tm.producer().send(name, [{ value: 'a' }, { value: 'b', headers: { traceparent: TRACEPARENT } }])
      await cluster.createTopic(`${name}.g-${name}.dead`, { partitions: 1 })
      const spans = new Spans()
      const consumer = tm.consumer(name, { group: `g-${name}`, start: 'earliest', delivery: delivery as 'at-least-once' })
      running((signal) => consumer.run(() => Promise.reject(new TypeError('bad order')), { signal, onFailure: 'dead-letter' }))
      const [untraced, traced] = await headersIn(tm, `${name}.g-${name}.dead`, 2)
      expect(untraced).not.toHaveProperty('traceparent')
      expect(traced).toMatchObject({ traceparent: TRACEPARENT })
      expect(spans.all.map(errorOf)).toEqual(['TypeError', 'TypeError'])
      expect(spans.all[0]).toMatchObject({ status: { message: 'bad order' }, events: [{ name: 'exception' }] })
    },
  )

  it('fails the span of a job that times out, is cancelled, or whose output is refused', async () => {
    const name = await newTopic()
    const spans = new Spans()
    await tm.producer().send(name, { value: 'hangs' })
    const queue = tm.queue(name, { group: `g-${name}` })
    const options = { delivery: 'effectively-once', retry: { backoff: '1h' } } as const
    const stop = running((signal) =>
      queue.work(() => new Promise(() => {}), { ...options, signal, timeout: 20, closeTimeout: 0, retry: { attempts: 1 } }),
    )
    expect(errorOf(await spans.one(`process ${name}`))).toBe('STALLED')
    await stop()

    const other = await newTopic()
    await tm.producer().send(other, [{ value: 'cancelled' }, { value: 'refused' }])
    const jobs = tm.queue(other, { group: `g-${other}`, results: 'string' })
    running((signal) =>
      jobs.work(
        async (job, { tx }) => {
          if (job.offset === 0n) await jobs.cancel(job)
          else await tx.send(name, { value: 'x', partition: 7 })
          return 'done'
        },
        { ...options, signal },
      ),
    )
    expect((await spans.until(`process ${other}`, 2)).map(errorOf).sort()).toEqual(['JOB_CANCELLED', 'UNKNOWN_PARTITION'])
  })

  it('fails the span of a handler that is cancelled before its acknowledgement, or loses its partition', async () => {
    const name = await newTopic()
    const spans = new Spans()
    await tm.producer().send(name, { value: 'x' })
    const queue = tm.queue(name, { group: `q-${name}`, results: 'string' })
    // The worker learns of the cancellation only from the response to its acknowledgement.
    const stop = running((signal) => queue.work(async (job) => String(await queue.cancel(job)), { signal }))
    expect(errorOf(await spans.one(`process ${name}`))).toBe('JOB_CANCELLED')
    await stop()
    const consumer = tm.consumer(name, { group: `g-${name}`, start: 'earliest', closeTimeout: 1 })
    await consumer.run(async (_, { signal }) => {
      void consumer.close()
      await once(signal, 'abort')
    })
    expect((await spans.until(`process ${name}`, 2))[1]?.status.code).toBe(SpanStatusCode.ERROR)
  })

  it('propagates an unsampled trace without exporting spans', async () => {
    const name = await newTopic()
    const spans = new Spans({ sampler: new ParentBasedSampler({ root: new AlwaysOffSampler() }) })
    const traceId = await inSpan('request', async (span) => {
      await tm.producer().send(name, { value: 'x' })
      return span.spanContext().traceId
    })
    expect(await headersIn(tm, name, 1)).toEqual([{ traceparent: expect.stringMatching(`^00-${traceId}-\\w{16}-00$`) }])
    const seen: unknown[] = []
    await tm.consumer(name, { start: 'earliest', end: 'now' }).run(() => void seen.push(trace.getActiveSpan()?.spanContext().traceId))
    expect([seen, spans.all]).toEqual([[traceId], []])
  })

  it('does nothing with tracing: false, or where the application suppresses tracing', async () => {
    const name = await newTopic()
    const spans = new Spans()
    const untraced = await cluster.connect({ tracing: false })
    await untraced.producer().send(name, { value: 'x' })
    await untraced.transaction((tx) => tx.send(name, { value: 'x' }))
    await untraced.consumer(name, { start: 'earliest', end: 'now' }).run(() => {})
    const suppressed = context.active().setValue(createContextKey('OpenTelemetry SDK Context Key SUPPRESS_TRACING'), true)
    await context.with(suppressed, () => tm.producer().send(name, { value: 'x' }))
    expect([await headersIn(tm, name, 3), spans.all]).toEqual([[{}, {}, {}], []])
    await expect(cluster.connect({ tracing: 'off' as never })).rejects.toThrow('tracing is "off", expected true or false')
  })

  it.each(['onStart', 'onEnd'])('sends, processes and propagates although a span processor throws in %s', async (hook) => {
    const name = await newTopic()
    const failing = (span: { name: string }): void => {
      if (span.name !== 'request') throw new Error('broken processor')
    }
    const done = (): Promise<void> => Promise.resolve()
    new Spans({ spanProcessors: [{ onStart() {}, onEnd() {}, forceFlush: done, shutdown: done, [hook]: failing }] })
    const logged: unknown[] = []
    diag.setLogger({ error: (_, error) => logged.push(String(error)), warn() {}, info() {}, debug() {}, verbose() {} })
    const seen: unknown[] = []
    const traceId = await inSpan('request', async (span) => {
      await tm.producer().send(name, { value: 'x' })
      return span.spanContext().traceId
    })
    await tm.consumer(name, { start: 'earliest', end: 'now' }).run(() => void seen.push(trace.getActiveSpan()?.spanContext().traceId))
    expect([seen, logged]).toEqual([[traceId], ['Error: broken processor', 'Error: broken processor']])
  })

  it('opens connections and calls listeners outside the trace that first used the client', async () => {
    const name = await newTopic()
    new Spans()
    const active: Record<string, Set<unknown>> = { socket: new Set(), listener: new Set(), onError: new Set() }
    const note = (where: string) => (): void => void active[where]?.add(trace.getActiveSpan())
    const onSocket = note('socket')
    subscribe('net.client.socket', onSocket)
    onTestFinished(() => void unsubscribe('net.client.socket', onSocket))
    const stops = await inSpan('first request', async () => {
      const client = await cluster.connect()
      await client.producer().send(name, { value: 'x' })
      const consumer = client.consumer(name, { group: `g-${name}`, start: 'earliest' })
      consumer.on('assigned', note('listener'))
      const queue = client.queue(name, { group: `q-${name}` })
      return [
        running((signal) => consumer.run(() => {}, { signal })),
        running((signal) => queue.work(() => Promise.reject(new Error('no')), { signal, onError: note('onError') })),
      ]
    })
    const none = new Set([undefined])
    await expect.poll(() => active, { interval: 10 }).toEqual({ socket: none, listener: none, onError: none })
    await Promise.all(stops.map((stop) => stop()))
  })

  it('publishes sends and handler calls on the diagnostics channels, without an SDK', async () => {
    const name = await newTopic()
    const events: [string, object][] = []
    for (const operation of ['send', 'process'])
      for (const phase of ['start', 'end', 'error', 'asyncStart', 'asyncEnd']) {
        const listener = (event: unknown): void => void events.push([`${operation} ${phase}`, { ...(event as object) }])
        subscribe(`tracing:tidemark:${operation}:${phase}`, listener)
        onTestFinished(() => void unsubscribe(`tracing:tidemark:${operation}:${phase}`, listener))
      }
    const store = new AsyncLocalStorage<object>()
    const { start } = tracingChannel('tidemark:process')
    start.bindStore(store)
    onTestFinished(() => void start.unbindStore(store))
    const receipt = await tm.producer().send(name, { value: 'x' })
    const handler = async (): Promise<void> => {
      await Promise.resolve()
      throw new Error(`attempt ${(store.getStore() as ProcessEvent).attempt}`)
    }
    running((signal) => tm.queue(name, { group: `q-${name}` }).work(handler, { signal, retry: { backoff: '1h' } }))
    await expect.poll(() => events.length, { interval: 10 }).toBe(9)
    const phases = (operation: string, ...names: string[]): string[] => names.map((phase) => `${operation} ${phase}`)
    expect(events.map(([phase]) => phase)).toEqual([
      ...phases('send', 'start', 'end', 'asyncStart', 'asyncEnd'),
      ...phases('process', 'start', 'end', 'error', 'asyncStart', 'asyncEnd'),
    ])
    expect(events[3]?.[1]).toEqual({ topic: name, count: 1, result: receipt })
    expect(events[8]?.[1]).toEqual({ topic: name, partition: 0, offset: 0n, group: `q-${name}`, attempt: 1, error: new Error('attempt 1') })
    expect(await headersIn(tm, name, 1)).toEqual([{}])
  })
})

it('fails the span of an attempt whose lease expires, although its handler returns normally', async () => {
  const cluster = await OPEN_NODE.deploy()
  await cluster.createTopic('jobs', { partitions: 1 })
  await cluster.tm.producer().send('jobs', { value: 'x' })
  const spans = new Spans()
  const handler: JobHandler<Buffer, Buffer> = async ({ attempt }, { signal }) => {
    if (attempt > 1) return
    // Block the event loop, so that the worker cannot extend the lease.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1100)
    await once(signal, 'abort')
  }
  const stop = running((signal) => cluster.tm.queue('jobs', { group: 'g' }).work(handler, { signal, lease: '1s' }))
  expect((await spans.until('process jobs', 2)).map(errorOf)).toEqual(['INVALID_RECORD_STATE', 'none'])
  await stop()
})
