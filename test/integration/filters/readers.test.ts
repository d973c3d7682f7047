/** Runs the shared filter cases against every way of reading a topic. The console runs them in `../console/filters.test.ts`. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { NO_CONTEXTS, runCli } from '../../cli/support.ts'
import { FILTER_CASES, INVALID_FILTERS, RECORD_NAMES } from '../../support/filter-cases.ts'
import { lettersOf, valuesOf } from '../dead-letters/support.ts'
import { call } from '../http/http-support.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver } from '../webhooks/push-support.ts'
import {
  createCasesTopic,
  END_OFFSET,
  eventsAt,
  LARGE_RECORDS,
  namesAt,
  placeOf,
  pagesFrom,
  type Place,
  recordsPath,
  recordsUntil,
  TOPIC,
} from './filter-support.ts'

interface Reader {
  readonly name: string
  /** Reads the whole topic with the filter. `id` is unique, for use as the name of a group or another resource. */
  readonly read: (cluster: Deployment, filter: readonly string[], id: string) => Promise<readonly Place[]>
  /** True if each read starts a process, so that only a few cases are run. */
  readonly isExpensive?: boolean
  /** True if the reader still accepts the invalid filters that earlier versions accepted. */
  readonly isLenient?: boolean
}

const READERS: readonly Reader[] = [
  { name: 'a consumer', read: async ({ tm }, filter) => Array.fromAsync(tm.consumer(TOPIC, { start: 'earliest', end: 'now', filter })) },
  { name: 'a group consumer', read: readInGroup },
  {
    name: 'a paginated HTTP read',
    read: async (cluster, filter) =>
      (await pagesFrom(cluster, recordsPath(TOPIC, filter, { limit: '3', preview: '0' }))).flatMap(({ records }) => records),
  },
  {
    name: 'an event stream',
    read: (cluster, filter) =>
      recordsUntil(eventsAt(cluster, recordsPath(TOPIC, filter, { from: 'earliest', preview: '0' })), `0:${END_OFFSET},1:${END_OFFSET}`),
  },
  { name: 'a queue', read: readAsJobs },
  { name: 'a webhook', read: readWithWebhook, isLenient: true },
  { name: 'a route', read: readWithRoute },
  { name: 'tidemark consume', read: (cluster, filter) => consume(cluster, filter, '-e'), isExpensive: true },
]

function eventually(check: () => Promise<void>): Promise<void> {
  return vi.waitFor(check, { interval: 100, timeout: 50_000 })
}

async function committedOffsets({ tm }: Deployment, group: string): Promise<number[]> {
  return (await tm.admin.groups.offsets(group)).map(({ offset }) => Number(offset))
}

async function readInGroup(cluster: Deployment, filter: readonly string[], group: string): Promise<Place[]> {
  const places: Place[] = []
  const member = cluster.tm.consumer(TOPIC, { group, start: 'earliest', filter })
  const run = member.run((message) => void places.push(message))
  await eventually(async () => expect(await committedOffsets(cluster, group)).toEqual([END_OFFSET, END_OFFSET]))
  await Promise.all([member.close(), run])
  return places
}

async function readAsJobs(cluster: Deployment, filter: readonly string[], group: string): Promise<Place[]> {
  const places: Place[] = []
  const stop = new AbortController()
  const work = cluster.tm.queue(TOPIC, { group, filter }).work((job) => void places.push(job), { signal: stop.signal })
  await Promise.race([untilQueueIsDone(cluster, group), work])
  stop.abort()
  await work
  return places
}

async function readWithWebhook(cluster: Deployment, filter: readonly string[], name: string): Promise<Place[]> {
  const receiver = await Receiver.start()
  const subscription = { name, topic: TOPIC, url: receiver.url, filter }
  const { status, body } = await call(cluster, 'Push/CreateSubscription', { subscription, fromStart: true })
  if (status !== 200) throw (body as { details: { debug: unknown }[] }).details[0]?.debug
  await untilQueueIsDone(cluster, name)
  // Delivery is at least once, so drop duplicates as a receiver would.
  const unique = new Map(receiver.received.map(({ headers }) => [headers['webhook-id'], headers]))
  return Array.from(unique.values(), (headers) => ({
    partition: Number(headers['tidemark-partition']),
    offset: Number(headers['tidemark-offset']),
  }))
}

