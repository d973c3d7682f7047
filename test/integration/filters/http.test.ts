/** Cursors, scan limits, long polls and event streams of HTTP reads with a filter. */
import { beforeAll, describe, expect, it } from 'vitest'
import { SCAN_RECORDS_MAX } from '../../../broker/records/filtered-reader.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { eventsAt, offsetsOf, type Page, pageAt, pagesFrom, type Place, recordsPath, recordsUntil } from './filter-support.ts'
import { NEVER } from '../../support/timeouts.ts'

const FILTER = ['key=y']

/** Sends one record per character. The character is the record's key, so only `y` matches. */
async function send({ tm }: Deployment, topic: string, keys: string, partition = 0, value = 'v'): Promise<void> {
  await using producer = tm.producer({ compression: 'zstd' })
  await producer.send(
    topic,
    Array.from(keys, (key) => ({ key, value, partition })),
  )
}

function placesOf(records: readonly Place[]): string[] {
  return records.map(({ partition, offset }) => `${partition}:${offset}`)
}

function summaryOf({ records, next, hasMore }: Page): unknown[] {
  return [placesOf(records), offsetsOf(next.split('from=')[1]), hasMore]
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    return () => cluster.close()
  })

  it('a page ends at `limit` matches or after `scan` records, and its cursor passes the skipped records', async () => {
    await cluster.createTopic('pages', { partitions: 1 })
    await send(cluster, 'pages', 'nyynnnnnynn')
    const read = async (query: Record<string, string>) => (await pagesFrom(cluster, recordsPath('pages', FILTER, query))).map(summaryOf)
    expect(await read({})).toEqual([[['0:1', '0:2', '0:8'], '0:11', false]])
    expect(await read({ limit: '2' })).toEqual([
      [['0:1', '0:2'], '0:3', true],
      [['0:8'], '0:11', false],
    ])
    expect(await read({ scan: '4' })).toEqual([
      [['0:1', '0:2'], '0:4', true],
      [[], '0:8', true],
      [['0:8'], '0:11', false],
    ])
  })

  it.skipIf(isSecured)('a request examines a limited number of records, unless it is a long poll', async () => {
    await cluster.createTopic('long', { partitions: 1 })
    await send(cluster, 'long', `${'n'.repeat(SCAN_RECORDS_MAX + 5)}y`)
    expect(summaryOf(await pageAt(cluster, recordsPath('long', FILTER)))).toEqual([[], '0:100000', true])
    expect(summaryOf(await pageAt(cluster, recordsPath('long', FILTER, { wait: NEVER })))).toEqual([['0:100005'], '0:100006', false])
  })

  it.skipIf(isSecured)('a request examines a limited number of bytes, however well they compress', async () => {
    await cluster.createTopic('bulky', { partitions: 1 })
    await send(cluster, 'bulky', `${'n'.repeat(140)}y`, 0, 'x'.repeat(1_000_000))
    const pages = await pagesFrom(cluster, recordsPath('bulky', FILTER, { preview: '0' }))
    expect(pages.map(summaryOf)).toEqual([
      [[], '0:135', true],
      [['0:140'], '0:141', false],
    ])
  })

  it('a long poll keeps waiting through records that do not match, until a match or its deadline', async () => {
    await cluster.createTopic('polls', { partitions: 2 })
    await send(cluster, 'polls', 'nn')
    const poll = pageAt(cluster, recordsPath('polls', FILTER, { wait: NEVER }))
    expect(summaryOf(await pageAt(cluster, recordsPath('polls', FILTER, { wait: '50ms' })))).toEqual([[], '0:2,1:0', false])
    await send(cluster, 'polls', 'nnn', 1)
    await send(cluster, 'polls', 'y', 1)
    expect(summaryOf(await poll)).toEqual([['1:3'], '0:2,1:4', false])
  })

  it('a stream reports the cursor after skipped records, and resumes from any id without a gap or a repeat', async () => {
    await cluster.createTopic('events', { partitions: 2 })
    await send(cluster, 'events', 'nyny')
    await send(cluster, 'events', 'ynn', 1)
    const path = recordsPath('events', FILTER, { from: 'earliest' })
    const received: Place[] = []
    let lastId = ''
    // Reconnect after every record.
    while (received.length < 3)
      for await (const { id = lastId, data } of eventsAt(cluster, path, { 'last-event-id': lastId })) {
        lastId = id
        if (data !== undefined && received.push(JSON.parse(data) as Place) > 0) break
      }
    expect(placesOf(received).sort()).toEqual(['0:1', '0:3', '1:0'])
    await cluster.tm.admin.growTopic('events', 3)
    await send(cluster, 'events', 'n', 2)
    expect(await recordsUntil(eventsAt(cluster, path, { 'last-event-id': lastId }), '0:4,1:3,2:1')).toEqual([])
  })

  it('rejects parameters that would have no effect', async () => {
    await expect(pageAt(cluster, '/topics/pages/records?scan=5')).rejects.toThrow('scan applies only to a paginated read with a filter')
    await expect(pageAt(cluster, '/topics/pages/records?filter=')).rejects.toThrow('invalid filter condition ""')
    const raw = pageAt(cluster, recordsPath('pages', FILTER, { partition: '0', from: '0' }), { accept: 'application/octet-stream' })
    await expect(raw).rejects.toThrow('filter cannot be combined with application/octet-stream')
  })
})

it('a stream that only skips records survives a failover, and ends when its permission is revoked', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  await cluster.createTopic('orders', { partitions: 1 })
  const { headers } = await cluster.createUser('reader', [{ operation: 'read', topic: 'orders' }])
  const events = eventsAt(cluster, recordsPath('orders', FILTER), headers)
  await events.next()
  await send(cluster, 'orders', 'nn')
  await (await cluster.leaderOf('orders')).stop()
  await send(cluster, 'orders', 'nyn')
  const received: string[] = []
  for await (const { id, name, data } of events) {
    if (data !== undefined) received.push(name === 'error' ? (JSON.parse(data) as { code: string }).code : String(offsetsOf(id)))
    if (offsetsOf(id) === '0:5') await cluster.admin.admin.rules.remove([{ user: 'reader' }])
  }
  expect(received).toEqual(['0:4', 'TOPIC_AUTHORIZATION_FAILED'])
})
