/** The library and HTTP writing to a full partition. */
import { describe, expect, it, vi } from 'vitest'
import { post } from '../http/http-support.ts'
import { SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { FULL, Limited, numbers, records, useLimited } from './support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const limited = useLimited(deploy)

  it('fails every waiting send at its deadline, and then continues without a gap', async () => {
    const topic = await limited('deadline', 2)
    const producer = topic.cluster.tm.producer({ deliveryTimeout: '2s' })
    const errors = await Promise.all(records(5).map((record) => producer.send(topic.name, record).catch((error: unknown) => error)))
    for (const error of errors) expect(error).toMatchObject({ ...FULL, retryAfterMs: 1000 })
    await topic.finish(1)
    await producer.send(topic.name, { value: 'later', partition: 0 })
    expect(await topic.values()).toEqual(['0', '1', 'later'])
  })

  it('fails add at the deliveryTimeout of its queue, and does not use up the dedupe value', async () => {
    const topic = await limited('added', 1)
    const queue = topic.cluster.tm.queue(topic.name, { group: 'g', deliveryTimeout: '2s' })
    await expect(queue.add('refused', { partition: 0, dedupe: 'x' })).rejects.toMatchObject(FULL)
    await topic.finish(1)
    const id = await queue.add('accepted', { partition: 0, dedupe: 'x' })
    await topic.finish(1)
    expect(await queue.status(id)).toMatchObject({ state: 'completed' })
    expect(await topic.values()).toEqual(['0', 'accepted'])
  })

  it('runs a delayed job before its dependents, although they are more than its partition has room for', async () => {
    const topic = await limited('dependents', 2, 1)
    const queue = topic.cluster.tm.queue(topic.name, { group: 'g' })
    const first = await queue.add('first', { partition: 0, delay: '2s' })
    const added = numbers(5).map((value) => queue.add(`after ${value}`, { partition: 0, after: [first] }))
    const [finished] = await Promise.all([topic.finish(7), ...added])
    expect(finished).toEqual(['0', 'first', ...numbers(5).map((value) => `after ${value}`)])
  })

  it("applies a queue's deliveryTimeout to a transaction that has none", async () => {
    const topic = await limited('flow', 2)
    const { tm } = topic.cluster
    const queue = tm.queue(topic.name, { group: 'g', deliveryTimeout: '1s' })
    const add = (options: object) => tm.transaction((tx) => tx.add(queue, 'job', { partition: 0 }), options)
    await tm.transaction((tx) => tx.send(topic.name, records(1, 1)))
    const patient = add({ deliveryTimeout: '1h' })
    for (const options of [{}, { bufferBytes: 1 }]) await expect(add(options)).rejects.toMatchObject(FULL)
    await topic.set({ 'backlog.max.records': 'unlimited' })
    await patient
    await expect.poll(() => topic.values()).toEqual(['0', '1', 'job'])
  })

  it('delivers a delayed job to a partition that is full of its blocked dependents', async () => {
    const topic = await limited('blocked', 2, 1)
    const { tm } = topic.cluster
    const queue = tm.queue(topic.name, { group: 'g' })
    const first = await queue.add('first', { partition: 0, delay: '3s' })
    await tm.transaction((tx) => Promise.all(numbers(3).map((value) => tx.add(queue, value, { partition: 0, after: [first] }))))
    await topic.finish(5)
    await topic.untilBacklog(0)
  })

  it('exceeds the limit by at most a tenth, and writes the rest in order when there is room', async () => {
    const topic = await limited('paced', 20, 1)
    const sent = topic.cluster.tm.producer().send(topic.name, records(50))
    await topic.untilRefused()
    await topic.untilBacklog(21)
    await Promise.all([sent, topic.finish(40)])
    expect(await topic.values()).toEqual(['0', ...numbers(50)])
  })

  it('keeps writing to other partitions when the sends to a full one exceed the buffer', async () => {
    const topic = await limited('flooded', 10)
    const producer = topic.cluster.tm.producer({ bufferBytes: '16KiB', deliveryTimeout: '1h', maxBlock: '1h' })
    const flood = Promise.allSettled(numbers(100).map(() => producer.send(topic.name, { value: 'x'.repeat(1000), partition: 0 })))
    for (const value of numbers(6)) expect(await producer.send(topic.name, { value })).toMatchObject({ partition: 1 })
    await topic.set({ 'backlog.max.records': 'unlimited' })
    const failed = (await flood).filter((one) => one.status === 'rejected')
    for (const { reason } of failed) expect(reason).toMatchObject(FULL)
    expect(await topic.values()).toHaveLength(110 - failed.length)
  })

  it.for([{ timeout: '2s' }, { deliveryTimeout: '2s' }])('fails a transaction definitely at %o', async (options) => {
    const topic = await limited(`tx-${Object.keys(options).join()}`, 1)
    const sends = [records(1), [...records(1), ...records(1, 1)]].map((all) =>
      topic.cluster.tm.transaction((tx) => tx.send(topic.name, all), options),
    )
    expect(await Promise.allSettled(sends)).toMatchObject([{ reason: FULL }, { reason: FULL }])
    await topic.finish(1)
    await topic.cluster.tm.transaction((tx) => tx.send(topic.name, { value: 'later', partition: 0 }))
    expect([await topic.values(), await topic.values(1)]).toEqual([['0', 'later'], []])
  })

  it('commits a transaction with many batches that is larger than the limit', async () => {
    const topic = await limited('large', 2, 1)
    await topic.cluster.tm.transaction((tx) =>
      tx.send(
        topic.name,
        numbers(20).map(() => ({ value: 'x'.repeat(100_000), partition: 0 })),
      ),
    )
    expect(await topic.values()).toHaveLength(21)
  })

  it('does not block the consumers of other partitions while a transaction waits', async () => {
    const [full, other] = [await limited('waited-for', 1), await limited('bystander', 100, 0)]
    const { tm } = full.cluster
    const called = vi.fn<() => void>()
    const committed = tm.transaction(
      async (tx) => {
        called()
        for (const { name } of [full, other]) await tx.send(name, { value: 'tx', partition: 0 })
      },
      { deliveryTimeout: '1h' },
    )
    await full.untilRefused()
    await other.post()
    await other.finish(1)
    await Promise.all([committed, full.finish(1)])
    expect([await full.values(), await other.values()]).toEqual([
      ['0', 'tx'],
      ['posted', 'tx'],
    ])
    expect(called).toHaveBeenCalledOnce()
  })

  it('resolves a deadlock between two open transactions', async () => {
    const [a, b] = [await limited('crossed-a', 2, 0), await limited('crossed-b', 2, 0)]
    const cross = (first: typeof a, second: typeof a) =>
      a.cluster.tm.transaction(
        async (tx) => {
          await tx.send(first.name, records(2))
          await second.untilBacklog(2)
          await tx.send(second.name, records(1))
        },
        { bufferBytes: 1, deliveryTimeout: '1h' },
      )
    await Promise.all([cross(a, b), cross(b, a), a.finish(3), b.finish(3)])
  })

  it.for(['queue', 'group'])('lets an effectively-once %s wait for its output topic', async (group) => {
    const [input, output] = [await limited(`${group}-in`, 100, 1), await limited(`${group}-out`, 1)]
    const tm = await input.cluster.connect()
    const [delivery, copy] = ['effectively-once', { value: 'copy', partition: 0 }] as const
    if (group === 'queue')
      void tm.queue(input.name, { group, start: 'earliest' }).work((_, { tx }) => tx.send(output.name, copy), { delivery })
    else void tm.consumer(input.name, { group, start: 'earliest', delivery }).run((_, { tx }) => tx.send(output.name, copy))
    // These refusals span more than one attempt.
    for (const _ of numbers(8)) await output.untilRefused()
    await output.finish(2)
    await input.set({ 'backlog.groups': group })
    await input.untilBacklog(0)
    expect(await output.values()).toEqual(['0', 'copy'])
  })

  it('accepts exactly the limit from concurrent HTTP writers, and responds to the others with 503', async () => {
    const topic = await limited('posted', 10, 0)
    const refused = (await Promise.all(numbers(30).map(() => topic.post()))).filter(({ ok }) => !ok)
    expect(refused.map(({ status, headers }) => `${status} ${headers.get('retry-after')}`)).toEqual(numbers(20).map(() => '503 1'))
    expect(await refused[0]?.json()).toMatchObject({ ...FULL, written: 0 })
    const both = [0, 1].map((partition) => ({ topic: topic.name, partition, value: 'tx' }))
    expect(await post(topic.cluster, '/transactions', { records: both })).toMatchObject({
      status: 503,
      body: { ...FULL, retryAfterMs: 1000 },
    })
    expect(await topic.values(1)).toEqual([])
  })

  it('slows an NDJSON upload down', async () => {
    const topic = await limited('uploaded', 5, 0)
    const lines = records(15)
      .map((record) => JSON.stringify(record))
      .join('\n')
    const uploaded = post(topic.cluster, `/topics/${topic.name}/records`, lines, { 'content-type': 'application/x-ndjson' })
    await topic.untilRefused()
    await topic.untilBacklog(5)
    await topic.finish(10)
    expect(await uploaded).toMatchObject({ status: 200, body: { written: 15 } })
    expect(await topic.values()).toEqual(numbers(15))
  })
})

it('ends a waiting send when its permission is revoked', async () => {
  const topic = await Limited.create(await SECURED_CLUSTER.deploy(), 'revoked', 1)
  const { token } = await topic.cluster.createUser('writer', [{ operation: 'write', topic: topic.name }])
  const sent = Promise.allSettled([(await topic.cluster.connect({ auth: { token } })).producer().send(topic.name, records(1))])
  await topic.untilRefused()
  await topic.cluster.admin.admin.rules.add([{ user: 'writer', operation: 'write', topic: topic.name, denied: true }])
  expect(await sent).toMatchObject([{ reason: { code: 'TOPIC_AUTHORIZATION_FAILED', outcome: 'failed' } }])
})