function untilQueueIsDone({ tm }: Deployment, group: string): Promise<void> {
  return eventually(async () => {
    const partitions = await tm.admin.queues.describe({ topic: TOPIC, group })
    expect(partitions.map(({ startOffset }) => Number(startOffset))).toEqual([END_OFFSET, END_OFFSET])
  })
}

async function readWithRoute({ tm }: Deployment, filter: readonly string[], name: string): Promise<Place[]> {
  const { admin } = tm
  await admin.createTopic(name, { partitions: 1, configs: LARGE_RECORDS })
  await admin.routes.create(name, { from: TOPIC, to: name, filter, start: 'earliest' })
  await eventually(async () => {
    const { copied, filtered } = await admin.routes.describe(name)
    expect(copied + filtered).toBe(RECORD_NAMES.length)
  })
  // A copy has a new offset, so it is identified by its key and value.
  const copies: Place[] = []
  await eventually(async () => {
    copies.length = 0
    for await (const { key, value } of tm.consumer(name, { start: 'earliest', end: 'now' })) copies.push(placeOf(key, value))
    expect(copies).toHaveLength((await admin.routes.describe(name)).copied)
  })
  await admin.routes.delete(name)
  return copies
}

function consume(cluster: Deployment, filter: readonly string[], ...flags: string[]): Promise<Place[]> {
  return consumeTopic(cluster, TOPIC, filter, ...flags)
}

