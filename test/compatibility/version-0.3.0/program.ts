/**
 * A program written against the library and the HTTP API of 0.3.0. It covers what that version added. It is never changed: if it no longer
 * type-checks or runs, the library is no longer compatible.
 */
import assert from 'node:assert/strict'
import { connect, json, RateLimited, type Tidemark, topic } from '../../../client/index.ts'
import { avro, jsonSchema, protobuf } from '../../../client/schemas/index.ts'
import { startTidemark } from '../../../testing/index.ts'

interface Order {
  country: string
}

export async function program(address: string): Promise<void> {
  await using tm = await connect(address, { rack: 'a' })
  await jobs(tm, address)
  await backlog(tm)
  await schemas(tm, address)
  await sqs(address)
  await testClock()
}

async function post(url: string, body: object, headers: Record<string, string> = {}): Promise<unknown> {
  const response = await fetch(url, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...headers },
    body: JSON.stringify(body),
  })
  const text = await response.text()
  assert.ok(response.ok, text)
  return JSON.parse(text)
}

async function jobs(tm: Tidemark, address: string): Promise<void> {
  for (const name of ['clips', 'reels', 'urgent', 'bulk']) await tm.admin.createTopic(name, { partitions: 1 })
  const textQueue = (name: string) => tm.queue(topic(name, { value: 'string' }), { group: 'workers', results: 'string' })
  const [clips, urgent, bulk] = [textQueue('clips'), textQueue('urgent'), textQueue('bulk')]
  const reels = tm.queue('reels', { group: 'workers', results: json<string[]>() })
  const first: string = await clips.add('a', { dedupe: 'a', expires: '1h' })
  const second = await tm.transaction((tx) => tx.add(clips, 'b'))
  const duplicate = (await post(`http://${address}/queues/clips/add`, { group: 'workers', value: 'c', dedupe: 'a' })) as { id: string }
  const reel = await reels.add('holiday', { after: [first, second] })
  assert.equal(await reels.cancel(await reels.add('later', { delay: '1d' })), true)

  const stop = new AbortController()
  const { signal } = stop
  let calls = 0
  const workers = [
    clips.workBatch((batch) => batch.map(({ value }) => `/${value}`), { size: 10, wait: '10ms', signal }),
    reels.work(
      (job) => {
        if (calls++ === 0) throw new RateLimited('10ms')
        return job.resultsOf(clips)
      },
      { limits: { concurrency: 1 }, signal },
    ),
    tm.work([urgent, bulk], (job) => job.topic, { concurrency: 2, signal }),
  ]
  assert.deepEqual(await reels.result(reel), ['/a', '/b'])
  assert.equal(await clips.result(duplicate.id), '/a')
  assert.equal(await bulk.result(await bulk.add('x')), 'bulk')
  assert.deepEqual(await (await fetch(`http://${address}/queues/reels/result?id=${reel}`)).json(), ['/a', '/b'])
  stop.abort()
  await Promise.all(workers)
}

async function backlog(tm: Tidemark): Promise<void> {
  await tm.admin.createTopic('videos', { partitions: 1, configs: { 'backlog.max.records': '100', 'backlog.groups': 'encoders' } })
  await tm.producer().send('videos', { value: 'intro' })
  assert.equal((await tm.admin.backlog('videos'))[0]?.limit, 100)
}

async function schemas(tm: Tidemark, address: string): Promise<void> {
  const codecs = {
    avro: avro<Order>({ type: 'record', name: 'Order', fields: [{ name: 'country', type: 'string' }] }),
    json: jsonSchema<Order>({ type: 'object', properties: { country: { type: 'string' } } }),
    protobuf: protobuf<Order>('syntax = "proto3"; message Order { string country = 1; }', { message: 'Order' }),
  }
  for (const [name, codec] of Object.entries(codecs)) {
    const Orders = topic(name, { value: codec })
    await tm.admin.createTopic(name, { partitions: 1 })
    for (const country of ['DE', 'FR']) await tm.producer().send(Orders, { value: { country } })
    const countries = []
    for await (const { value } of tm.consumer(Orders, { start: 'earliest', end: 'now', filter: 'value.country=FR|IT' }))
      countries.push(value?.country)
    assert.deepEqual(countries, ['FR'])
  }
  assert.deepEqual(await (await fetch(`http://${address}/subjects`)).json(), ['avro-value', 'json-value', 'protobuf-value'])
}

async function sqs(address: string): Promise<void> {
  const call = (action: string, body: object) =>
    post(`http://${address}/`, body, { 'content-type': 'application/x-amz-json-1.0', 'x-amz-target': `AmazonSQS.${action}` })
  const { QueueUrl } = (await call('CreateQueue', { QueueName: 'shipments' })) as { QueueUrl: string }
  await call('SendMessage', { QueueUrl, MessageBody: 'parcel' })
  const { Messages } = (await call('ReceiveMessage', { QueueUrl, WaitTimeSeconds: 20 })) as { Messages: { Body: string }[] }
  assert.equal(Messages[0]?.Body, 'parcel')
}

async function testClock(): Promise<void> {
  await using node = await startTidemark()
  const tm = await node.connect()
  await tm.admin.createTopic('reminders', { partitions: 1 })
  await tm.producer().send('reminders', { value: 'due', delay: '15m' })
  await node.advanceTime('16m')
  assert.equal((await tm.admin.delayed.count('reminders')).waiting, 0)
}
