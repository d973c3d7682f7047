/** Listing, redriving and dropping dead letters. */
import { randomBytes } from 'node:crypto'
import { afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import { Originals } from '../../../broker/queues/dead-letters/originals.ts'
import type { CreateTopicOptions, DeadLetterAdmin, QueueName, SkippedDeadLetter, Tidemark } from '../../../client/index.ts'
import { fallbackCompanionTopic } from '../../../protocol/jobs/companion-topics.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { call } from '../http/http-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver } from '../webhooks/push-support.ts'
import { forgedLetter, lettersOf, numbered, rejectAll, valuesOf } from './support.ts'

const COMPACTED = { configs: { 'cleanup.policy': 'compact' } }
const { append } = Originals.prototype

afterEach(() => void vi.restoreAllMocks())

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let tm: Tidemark
  let letters: DeadLetterAdmin
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: { ...ALLOW_RECEIVERS, compactionCheckMs: 100 } })
    tm = cluster.tm
    letters = tm.admin.queues.deadLetters
    return () => cluster.close()
  })

  /** A queue whose `count` jobs are all dead letters. */
  async function failed(topic: string, count: number, options: CreateTopicOptions = {}): Promise<QueueName> {
    await cluster.createTopic(topic, { partitions: 1, ...options })
    await tm.producer().send(topic, numbered(count))
    await rejectAll(tm, { topic, group: 'g' }, (offset) => (offset % 2n === 0n ? 'even' : 'odd one'))
    return { topic, group: 'g' }
  }

  it('lists every dead letter for concurrent viewers without creating a queue, and concurrent redrives send each one once', async () => {
    const queue = await failed('many', 1100)
    const [all, odd] = await Promise.all([lettersOf(tm, queue), letters.list(queue, { reason: 'odd' })])
    expect(all.map(({ origin }) => Number(origin.offset)).sort((a, b) => a - b)).toEqual([...numbered(1100).keys()])
    expect(odd.count).toBe(550)
    expect(await letters.drop(queue, { dryRun: true })).toMatchObject({ count: 1100 })
    expect(await tm.admin.queues.describe({ topic: 'many.g.dead' })).toEqual([])

    expect(await letters.redrive(queue, { key: 'k1099' })).toMatchObject({ count: 1 })
    const progress: number[] = []
    const results = await Promise.all([letters.redrive(queue, { onProgress: ({ count }) => progress.push(count) }), letters.redrive(queue)])
    expect(results[0].count + results[1].count).toBe(1099)
    expect(progress.at(-1)).toBe(results[0].count)
    expect((await valuesOf(tm, 'many')).slice(1100).sort()).toEqual(all.map(({ value }) => String(value)).sort())
    expect(await letters.list(queue)).toMatchObject({ count: 0 })
  })

  /** The offsets of the topic's only partition that a new queue and a new consumer group process, up to its current end. */
  async function processedBy(topic: string, group: string): Promise<{ queue: number[]; consumer: number[] }> {
    const end = (await tm.admin.offsets(topic))[0]!.highWatermark
    const [queue, consumer, stop] = [new Set<number>(), new Set<number>(), new AbortController()]
    const running = [
      tm.queue(topic, { group }).work(({ offset }) => void queue.add(Number(offset)), { signal: stop.signal }),
      tm
        .consumer(topic, { group: `${group}-readers`, start: 'earliest' })
        .run(({ offset }) => void consumer.add(Number(offset)), { signal: stop.signal }),
    ]
    await expect.poll(() => tm.admin.queues.describe({ topic, group })).toMatchObject([{ startOffset: end }])
    await expect.poll(() => tm.admin.groups.offsets(`${group}-readers`)).toMatchObject([{ offset: end }])
    stop.abort()
    await Promise.all(running)
    return { queue: [...queue].sort((a, b) => a - b), consumer: [...consumer] }
  }

  it('delivers a redriven record only to its group, unless it is for all groups or a producer has set the header', async () => {
    const queue = await failed('scoped', 2)
    await letters.redrive(queue, { key: 'k0' })
    await letters.redrive(queue, { key: 'k1', allGroups: true })
    await tm.producer().send('scoped', { value: 'forged', headers: { 'tidemark-dead-group': 'g', 'tidemark-dead-count': '1' } })
    const offsets = [0, 1, 3, 4]
    const peeked = await tm.admin.queues.peek({ topic: 'scoped', group: 'others' }, 0)
    expect(peeked.map(({ offset }) => Number(offset))).toEqual(offsets)
    expect(await processedBy('scoped', 'others')).toEqual({ queue: offsets, consumer: offsets })
    expect((await processedBy('scoped', 'g')).queue).toEqual([2, 3, 4])

    await cluster.createTopic('scoped-copies', { partitions: 1 })
    await tm.admin.routes.create('scoped-route', { from: 'scoped', to: 'scoped-copies', start: 'earliest' })
    await expect.poll(() => valuesOf(tm, 'scoped-copies')).toEqual(['0', '1', '1', 'forged'])
    const receiver = await Receiver.start()
    await call(cluster, 'Push/CreateSubscription', { subscription: { name: 'hook', topic: 'scoped', url: receiver.url }, fromStart: true })
    await expect.poll(() => tm.admin.queues.describe({ topic: 'scoped', group: 'hook' })).toMatchObject([{ startOffset: 5n }])
    expect(new Set(receiver.received.map(({ headers }) => Number(headers['tidemark-offset'])))).toEqual(new Set(offsets))
  })

  it('in a compacted topic, redrives the letters of each group, and keeps the original for a group that starts later', async () => {
    const configs = { ...COMPACTED.configs, 'segment.bytes': '64KiB', 'min.cleanable.dirty.ratio': '0' }
    const queues = [await failed('prices', 1, { configs }), { topic: 'prices', group: 'h' }] as const
    await rejectAll(tm, queues[1])
    for (const queue of [...queues, queues[0]]) {
      expect(await letters.redrive(queue)).toMatchObject({ count: 1 })
      await rejectAll(tm, queue)
    }
    const offsets = async (): Promise<number[]> => {
      await tm.producer().send('prices', { key: 'filler', value: Buffer.alloc(40_000) })
      return Array.fromAsync(tm.consumer('prices', { start: 'earliest', end: 'now' }), ({ offset }) => Number(offset))
    }
    await expect.poll(offsets, { interval: 100 }).not.toContain(4)
    const { queue, consumer } = await processedBy('prices', 'late')
    expect([queue, consumer].map((all) => all.filter((offset) => offset < 4))).toEqual([[0], [0]])
    await using table = await tm.table('prices')
    expect(String(table.get('k0'))).toBe('0')
  })

  it('honours max and rate, and an interrupted redrive resumes', async () => {
    const queue = await failed('paced', 10)
    const startedMs = performance.now()
    expect(await letters.redrive(queue, { max: 5, rate: 20 })).toMatchObject({ count: 5 })
    expect(performance.now() - startedMs).toBeGreaterThanOrEqual(190)
    const stop = new AbortController()
    await expect(letters.redrive(queue, { rate: 1, signal: stop.signal, onProgress: () => stop.abort() })).rejects.toThrow()
    expect(await letters.redrive(queue)).toMatchObject({ count: 4 })
    expect(new Set((await valuesOf(tm, 'paced')).slice(10)).size).toBe(10)
  })

  it('drops only dead letters that were passed to onLetter, and none if it throws', async () => {
    const queue = await failed('archived', 2)
    await expect(letters.drop(queue, { onLetter: () => Promise.reject(new Error('archive is full')) })).rejects.toThrow('archive is full')
    const onLetter = async (): Promise<void> => {
      await tm.producer().send('archived.g.dead', forgedLetter(queue))
    }
    expect(await letters.drop(queue, { onLetter })).toMatchObject({ count: 2 })
    expect((await lettersOf(tm, queue)).map(({ value }) => String(value))).toEqual(['forged', 'forged'])
  })

  it.each(['Redrive', 'Drop'])('a retried %s request reports the same count and resolves no further dead letters', async (action) => {
    const queue = await failed(`retried-${action}`, 5)
    const send = () => call(cluster, `DeadLetters/${action}DeadLetters`, { ...queue, pageSize: 2, requestId: 'one' })
    const first = await send()
    expect(first).toMatchObject({ status: 200, body: { count: 2 } })
    expect(await send()).toEqual(first)
    expect(await letters.list(queue)).toMatchObject({ count: 3 })
  })

  it.each([
    ['before', 2],
    ['after', 1],
  ] as const)('writes a batch once if the connection to the leader breaks %s the append', async (when, appends) => {
    const queue = await failed(`broken-${when}`, 3)
    const spy = vi.spyOn(Originals.prototype, 'append').mockImplementationOnce(async function (this: Originals, ...request) {
      if (when === 'after') await append.apply(this, request)
      throw new TidemarkError('UNAVAILABLE', 'connection lost', { outcome: 'indeterminate' })
    })
    expect(await letters.redrive(queue)).toMatchObject({ count: 3 })
    expect(await valuesOf(tm, queue.topic)).toHaveLength(6)
    expect(spy).toHaveBeenCalledTimes(appends)
    expect(await tm.admin.queues.peek({ ...queue, group: 'others' }, 0)).toHaveLength(3)
  })

  it('redrives to the original partition after the topic has grown, also with more partitions than the dead-letter topic', async () => {
    const queue = { topic: 'wide', group: 'g' }
    await cluster.createTopic('wide', { partitions: 3 })
    await cluster.createTopic('wide.g.dead', { partitions: 2 })
    await tm.producer().send(
      'wide',
      [0, 1, 2].map((partition) => ({ key: 'k', value: `${partition}`, partition })),
    )
    await rejectAll(tm, queue)
    await tm.admin.growTopic('wide', 4)
    expect(await letters.redrive(queue)).toMatchObject({ count: 3 })
    const records = await Array.fromAsync((await cluster.connect()).consumer('wide', { start: 'earliest', end: 'now' }))
    expect(records.map(({ partition, value }) => `${partition}:${String(value)}`).sort()).toEqual([
      '0:0',
      '0:0',
      '1:1',
      '1:1',
      '2:2',
      '2:2',
    ])
  })

  it('continues on the next page when a page reaches its limit of scanned records, partitions or batches', async () => {
    const queue = { topic: 'limits', group: 'g' }
    await cluster.createTopic('limits', { partitions: 6, configs: { ...COMPACTED.configs, 'max.message.bytes': '1KiB' } })
    await cluster.createTopic('limits.g.dead', { partitions: 1 })
    const producer = tm.producer()
    const records = numbered(30).map(({ key }, at) => ({ key, value: key.padEnd(600), partition: at < 20 ? 0 : at % 6 }))
    const letterOf = async (record: (typeof records)[number]) => {
      const { partition, offset } = await producer.send('limits', record)
      return forgedLetter(queue, { ...record, partition: `${partition}`, offset: `${offset}` })
    }
    await producer.send('limits.g.dead', [...numbered(10_001), ...(await Promise.all(records.map(letterOf)))])
    const progress: number[] = []
    await letters.redrive(queue, { onProgress: ({ count }) => progress.push(count) })
    expect(progress).toEqual([0, 16, 23, 27, 30])
    expect(await valuesOf(tm, 'limits')).toHaveLength(60)
  })

  it('compresses an oversized record to fit, and skips one that still does not', async () => {
    const queue = { topic: 'large', group: 'g' }
    await cluster.createTopic('large', { partitions: 1 })
    await tm.producer().send('large', [{ value: randomBytes(5000) }, { value: 'a'.repeat(5000) }, { value: 'small' }])
    await rejectAll(tm, queue)
    await tm.admin.alterConfigs('large', { set: { 'max.message.bytes': '2KiB' } })
    await cluster.untilInSync()
    const skipped: SkippedDeadLetter[] = []
    expect(await letters.redrive(queue, { onSkip: (letter) => skipped.push(letter) })).toMatchObject({
      count: 2,
      skipped: { 'too-large': 1 },
    })
    expect(skipped).toEqual([{ reason: 'too-large', origin: { topic: 'large', partition: 0, offset: 0n } }])
    expect((await valuesOf(tm, 'large')).slice(3).sort()).toEqual(['a'.repeat(5000), 'small'])
    expect(await letters.list(queue)).toMatchObject({ count: 1 })
  })

  it('in a compacted topic, skips dead letters whose key has a newer record, even one written between the check and the append', async () => {
    const queue = await failed('table', 5, COMPACTED)
    const producer = tm.producer()
    await producer.send('table', [
      { key: 'k1', value: 'newer' },
      { key: 'k2', value: null },
    ])
    await producer.send('table.g.dead', [forgedLetter(queue, { key: 'k4', offset: '4' }), forgedLetter(queue)])
    await tm.admin.deleteRecords('table', 0, 1n)
    vi.spyOn(Originals.prototype, 'append').mockImplementationOnce(async function (this: Originals, ...request) {
      await producer.send('table', { key: 'k3', value: 'just in time' })
      return append.apply(this, request)
    })
    expect(await letters.redrive(queue)).toMatchObject({ count: 1, skipped: { superseded: 3, unverifiable: 2, 'no-key': 1 } })
    expect((await valuesOf(tm, 'table')).slice(4)).toEqual(['newer', 'null', 'just in time', '4'])
  })

  it.runIf(!isSecured)('does not resurrect a key whose tombstone has been compacted away', async () => {
    const configs = { ...COMPACTED.configs, 'segment.bytes': '64KiB', 'delete.retention.ms': '0ms', 'min.cleanable.dirty.ratio': '0' }
    // By default, the tombstone would wait for the queue.
    const queue = await failed('erased', 2, { configs: { ...configs, 'retention.hold.unfinished': 'false' } })
    await tm.producer().send('erased', { key: 'k1', value: null })
    const keys = async (): Promise<string[]> => {
      await tm.producer().send('erased', { key: 'filler', value: Buffer.alloc(40_000) })
      return (await Array.fromAsync(tm.consumer('erased', { start: 'earliest', end: 'now' }))).map(({ key }) => String(key))
    }
    await expect.poll(keys, { interval: 100 }).not.toContain('k1')
    expect(await letters.redrive(queue)).toMatchObject({ count: 1, skipped: { superseded: 1 } })
    expect(await keys()).not.toContain('k1')
  })

  it('skips a record after three redrives, whatever count its producer has claimed', async () => {
    const queue = { topic: 'poison', group: 'g' }
    await cluster.createTopic('poison', { partitions: 1 })
    await tm.producer().send('poison', { value: 'x', headers: { 'tidemark-dead-count': '7' } })
    for (const redriven of [0, 1, 2, 3]) {
      await rejectAll(tm, queue)
      expect(await lettersOf(tm, queue)).toMatchObject([{ redriven }])
      expect(await letters.redrive(queue)).toMatchObject(redriven < 3 ? { count: 1 } : { count: 0, skipped: { exhausted: 1 } })
    }
  })

  it("takes the redrive count of a consumer group's dead letter from the original record", async () => {
    const queue = { topic: 'consumed', group: 'readers' }
    await cluster.createTopic('consumed', { partitions: 1 })
    await tm.producer().send('consumed', { value: 'x', headers: { 'tidemark-dead-count': '7' } })
    const stop = new AbortController()
    const consumer = tm.consumer('consumed', { group: 'readers', start: 'earliest' })
    const running = consumer.run(() => Promise.reject(new Error('no')), { onFailure: 'dead-letter', signal: stop.signal })
    await expect.poll(() => lettersOf(tm, queue)).toMatchObject([{ redriven: 0 }])
    expect(await letters.redrive(queue)).toMatchObject({ count: 1 })
    await expect.poll(() => lettersOf(tm, queue)).toMatchObject([{ redriven: 1 }])
    stop.abort()
    await running
  })

  it('separates the dead letters of queues that share a dead-letter topic or whose names collide', async () => {
    const queues = [
      { topic: 'sales', group: 'eu.billing' },
      { topic: 'sales.eu', group: 'billing' },
      { topic: 'sales', group: 'eu_billing' },
    ] as const
    for (const topic of ['sales', 'sales.eu']) {
      await cluster.createTopic(topic, { partitions: 1 })
      await tm.producer().send(topic, { value: topic })
    }
    for (const queue of queues) await rejectAll(tm, queue)
    await tm.producer().send('sales.eu.billing.dead', [{ value: 'no letter' }, forgedLetter({ topic: 'payroll', group: 'billing' })])
    expect(await valuesOf(tm, fallbackCompanionTopic('sales', 'eu_billing', 'dead'))).toEqual(['sales'])
    for (const queue of queues) {
      expect((await lettersOf(tm, queue)).map(({ value }) => String(value))).toEqual([queue.topic])
      expect(await letters.drop(queue)).toMatchObject({ count: 1 })
    }
    // Records that belong to other queues do not hold back a queue's start offset.
    expect(await tm.admin.queues.describe({ topic: 'sales.eu.billing.dead' })).toMatchObject([{ startOffset: 4n }, { startOffset: 4n }])
  })

  it('is compatible with older clients, which lease and acknowledge dead letters as jobs', async () => {
    const queue = await failed('leased', 4)
    const place = { topic: 'leased.g.dead', group: 'g', worker: 'old', leaseMs: 60_000 }
    const settle = (offset: number, outcome: string) => ({ offset, attempt: 1, outcome: `JOB_OUTCOME_${outcome}` })
    await call(cluster, 'Queues/Work', { ...place, maxJobs: 3 })
    await call(cluster, 'Queues/Work', { ...place, settlements: [settle(0, 'DONE'), settle(2, 'RETURN')] })
    expect(await letters.list(queue)).toMatchObject({ count: 3 })
    expect(await letters.redrive(queue)).toMatchObject({ count: 2, skipped: { leased: 1 } })
    expect(await call(cluster, 'Queues/Work', { ...place, maxJobs: 10 })).toMatchObject({ status: 200, body: { jobs: [] } })
  })

  it('drops the dead letters of a deleted topic, and skips those of a partition that the recreated topic lacks', async () => {
    const queue = await failed('gone', 1)
    await tm.producer().send('gone.g.dead', forgedLetter(queue, { partition: '5' }))
    await tm.admin.deleteTopic('gone')
    await cluster.untilInSync()
    await expect(letters.redrive(queue)).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' })
    expect(await letters.drop(queue, { max: 1 })).toMatchObject({ count: 1 })
    await cluster.createTopic('gone', { partitions: 1 })
    expect(await letters.redrive(queue)).toMatchObject({ count: 0, skipped: { 'no-partition': 1 } })
  })

  it('refuses an unknown topic, an internal topic, a foreign page token and invalid options', async () => {
    await cluster.createTopic('healthy', { partitions: 1 })
    const queue = { topic: 'healthy', group: 'g' }
    expect(await letters.list(queue)).toMatchObject({ count: 0 })
    await expect(letters.list({ topic: 'helthy', group: 'g' })).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' })
    await expect(letters.redrive({ topic: '__audit', group: 'g' })).rejects.toMatchObject({ code: 'INVALID_REQUEST' })
    for (const options of [{ max: 1.5 }, { rate: 0 }, { since: Number.NaN }])
      await expect(letters.drop(queue, options)).rejects.toMatchObject({ code: 'USAGE' })
    for (const pageToken of ['x', `${'A'.repeat(22)}.0.0..`])
      expect(await call(cluster, 'DeadLetters/ListDeadLetters', { ...queue, pageToken })).toMatchObject({ status: 400 })
  })

  it.runIf(isSecured)('stops when the write permission is revoked midway, and leaves the remaining dead letters', async () => {
    const queue = await failed('guarded', 3)
    const write = { operation: 'write', topic: 'guarded' } as const
    const { token } = await cluster.createUser('operator', [
      write,
      { operation: 'read', topic: 'guarded.g.dead' },
      { operation: 'read', group: 'g' },
    ])
    const operator = (await cluster.connect({ auth: { token } })).admin.queues.deadLetters
    expect(await operator.redrive(queue, { max: 1 })).toMatchObject({ count: 1 })
    vi.spyOn(Originals.prototype, 'append').mockImplementationOnce(async function (this: Originals, ...request) {
      await cluster.admin.admin.rules.remove([{ user: 'operator', ...write }])
      await cluster.untilInSync()
      return append.apply(this, request)
    })
    await expect(operator.redrive(queue)).rejects.toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
    expect(await operator.drop(queue)).toMatchObject({ count: 2 })
    expect(await valuesOf(tm, 'guarded')).toHaveLength(4)
  })
})