async function consumeTopic(cluster: Deployment, topic: string, filter: readonly string[], ...flags: string[]): Promise<Place[]> {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-filters-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const ca = join(directory, 'ca.pem')
  writeFileSync(ca, authority.cert)
  const env = { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: cluster.entry.address, ...(cluster.user && { TIDEMARK_TOKEN: cluster.user.token }) }
  const conditions = filter.flatMap((condition) => ['--filter', condition])
  const args = ['consume', topic, '-f', '%p %o\\n', ...conditions, ...flags, ...(cluster.isSecured ? ['--tls-ca', ca] : [])]
  const { code, stdout, stderr } = await runCli(args, { env })
  if (code !== 0) throw Object.assign(new Error(stderr), { code: /\[([A-Z_]+)\]/.exec(stderr)?.[1] })
  return [...stdout.matchAll(/(\d+) (\d+)\n/g)].map(([, partition, offset]) => ({ partition: Number(partition), offset: Number(offset) }))
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let lastId = 0
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: ALLOW_RECEIVERS })
    await createCasesTopic(cluster)
    return () => cluster.close()
  })

  it.for(READERS)('$name selects the matching records', async ({ read, isExpensive }) => {
    // Matching does not depend on the topology, so three nodes only need the cases that could be damaged in transit.
    const cases = FILTER_CASES.filter(({ isFragile }) => isFragile || !(isExpensive || isSecured))
    const results = cases.map(async ({ filter }) => ({ filter, matches: namesAt(await read(cluster, filter, `reader-${++lastId}`)) }))
    expect(await Promise.all(results)).toEqual(cases.map(({ filter, matches }) => ({ filter, matches })))
  })

  it('nodes count the values without fields, which do not match', async () => {
    const filter = ['value.country=DE']
    await Promise.all(READERS.filter(({ isExpensive }) => !isExpensive).map(({ read }, at) => read(cluster, filter, `undecodable-${at}`)))
    expect(await (await cluster.fetch(recordsPath(TOPIC, filter, { preview: '0' }))).json()).toMatchObject({ undecodable: 3 })
    const fromNodes = async (path: string): Promise<string> => {
      const responses = cluster.nodes.map((node) => fetch(cluster.url(path, node), { headers: { ...cluster.user?.headers } }))
      return (await Promise.all(responses.map(async (response) => (await response).text()))).join('\n')
    }
    const counts = { route: 0, queue: 0, webhook: 0 }
    const series = /^tidemark_filter_undecodable_total\{kind="(\w+)",group="undecodable-\d+".* (\d+)$/gm
    for (const [, kind, count] of (await fromNodes('/metrics')).matchAll(series)) counts[kind as keyof typeof counts] += Number(count)
    expect(counts).toEqual({ route: 3, queue: 3, webhook: 3 })
  })

  describe('malformed JSON', () => {
    const [topic, filter] = ['malformed', ['value.country=DE']]
    const values = ['{"country":"DE"}', '{"country":"DE","discount":NaN}', 'plain text', '{"country":"DE","last":true}']
    const FAILED = { code: 'SERIALIZATION_FAILED' }
    const matches = [{ offset: 0 }, { offset: 3 }]
    beforeAll(async () => {
      await cluster.createTopic(topic, { partitions: 1 })
      await cluster.tm.producer().send(
        topic,
        values.map((value, at) => ({ key: `k${at}`, value })),
      )
    })

    it('stops a consumer, an HTTP read and tidemark consume, unless they are told to skip it', async () => {
      const read = (onDecodeError: 'fail' | 'skip') =>
        Array.fromAsync(cluster.tm.consumer(topic, { start: 'earliest', end: 'now', filter, onDecodeError }), ({ offset }) => offset)
      await expect(read('fail')).rejects.toMatchObject({ ...FAILED, offset: 1n })
      expect(await read('skip')).toEqual([0n, 3n])
      await expect(pagesFrom(cluster, recordsPath(topic, filter))).rejects.toMatchObject(FAILED)
      const pages = await pagesFrom(cluster, recordsPath(topic, filter, { skipMalformed: 'true' }))
      expect(pages[0]).toMatchObject({ records: matches, undecodable: 2 })
      if (isSecured) return
      await expect(consumeTopic(cluster, topic, filter, '-e')).rejects.toMatchObject(FAILED)
      expect(await consumeTopic(cluster, topic, filter, '-e', '--skip-malformed')).toMatchObject(matches)
    })

    it('becomes a dead letter of a queue and of a webhook', async () => {
      const [jobs, stop, receiver] = [new Set<bigint>(), new AbortController(), await Receiver.start()]
      const queue = cluster.tm.queue(topic, { group: 'workers', filter })
      const work = queue.work(({ offset }) => void jobs.add(offset), { signal: stop.signal })
      await call(cluster, 'Push/CreateSubscription', { subscription: { name: 'hook', topic, url: receiver.url, filter }, fromStart: true })
      for (const group of ['workers', 'hook']) {
        await eventually(async () => expect(await cluster.tm.admin.queues.describe({ topic, group })).toMatchObject([{ startOffset: 4n }]))
        const letter = { origin: { offset: 1n }, reason: expect.stringContaining('malformed') }
        expect(await lettersOf(cluster.tm, { topic, group })).toMatchObject([letter])
      }
      stop.abort()
      await work
      expect(jobs).toEqual(new Set([0n, 3n]))
      expect(new Set(receiver.received.map(({ headers }) => headers['tidemark-offset']))).toEqual(new Set(['0', '3']))
    })

    it('blocks a route until its filter excludes the record', async () => {
      const { tm } = cluster
      await cluster.createTopic('german', { partitions: 1 })
      await tm.admin.routes.create('germany', { from: topic, to: 'german', filter, start: 'earliest' })
      await eventually(async () => expect(JSON.stringify(await tm.admin.routes.describe('germany'))).toMatch(/offset 1: .*malformed/))
      await eventually(async () => expect(await valuesOf(tm, 'german')).toEqual([values[0]]))
      await tm.admin.routes.update('germany', { filter: [...filter, 'key=k3'] })
      await eventually(async () => expect(await valuesOf(tm, 'german')).toEqual([values[0], values[3]]))
    })
  })

  it.for(READERS)('$name rejects invalid filters', async ({ read, isExpensive, isLenient }) => {
    const cases =
      isExpensive || isSecured ? INVALID_FILTERS.slice(0, 1) : INVALID_FILTERS.filter(({ wasValid }) => !(wasValid && isLenient))
    for (const { filter, error } of cases)
      await expect(read(cluster, filter, `reader-${++lastId}`), filter[0]).rejects.toMatchObject({
        code: 'INVALID_REQUEST',
        message: expect.stringContaining(error),
      })
  })

  it.skipIf(isSecured)(
    'tidemark consume -n counts matching records, and with a group commits no match that it has not printed',
    async () => {
      const filter = ['header.type=order.*']
      const flags = ['-g', 'printers', '--offset', 'start', '-n']
      const printed = [...(await consume(cluster, filter, ...flags, '2')), ...(await consume(cluster, filter, ...flags, '1'))]
      expect(namesAt(printed)).toEqual(['berlin', 'vienna', 'repeated'])
    },
  )
})
