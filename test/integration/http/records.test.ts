/** Writing and reading records over plain HTTP. */
import http from 'node:http'
import https from 'node:https'
import { beforeAll, describe, expect, it } from 'vitest'
import { AS_ADMIN } from '../auth/auth-support.ts'
import { valuesIn } from '../cluster-support.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { anonymous, call, type Endpoint, post, via } from './http-support.ts'
import { NEVER } from '../../support/timeouts.ts'

interface Page {
  readonly records: readonly { readonly partition: number; readonly offset: number; readonly value: unknown }[]
  readonly next: string
}

async function createTopic(endpoint: Endpoint, name: string, topic: object = {}): Promise<void> {
  const { body } = await call(endpoint, 'Cluster/CreateTopics', { topics: [{ name, partitions: 1, ...topic }] })
  expect(body).toEqual({ topics: [expect.not.objectContaining({ error: expect.anything() })] })
}

async function get(endpoint: Endpoint, path: string, headers: Readonly<Record<string, string>> = {}): Promise<Page> {
  const response = await endpoint.fetch(path, { headers })
  expect(response.status, path).toBe(200)
  return (await response.json()) as Page
}

const values = ({ records }: Page): unknown[] => records.map(({ value }) => value)

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    return () => cluster.close()
  })

  it('writes one record or several, and reads them page by page', async () => {
    await createTopic(cluster, 'orders')
    const one = { key: 'c1', value: { total: 9 }, headers: { trace: 'a' }, timestamp: '2026-12-01' }
    expect(await post(cluster, '/topics/orders/records', one)).toEqual({ status: 200, body: { partition: 0, offset: 0 } })
    const several = await post(cluster, '/topics/orders/records', { records: [{ value: 'two' }, { value: 3 }, { key: 'c1', value: null }] })
    expect(several.body).toEqual({ records: [1, 2, 3].map((offset) => ({ partition: 0, offset })) })
    const first = await get(cluster, '/topics/orders/records?limit=2')
    expect(first.records).toMatchObject([
      { partition: 0, offset: 0, ...one, timestamp: Date.UTC(2026, 11, 1) },
      { offset: 1, value: 'two' },
    ])
    const second = await get(cluster, first.next)
    expect(values(second)).toEqual(['3', null])
    expect(await get(cluster, second.next)).toEqual({ records: [], next: second.next })
    expect(values(await get(cluster, '/topics/orders/records?from=3'))).toEqual([null])
    expect(values(await get(cluster, '/topics/orders/records?from=latest'))).toEqual([])
    expect(values(await get(cluster, '/topics/orders/records?from=2026-12-02'))).toEqual(['two', '3', null])
  })

  it('delays records', async () => {
    await createTopic(cluster, 'later')
    const records = [{ value: 'd', delay: '1h' }, { value: 'a' }, { value: 'c', deliverAt: '2001-01-01' }]
    const { status, body } = await post(cluster, '/topics/later/records', { records })
    expect({ status, body }).toEqual({
      status: 200,
      body: { records: [{ deliverAt: expect.any(Number) }, { partition: 0, offset: 0 }, { partition: 0, offset: 1 }] },
    })
    expect((await post(cluster, '/topics/later/records', { value: 'b', delay: '200ms' })).status).toBe(200)
    await expect.poll(async () => values(await get(cluster, '/topics/later/records'))).toEqual(['a', 'c', 'b'])
    expect((await post(cluster, '/topics/later/records', { value: 'x', delay: '-5m' })).body).toMatchObject({
      code: 'USAGE',
      message: expect.stringMatching(/delay is "-5m": it must not be negative/),
    })
  })

  it('preserves digits and bytes, and accepts its own output as input', async () => {
    await createTopic(cluster, 'exact')
    const text = '{"id":12345678901234567890,"price":1.10,"list":[1e400]}'
    await post(cluster, '/topics/exact/records', `{"value":${text}}`)
    await post(cluster, '/topics/exact/records', {
      valueBase64: '/wAB',
      keyBase64: 'gA==',
      headersBase64: { h: ['/w=='] },
      headers: { t: ['a', null] },
    })
    await post(cluster, '/topics/exact/records', { value: '{"pretty":\n  "json"}' })
    const response = await (await cluster.fetch('/topics/exact/records')).text()
    expect(response).toContain(`"value":${text}`)
    const { records } = JSON.parse(response) as Page
    expect(records[1]).toMatchObject({ valueBase64: '/wAB', keyBase64: 'gA==', headersBase64: { h: '/w==' }, headers: { t: ['a', null] } })
    expect(records[2]?.value).toEqual({ pretty: 'json' })
    const copied = await post(cluster, '/topics/exact/records', response.replace(/"next".*/, '"records_":0}').replace(',"records_":0', ''))
    expect(copied.status).toBe(200)
    const copies = await (await cluster.fetch('/topics/exact/records?from=3')).text()
    expect(copies).toContain(`"value":${text}`)
    expect((JSON.parse(copies) as Page).records).toEqual(records.map((record) => ({ ...record, offset: record.offset + 3 })))
  })

  it('truncates long values with `preview`', async () => {
    await createTopic(cluster, 'long')
    await post(cluster, '/topics/long/records', { records: [{ value: 'grün und blau' }, { value: { a: 1 } }, { value: null }] })
    const page = await (await cluster.fetch('/topics/long/records?from=earliest&preview=3')).json()
    const { records, next } = page as Page & { readonly next: string }
    expect(records).toMatchObject([
      { value: 'gr', valueBytes: 14 },
      { value: '{"a', valueBytes: 7 },
      { value: null, valueBytes: 0 },
    ])
    expect(next).toBe(`/topics/long/records?preview=3&partition=all&from=0:3@${(await cluster.tm.admin.describeTopic('long')).topicId}`)
  })

  it('returns a single raw value, as an attachment for browsers', async () => {
    await createTopic(cluster, 'pictures')
    const bytes = Buffer.from(Array.from({ length: 300_000 }, (_, at) => at % 251))
    const records = [{ value: 'first' }, { valueBase64: bytes.toString('base64') }, { value: null }]
    await post(cluster, '/topics/pictures/records', { records })
    const ask = (query: string): Promise<Response> =>
      cluster.fetch(`/topics/pictures/records?${query}`, { headers: { accept: 'application/octet-stream' } })
    const picture = await ask('partition=0&from=1')
    expect(Buffer.from(await picture.arrayBuffer()).equals(bytes)).toBe(true)
    expect(Object.fromEntries(picture.headers)).toMatchObject({ 'content-disposition': 'attachment', 'x-content-type-options': 'nosniff' })
    expect(await (await ask('partition=0&from=2')).text()).toBe('')
    expect(await (await ask('partition=0&from=3')).json()).toMatchObject({ code: 'OFFSET_OUT_OF_RANGE' })
    for (const query of ['', 'partition=0', 'from=1', 'partition=0&from=-1h']) expect((await ask(query)).status, query).toBe(400)
  })

  it('reports the index of an invalid record, and writes no record of the request', async () => {
    await createTopic(cluster, 'batches')
    const many = Array.from({ length: 10_000 }, (_, value) => ({ value }) as object)
    const wrong: [record: unknown, status: number, message: string][] = [
      [{ valeu: 1 }, 400, 'did you mean value?'],
      [{ key: 'a' }, 400, 'no value'],
      [{ value: 1, partition: 7 }, 404, 'no partition 7, only 0 to 0'],
      [{ value: 'x'.repeat(1_100_000) }, 413, 'max.message.bytes'],
      [{ value: 1, timestamp: 1_797_292_800 }, 400, 'seconds'],
      [{ value: 1, timestamp: '2099-01-01' }, 400, 'ahead of'],
      [{ valueBase64: '*' }, 400, 'not base64'],
      [7, 400, 'a record must be an object'],
    ]
    for (const [record, status, message] of wrong) {
      const answer = await post(cluster, '/topics/batches/records', { records: many.with(7777, record as object) })
      expect(answer, message).toMatchObject({ status, body: { message: expect.stringContaining(message), index: 7777, written: 0 } })
    }
    expect((await get(cluster, '/topics/batches/records')).records).toEqual([])
    expect(await post(cluster, '/topics/batches/records', { records: many })).toMatchObject({ status: 200 })
  })

  it('writes an NDJSON upload up to the first invalid line', async () => {
    await createTopic(cluster, 'lines', { partitions: 3 })
    const lines = Array.from({ length: 20_000 }, (_, number) => JSON.stringify({ key: `k${number}`, value: { number } }))
    const send = (text: string) => post(cluster, '/topics/lines/records', text, { 'content-type': 'application/x-ndjson' })
    const { status, body } = await send(`${lines.join('\r\n')}\n\n`)
    const { written, partitions } = body as { written: number; partitions: { records: number; firstOffset: number; lastOffset: number }[] }
    expect([status, written, partitions.length]).toEqual([200, 20_000, 3])
    for (const { records, firstOffset, lastOffset } of partitions) expect([firstOffset, lastOffset]).toEqual([0, records - 1])
    const failed = await send(lines.with(15_000, '{"value":').join('\n'))
    expect(failed).toMatchObject({ status: 400, body: { line: 15_001, written: 15_000, message: expect.stringContaining('invalid JSON') } })
    expect(await valuesIn(cluster.tm, 'lines')).toHaveLength(35_000)
  })

  it('long-polls for records, and an interrupted SSE stream resumes without a gap', async () => {
    await createTopic(cluster, 'chat', { partitions: 2 })
    const write = (value: string) => post(cluster, '/topics/chat/records', { value, key: value })
    const waiting = get(cluster, `/topics/chat/records?from=latest&wait=${NEVER}`)
    // `latest` skips records that arrive before the read request, so write until the read returns.
    const first = { page: undefined as Page | undefined }
    void waiting.then((page) => Object.assign(first, { page }))
    while (first.page === undefined) await write('hello')
    expect(new Set(values(await waiting))).toEqual(new Set(['hello']))

    const received: string[] = []
    const listen = async (id: string | undefined, count: number): Promise<string> => {
      const headers = { accept: 'text/event-stream', ...(id !== undefined && { 'last-event-id': id }) }
      const cut = new AbortController()
      const response = await cluster.fetch('/topics/chat/records', { headers, signal: cut.signal })
      expect(response.status).toBe(200)
      let [text, last, left] = ['', id ?? '', count]
      for await (const chunk of (response.body as ReadableStream<Uint8Array<ArrayBuffer>>).pipeThrough(new TextDecoderStream())) {
        const events = `${text}${chunk}`.split('\n\n')
        text = events.pop() ?? ''
        for (const event of events) {
          last = /^id: (.*)$/m.exec(event)?.[1] ?? last
          const data = /^data: (.*)$/m.exec(event)?.[1]
          if (data !== undefined) {
            received.push((JSON.parse(data) as { value: string }).value)
            left--
          }
          if (left === 0) break
        }
        if (left === 0) break
      }
      cut.abort()
      return last
    }
    let place = await listen(undefined, 0)
    const sent = Array.from({ length: 50 }, (_, number) => `m${number}`)
    for (const value of sent.slice(0, 25)) await write(value)
    place = await listen(place, 7)
    place = await listen(place, 18)
    const rest = listen(place, 25)
    for (const value of sent.slice(25)) await write(value)
    await rest
    expect(received.toSorted()).toEqual(sent.toSorted())
  })

  it('with if-match, writes only if the partition ends at that offset', async () => {
    await createTopic(cluster, 'ledger')
    const write = (offset: string) => post(cluster, '/topics/ledger/records', { value: 'x' }, { 'if-match': offset })
    expect(await write('0')).toMatchObject({ status: 200, body: { offset: 0 } })
    expect(await write('0')).toMatchObject({
      status: 409,
      body: { code: 'UNEXPECTED_OFFSET', message: 'ledger-0 ends at offset 1, expected 0' },
    })
    const race = await Promise.all(Array.from({ length: 20 }, () => write('"1"')))
    expect(race.filter(({ status }) => status === 200)).toHaveLength(1)
  })

  it('writes and reads the records of every partition through every node', async () => {
    const cluster = await deploy({ failover: true })
    const nodes = cluster.nodes.map((node) => via(cluster, node))
    await createTopic(cluster, 'spread', { partitions: 6, replicas: nodes.length })
    const keys = Array.from({ length: 60 }, (_, number) => `key-${number}`)
    for (const [at, node] of nodes.entries()) {
      const records = keys.filter((_, number) => number % nodes.length === at).map((key) => ({ key, value: key }))
      expect((await post(node, '/topics/spread/records', { records })).status).toBe(200)
    }
    const places = new Map<unknown, number>()
    for (const node of nodes) {
      const page = await get(node, '/topics/spread/records')
      expect(new Set(values(page))).toEqual(new Set(keys))
      expect(page.records).toHaveLength(keys.length)
      for (const { value, partition } of page.records) places.set(value, partition)
      expect((await get(node, page.next)).records).toEqual([])
    }
    expect(new Set(places.values()).size).toBe(6)
    const { tm } = cluster
    // The client library selects the same partition for a key as the HTTP API did.
    for (const key of keys.slice(0, 10))
      expect((await tm.producer().send('spread', { key, value: 'again' })).partition).toBe(places.get(key))
  })

  it('explains why a URL is invalid, even to a client that is still sending its body', async () => {
    await createTopic(cluster, 'queries')
    const wrong: [path: string, status: number, message: string][] = [
      ['/topics/none/records', 404, 'none'],
      ['/topics/queries/records?form=1', 400, 'expected one of from, partition, limit, wait'],
      ['/topics/queries/records?from=yesterday', 400, 'earliest, latest'],
      ['/topics/queries/records?from=99', 400, '99'],
      ['/topics/queries/records?partition=4', 404, 'only 0 to 0'],
      ['/topics/queries/records?limit=0', 400, 'from 1 to 10000'],
      ['/topics/%zz/records', 400, 'invalid percent-encoding'],
      ['/nothing', 404, 'no route for /nothing'],
    ]
    for (const [path, status, message] of wrong) {
      const response = await cluster.fetch(path)
      expect([response.status, await response.text()], path).toEqual([status, expect.stringContaining(message)])
    }
    const large = await post(cluster, '/topics/queries/records', Buffer.alloc(17 * 1024 * 1024, 0x20))
    expect(large).toMatchObject({ status: 413, body: { code: 'LIMIT_EXCEEDED' } })
    const status = await new Promise((resolve, reject) => {
      const request = (cluster.isSecured ? https : http).request(cluster.url('/topics/none/records'), {
        method: 'POST',
        headers: { ...cluster.user?.headers, 'content-type': 'application/json' },
      })
      request.on('response', (response) => resolve(response.resume().statusCode)).on('error', reject)
      const piece = Buffer.alloc(1024 * 1024, 0x20)
      for (let count = 0; count < 40; count++) request.write(piece)
    })
    expect(status).toBe(404)
  })
})

// Runs only on the secured cluster, because a node without authentication has no users.
it('requires permissions on the topic', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  await cluster.createTopic('mine')
  const { headers: showing } = await cluster.createUser('writer', [{ operation: 'write', topic: 'mine' }])
  expect((await post(anonymous(cluster), '/topics/mine/records', { value: 1 })).status).toBe(401)
  expect((await post(cluster, '/topics/mine/records', { value: 1 }, showing)).status).toBe(200)
  expect(await post(cluster, '/topics/other/records', { value: 1 }, showing)).toMatchObject({
    status: 403,
    body: { code: 'TOPIC_AUTHORIZATION_FAILED' },
  })
  expect((await cluster.fetch('/topics/mine/records', { headers: showing })).status).toBe(403)
  expect(values(await get(cluster, '/topics/mine/records', AS_ADMIN))).toEqual(['1'])
  expect((await post(cluster, '/topics/__audit/records', { value: 1 }, AS_ADMIN)).status).toBe(400)
})
