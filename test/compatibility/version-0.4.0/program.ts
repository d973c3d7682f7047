/**
 * A program written against the library and the protocols of 0.4.0. It covers what that version added. It is never changed: if it no longer
 * type-checks or runs, the library is no longer compatible.
 */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { Client as StompClient } from '@stomp/stompjs'
import { connect as connectAmqp } from 'amqplib'
import { type AmqpResource, type AmqpTopology, connect, type MirrorPlan, type Tidemark, topic } from '../../../client/index.ts'
import { avro } from '../../../client/schemas/index.ts'
import { startTidemark } from '../../../testing/index.ts'

export async function program(address: string): Promise<void> {
  await using tm = await connect(address)
  await retries(tm, address)
  await sharedLimits(tm)
  await withdrawal(tm)
  await schemas(tm, address)
  await exchanges(tm, address)
  await mirror(tm)
  await messageMove(address)
}

async function post<T>(url: string, body: object, headers: Record<string, string> = {}): Promise<T> {
  const response = await fetch(url, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...headers },
    body: JSON.stringify(body),
  })
  const text = await response.text()
  assert.ok(response.ok, text)
  return JSON.parse(text)
}

async function retries(tm: Tidemark, address: string): Promise<void> {
  await tm.admin.createTopic('charges', { partitions: 1 })
  const charges = tm.queue(topic('charges', { value: 'string' }), { group: 'workers', results: 'string' })
  const failed = await charges.add('declined')
  const dependent = await charges.add('receipt', { after: [failed] })
  assert.equal(await charges.cancel(await charges.add('old', { dedupe: 'a' }), { freeDedupe: true }), true)
  const replacement = await charges.add('new', { dedupe: 'a' })

  const stop = new AbortController()
  const worker = charges.work(
    function chargeCard({ value, attempt }) {
      if (value === 'declined' && attempt === 1) throw new Error('the bank is down')
      return `/${value}`
    },
    { retry: { attempts: 1 }, onError() {}, signal: stop.signal },
  )
  assert.equal(await charges.result(replacement), '/new')
  await assert.rejects(charges.result(dependent), { code: 'JOB_FAILED' })
  assert.match((await charges.status(failed)).stack ?? '', /chargeCard/)
  assert.equal((await charges.status(dependent)).causedBy, failed)
  assert.equal(await charges.retry(failed), true)
  assert.equal(await charges.result(failed), '/declined')
  assert.equal(await charges.result(dependent), '/receipt')

  const delayed = await charges.add('later', { delay: '1d' })
  assert.equal(await charges.runNow(delayed), true)
  assert.equal(await charges.result(delayed), '/later')
  for (const action of ['retry-job', 'run-now'])
    assert.partialDeepStrictEqual(await post(`http://${address}/queues/charges/${action}`, { id: failed }), { applied: false })
  stop.abort()
  await worker
}

async function sharedLimits(tm: Tidemark): Promise<void> {
  const names = ['urgent', 'bulk']
  for (const name of names) await tm.admin.createTopic(name, { partitions: 1 })
  const queues = names.map((name) => tm.queue(name, { group: 'workers', results: 'string' }))
  let running = 0
  const countRunning = async (): Promise<string> => {
    running++
    await sleep(100)
    return `${running--}`
  }
  const stop = new AbortController()
  const worker = tm.work(queues, countRunning, { concurrency: 2, limits: { concurrency: 1 }, sharedLimits: true, signal: stop.signal })
  assert.deepEqual(await Promise.all(queues.map(async (queue) => queue.result(await queue.add('x')))), ['1', '1'])
  stop.abort()
  await worker
}

async function withdrawal(tm: Tidemark): Promise<void> {
  await tm.admin.createTopic('clicks', { partitions: 1 })
  const producer = tm.producer({ withdrawOnAbort: true })
  await producer.send('clicks', { value: 'first' })
  const stop = new AbortController()
  const sent = producer.send('clicks', { value: 'withdrawn' }, { signal: stop.signal })
  stop.abort()
  await assert.rejects(sent)
  assert.equal((await producer.send('clicks', { value: 'second' })).offset, 1n)
}

async function schemas(tm: Tidemark, address: string): Promise<void> {
  const schema = { type: 'record', name: 'Payment', fields: [{ name: 'at', type: { type: 'long', logicalType: 'timestamp-millis' } }] }
  const Payments = topic('payments', { value: avro<{ at: Date }>(schema, { logicalTypes: true }) })
  await tm.admin.createTopic('payments', { partitions: 1, configs: { 'schema.required': 'value' } })
  await tm.producer().send(Payments, { value: { at: new Date(1000) } })
  await post(`http://${address}/topics/payments/records?encode=true`, { value: { at: 2000 } })
  await assert.rejects(tm.producer().send('payments', { value: 'plain' }), { code: 'INVALID_RECORD' })
  const times = await Array.fromAsync(tm.consumer(Payments, { start: 'earliest', end: 'now' }), ({ value }) => value?.at)
  assert.deepEqual(times, [new Date(1000), new Date(2000)])
}

