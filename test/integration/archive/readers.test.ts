/** Every kind of reader gets records that are only in the archive. */
import kafkajs from 'kafkajs'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { numbers } from '../cluster-support.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { BLOCKED, COMMITTED, commitAt, finish, httpPage, lagOf, mixedTopic, read, STORED } from '../transactions/reader-support.ts'
import { ALLOW_RECEIVERS, Receiver } from '../webhooks/push-support.ts'
import { Bucket, contentOf, earliestOf, padded, produce, TIERED, untilTiered } from './archive-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const bucket = new Bucket()
  let cluster: Deployment
  let tm: Tidemark
  beforeAll(async () => {
    const limits = { archiveCacheBytes: 4 * 1024 * 1024 }
    cluster = await deploy(bucket.options({}, { shared: true, settings: ALLOW_RECEIVERS, limits }))
    tm = cluster.tm
    return () => cluster.close()
  })

  async function tiered(name: string, values: Parameters<typeof produce>[2], partitions = 1): Promise<void> {
    await cluster.createTopic(name, { partitions, configs: TIERED })
    await produce(tm, name, values)
    await untilTiered(cluster, name)
  }

  /** Reads until a page is empty. */
  async function readPages(path: string): Promise<string[]> {
    const { values, next } = await httpPage(cluster, path)
    return values.length === 0 ? [] : [...values, ...(await readPages(next))]
  }

  async function readWithKafka(name: string, count: number): Promise<string[]> {
    const { nodes, user } = cluster
    const security = user && {
      ssl: { ca: [authority.cert] },
      sasl: { mechanism: 'plain' as const, username: 'token', password: user.token },
    }
    const kafka = new kafkajs.Kafka({ brokers: nodes.map(({ address }) => address), logLevel: kafkajs.logLevel.NOTHING, ...security })
    const consumer = kafka.consumer({ groupId: `kafka-${name}`, maxWaitTimeInMs: 100 })
    onTestFinished(() => consumer.disconnect())
    const values: string[] = []
    await consumer.subscribe({ topic: name, fromBeginning: true })
    await consumer.run({ eachMessage: async ({ message }) => void values.push(String(message.value)) })
    await expect.poll(() => values.length).toBeGreaterThanOrEqual(count)
    return values
  }

  it('a consumer reads the same records as from the disks, with more partitions and data than the cache holds', async () => {
    await cluster.createTopic('large', { partitions: 20 })
    await produce(
      tm,
      'large',
      padded(2400, 5000).map((value, at) => ({ key: `k${at}`, value, partition: at % 20 })),
    )
    const before = await contentOf(tm, 'large')
    await tm.admin.alterConfigs('large', { set: TIERED })
    await untilTiered(cluster, 'large')
    expect(await tm.admin.offsets('large')).toMatchObject(Array(20).fill({ earliest: 0n, highWatermark: 120n, sizeBytes: 0 }))
    expect(await contentOf(tm, 'large')).toEqual(before)
  })

  it('a consumer continues from the archive into the local log, also in a partition that was added', async () => {
    await tiered('mixed', numbers(50))
    await tm.admin.growTopic('mixed', 2)
    await produce(tm, 'mixed', [{ value: '50', partition: 1 }])
    await untilTiered(cluster, 'mixed')
    await tm.admin.alterConfigs('mixed', { reset: ['local.retention.ms'] })
    await produce(tm, 'mixed', [{ value: '51', partition: 0 }])
    expect((await contentOf(tm, 'mixed')).map(({ value }) => value)).toEqual([...numbers(50), '51', '50'])
    expect(await read(tm, 'mixed', { start: { offset: () => 48n }, partitions: [0] })).toEqual(['48', '49', '51'])
  })

  it('reads a batch that is larger than the cache', async () => {
    await cluster.createTopic('huge', { partitions: 1, configs: { ...TIERED, 'max.message.bytes': '8MiB' } })
    const values = ['before', 'x'.repeat(5 * 1024 * 1024), 'after']
    await produce(tm, 'huge', values)
    await untilTiered(cluster, 'huge')
    expect((await read(tm, 'huge')).map(({ length }) => length)).toEqual(values.map(({ length }) => length))
  })

  it('finds offsets by time, also if timestamps are out of order or the first match is deleted', async () => {
    const first = Date.now() - 10_000
    const steps = [0, 30, 20, 50, 40]
    await tiered(
      'times',
      steps.map((step) => ({ value: 'x'.repeat(400_000), timestamp: first + step })),
    )
    await tm.admin.alterConfigs('times', { reset: ['local.retention.ms'] })
    await produce(tm, 'times', [{ value: 'local', timestamp: first + 60 }])
    const offsetAt = async (step: number) => (await tm.admin.offsetsForTimestamp('times', first + step))[0]?.offset
    expect(await Promise.all([-1, 0, 10, 31, 51, 61].map(offsetAt))).toEqual([0n, 0n, 1n, 3n, 5n, undefined])
    await tm.admin.deleteRecords('times', 0, 2n)
    expect(await offsetAt(0)).toBe(2n)
  })

  it('read-committed readers skip aborted records, and an open transaction is not archived', async () => {
    const open = await mixedTopic(cluster, 'isolated', { configs: TIERED })
    await untilTiered(cluster, 'isolated')
    expect(await read(tm, 'isolated')).toEqual(COMMITTED)
    expect(await read(tm, 'isolated', { uncommitted: true })).toEqual(STORED)
    expect(await read(tm, 'isolated', { start: { last: 4 } })).toEqual(COMMITTED.slice(-4))
    await commitAt(tm, 'isolated', 'isolated', 2)
    expect(await lagOf(tm, 'isolated')).toMatchObject({ lag: 3n })
    await finish(cluster, 'isolated', open, 'abort')
    await untilTiered(cluster, 'isolated')
    const committed = [...COMMITTED, ...BLOCKED.slice(1)]
    expect(await readPages('/topics/isolated/records')).toEqual(committed)
    expect(await readWithKafka('isolated', committed.length)).toEqual(committed)
  })

  it('HTTP pages wait for a slow store instead of ending early', async () => {
    await tiered('paged', numbers(30))
    const before = bucket.requests.length
    const release = bucket.hold('get')
    const reading = readPages('/topics/paged/records?limit=20')
    await expect
      .poll(() => bucket.requests.slice(before).some(({ operation, key }) => operation === 'get' && key.endsWith('.log')))
      .toBe(true)
    release()
    expect(await reading).toEqual(numbers(30))
  })

  it('queues, webhooks and routes process archived records', async () => {
    await tiered('jobs', numbers(40))
    await cluster.createTopic('copies', { partitions: 1 })
    const receiver = await Receiver.start()
    await tm.admin.push.create('hook', { topic: 'jobs', url: receiver.url, start: 'earliest' })
    await tm.admin.routes.create('copy', { from: 'jobs', to: 'copies', start: 'earliest' })
    const [done, stop] = [new Set<string>(), new AbortController()]
    const working = tm.queue('jobs', { group: 'workers' }).work(({ value }) => void done.add(String(value)), { signal: stop.signal })
    await expect.poll(() => [done.size, new Set(receiver.bodies).size]).toEqual([40, 40])
    stop.abort()
    await working
    expect(await tm.admin.queues.describe({ topic: 'jobs', group: 'workers' })).toMatchObject([{ completed: 40, expired: 0 }])
    await expect.poll(() => read(tm, 'copies')).toEqual(numbers(40))
    await Promise.all([tm.admin.push.delete('hook'), tm.admin.routes.delete('copy')])
  })

  it('a fetch returns local records while the store hangs for another partition', async () => {
    await tiered(
      'both',
      numbers(10).map((value) => ({ value, partition: 0 })),
      3,
    )
    await tm.admin.alterConfigs('both', { reset: ['local.retention.ms'] })
    await produce(
      tm,
      'both',
      [1, 2].map((partition) => ({ value: 'local', partition })),
    )
    const release = bucket.hold('get')
    const values: string[] = []
    for await (const { value } of tm.consumer('both', { start: 'earliest', end: 'now' })) if (values.push(String(value)) === 2) release()
    expect(values).toEqual(['local', 'local', ...numbers(10)])
  })

  it.each([
    ['truncated', (content: Buffer) => content.subarray(0, 70), /is truncated|shorter/],
    ['corrupt', (content: Buffer) => Buffer.from(content).fill(7, 70, 71), /has a wrong checksum for the offsets 0 to \d/],
    ['missing', () => undefined, /is missing/],
  ])('a %s object fails the read with an error that names it', async (name, change, message) => {
    await tiered(name, numbers(5))
    const { topicId } = await tm.admin.describeTopic(name)
    const keys = (await bucket.keys(topicId)).filter((key) => key.endsWith('.log'))
    for (const key of keys) await bucket.change(key, change)
    const error = await read(tm, name).catch((caught) => caught)
    expect(error).toMatchObject({ code: 'ARCHIVE_CORRUPT', message: expect.stringMatching(message) })
    expect(keys.some((key) => error.message.includes(key))).toBe(true)
    expect(await earliestOf(tm, name)).toBe(0)
  })

  it.runIf(isSecured)('a permission that is revoked during a download ends the read', async () => {
    await tiered('secret', numbers(5))
    const { token } = await cluster.createUser('reader', [{ operation: 'read', topic: 'secret' }])
    const before = bucket.requests.length
    const release = bucket.hold('get')
    const reading = read(await cluster.connect({ auth: { token } }), 'secret').catch((error) => error.code)
    await expect
      .poll(() => bucket.requests.slice(before).some(({ operation, key }) => operation === 'get' && key.endsWith('.log')))
      .toBe(true)
    await cluster.admin.admin.rules.remove([{ user: 'reader' }])
    await cluster.untilInSync()
    release()
    expect(await reading).toBe('TOPIC_AUTHORIZATION_FAILED')
  })
})
