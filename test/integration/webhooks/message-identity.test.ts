/** What a receiver can rely on: the `webhook-id` of a record, and the header that marks a tombstone. */
import { afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import type { QueueName, Tidemark } from '../../../client/index.ts'
import { NODE_PRODUCER_ID_MIN } from '../../../protocol/records/batch-header.ts'
import { batchOf } from '../../log/support.ts'
import { forgedLetter, rejectAll } from '../dead-letters/support.ts'
import { call, via } from '../http/http-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver, subscribe } from './push-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  let tm: Tidemark
  let queue: QueueName
  let receiver: Receiver
  let testCount = 0
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: ALLOW_RECEIVERS })
    tm = cluster.tm
    return () => cluster.close()
  })
  beforeEach(async () => {
    queue = { topic: `orders-${++testCount}`, group: 'g' }
    await cluster.createTopic(queue.topic, { partitions: 1 })
    receiver = await Receiver.start()
  })
  afterEach(() => call(cluster, 'Push/DeleteSubscription', { name: `hook-${testCount}` }))

  const watch = (topic: string): Promise<string> => subscribe({ cluster, topic, name: `hook-${testCount}` }, receiver.url)

  /** Waits for `count` requests. Returns the body of each, followed by the `partition-offset` part of its `webhook-id`, in sorted order. */
  async function ids(count: number): Promise<string[]> {
    await receiver.count(count)
    return receiver.received.map(({ body, headers }) => `${body} ${String(headers['webhook-id']).slice(23)}`).sort()
  }

  it('a record keeps its id through redrives, and a record with copied headers gets its own', async () => {
    await watch(queue.topic)
    await tm.producer().send(queue.topic, { value: 'order' })
    for (let round = 0; round < 2; round++) {
      await rejectAll(tm, queue)
      await tm.admin.queues.deadLetters.redrive(queue, { allGroups: true })
    }
    const { headers } = (await Array.fromAsync(tm.consumer(queue.topic, { start: 'earliest', end: 'now' }))).at(-1) ?? expect.fail()
    expect(String(headers.get('tidemark-dead-first'))).toBe('0-0')
    await tm.producer().send(queue.topic, { value: 'copy', headers })
    await rejectAll(tm, queue)
    await tm.admin.queues.deadLetters.redrive(queue, { allGroups: true })
    expect(await ids(6)).toEqual(['copy 0-3', 'copy 0-3', 'order 0-0', 'order 0-0', 'order 0-0', 'order 0-0'])
  })

  it('a dead letter that a client wrote keeps the id of its original only if it is an exact copy', async () => {
    await watch(queue.topic)
    await tm.producer().send(queue.topic, { value: 'order' })
    await cluster.createTopic(`${queue.topic}.g.dead`, { partitions: 1 })
    await tm.producer().send(`${queue.topic}.g.dead`, [forgedLetter(queue), forgedLetter(queue, { value: 'order', first: '9-9' })])
    await tm.admin.queues.deadLetters.redrive(queue, { allGroups: true })
    expect(await ids(3)).toEqual(['forged 0-1', 'order 0-0', 'order 0-0'])
  })

  it('a dead letter of a deleted topic does not reuse the id of a record in the recreated topic', async () => {
    await tm.producer().send(queue.topic, { value: 'old' })
    await rejectAll(tm, queue)
    await tm.admin.deleteTopic(queue.topic)
    await cluster.createTopic(queue.topic, { partitions: 1 })
    await watch(queue.topic)
    await (await cluster.connect()).producer().send(queue.topic, { value: 'new' })
    await tm.admin.queues.deadLetters.redrive(queue, { allGroups: true })
    expect(await ids(2)).toEqual(['new 0-0', 'old 0-1'])
  })

  it('a webhook on a dead-letter topic gets a distinct id for each dead letter', async () => {
    await cluster.createTopic(`${queue.topic}.g.dead`, { partitions: 1 })
    await watch(`${queue.topic}.g.dead`)
    await tm.producer().send(queue.topic, { value: 'order' })
    await rejectAll(tm, queue)
    await tm.admin.queues.deadLetters.redrive(queue, { allGroups: true })
    await rejectAll(tm, queue)
    expect(await ids(2)).toEqual(['order 0-0', 'order 0-1'])
  })

  it('a client cannot mark a batch as built by a node', async () => {
    const batch = batchOf(['x'], { timestampMs: Date.now(), producer: { id: NODE_PRODUCER_ID_MIN, epoch: 0, baseSequence: 0 } })
    const partitions = [{ topic: queue.topic, partition: 0, batch: batch.toString('base64') }]
    const { body } = await call(via(cluster, await cluster.leaderOf(queue.topic)), 'Log/Produce', { partitions })
    expect(body).toMatchObject({
      partitions: [{ error: { code: 'INVALID_RECORD', message: expect.stringContaining('reserved') as unknown } }],
    })
  })

  it('only a tombstone has the header tidemark-tombstone', async () => {
    await watch(queue.topic)
    await tm.producer().send(queue.topic, [
      { key: 'k', value: null },
      { key: 'k', value: '', headers: { 'tidemark-tombstone': 'true' } },
    ])
    await receiver.count(2)
    expect(receiver.received.map(({ body, headers }) => [body, headers['tidemark-tombstone']])).toEqual([
      ['', 'true'],
      ['', undefined],
    ])
  })
})