/** Declares a topology with the library, publishes with AMQP, and consumes with STOMP. */
async function exchanges({ admin }: Tidemark, address: string): Promise<void> {
  const queue: AmqpResource = { kind: 'queue', name: 'orders', arguments: { 'x-max-length': 100 } }
  const binding = { source: 'events', destination: 'orders', routingKey: 'order.*' }
  assert.equal((await admin.amqp.declare(queue)).created, true)
  await admin.apply({ amqp: { exchanges: [{ name: 'events', type: 'topic' }], bindings: [binding] } })

  const connection = await connectAmqp(`amqp://${address}`)
  const channel = await connection.createConfirmChannel()
  for (const key of ['refund', 'order.paid']) channel.publish('events', key, Buffer.from(key))
  await channel.waitForConfirms()
  await connection.close()
  const topology: AmqpTopology = await admin.amqp.list({ vhost: '/' })
  assert.partialDeepStrictEqual(topology, { queues: [{ ...queue, ready: 1 }], bindings: [binding] })
  await assert.rejects(admin.amqp.delete(queue, { ifEmpty: true }), { code: 'INVALID_REQUEST' })

  const stomp = new StompClient({ brokerURL: `ws://${address}/ws` })
  const received = await new Promise((resolve, reject) => {
    stomp.onConnect = () => stomp.subscribe('/amq/queue/orders', ({ body }) => resolve(body))
    stomp.onStompError = ({ body }) => reject(new Error(body))
    stomp.activate()
  })
  await stomp.deactivate()
  assert.equal(received, 'order.paid')
  await admin.amqp.delete(queue)
  await assert.rejects(admin.amqp.delete(queue), { code: 'UNKNOWN_AMQP_RESOURCE' })
}

async function mirror(tm: Tidemark): Promise<void> {
  await using node = await startTidemark()
  const source = await node.connect()
  await source.admin.createTopic('invoices', { partitions: 1 })
  await source.producer().send('invoices', { value: 'copied' })
  await source.admin.groups.resetOffsets('billing', { offsets: [{ topic: 'invoices', partition: 0, offset: 1n }] })

  const { mirrors, groups } = tm.admin
  const plan: MirrorPlan = await mirrors.create('standby', { from: { brokers: [node.address] }, topics: 'inv.*' })
  assert.partialDeepStrictEqual(plan, { created: true, topics: [{ name: 'invoices', records: 1 }], groups: ['billing'] })
  await assert.rejects(tm.producer().send('invoices', { value: 'refused' }), { code: 'TOPIC_MIRRORED' })
  await mirrors.pause('standby')
  await mirrors.update('standby', { throttle: '1MiB' })
  await tm.admin.apply({ mirrors: { standby: { from: node.address, retention: '1d', paused: true } } })
  assert.partialDeepStrictEqual(await mirrors.list(), [{ state: 'paused', throttleBytesPerSecond: 2 ** 20, retentionMs: 86_400_000 }])
  await mirrors.resume('standby')
  while ((await mirrors.describe('standby')).lag !== 0) await sleep(50)
  assert.deepEqual((await mirrors.verify('standby')).differences, [])
  await assert.rejects(mirrors.delete('standby'), { code: 'MIRROR_NOT_READY' })
  assert.equal((await mirrors.promote('standby'))[0]?.endOffset, 1n)
  assert.equal((await groups.offsets('billing'))[0]?.offset, 1n)
  assert.equal((await tm.producer().send('invoices', { value: 'local' })).offset, 1n)
  await mirrors.delete('standby')
  await assert.rejects(mirrors.describe('standby'), { code: 'UNKNOWN_MIRROR' })
}

async function messageMove(address: string): Promise<void> {
  const call = <T>(action: string, body: object) =>
    post<T>(`http://${address}/`, body, { 'content-type': 'application/x-amz-json-1.0', 'x-amz-target': `AmazonSQS.${action}` })
  const create = async (QueueName: string, Attributes = {}) => {
    const { QueueUrl } = await call<{ QueueUrl: string }>('CreateQueue', { QueueName, Attributes })
    const queue = await call<{ Attributes: { QueueArn: string } }>('GetQueueAttributes', { QueueUrl, AttributeNames: ['QueueArn'] })
    return { url: QueueUrl, arn: queue.Attributes.QueueArn }
  }
  const dead = await create('returns')
  const live = await create('shipments', { RedrivePolicy: JSON.stringify({ deadLetterTargetArn: dead.arn, maxReceiveCount: 1 }) })
  await call('SendMessage', { QueueUrl: dead.url, MessageBody: 'parcel' })
  await call('StartMessageMoveTask', { SourceArn: dead.arn, DestinationArn: live.arn })
  const received = await call('ReceiveMessage', { QueueUrl: live.url, WaitTimeSeconds: 20 })
  assert.partialDeepStrictEqual(received, { Messages: [{ Body: 'parcel' }] })
}
