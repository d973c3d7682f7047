/** Request bodies as real clients send them. Input is either understood or refused, never ignored. */
import { deflateSync, gzipSync } from 'node:zlib'
import { beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { post } from './http-support.ts'

const NDJSON = { 'content-type': 'application/x-ndjson' }
const GZIP = { 'content-encoding': 'gzip' }

const refused = (text: string, status = 400) => ({ status, body: { message: expect.stringContaining(text) } })

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  let topic: string
  let path: string
  let testCount = 0
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    return () => cluster.close()
  })
  beforeEach(async () => {
    topic = `input-${++testCount}`
    path = `/topics/${topic}/records`
    await cluster.createTopic(topic, { partitions: 1 })
  })

  const page = async () => (await (await cluster.fetch(path)).json()) as { records: { value: unknown }[] }
  const values = async (): Promise<unknown[]> => (await page()).records.map(({ value }) => value)

  it('refuses fields that would have no effect', async () => {
    const records = [{ value: 'a' }]
    expect(await post(cluster, path, { records, delay: '1h' })).toMatchObject(refused('set it in each record'))
    expect(await post(cluster, `${path}?delay=1h`, { records })).toMatchObject(refused('query parameter "delay"'))
    expect(await post(cluster, `/queues/${topic}/receive?max=5`, { group: 'g' })).toMatchObject(refused('query parameter "max"'))
    expect(await post(cluster, `/queues/${topic}/ack`, { receipt: 'a', receipts: [] })).toMatchObject(refused('not both'))
    expect(await values()).toEqual([])
    expect(await post(cluster, `${path}?source=shop`, { records, comment: 'ignored' })).toMatchObject({ status: 200 })
  })

  it('reads a small body whole if it spans two TLS records', async () => {
    const sent = Array.from({ length: 10 }, (_, at) => 'x'.repeat(16_360 + at))
    for (const value of sent) expect(await post(cluster, path, { value })).toMatchObject({ status: 200 })
    const stored = cluster.tm.consumer(topic, { start: 'earliest', end: 'now' })
    expect(await Array.fromAsync(stored, ({ raw }) => raw?.length)).toEqual(sent.map(({ length }) => length))
  })

  it('accepts a page of records from a read as the body of a write', async () => {
    await post(cluster, path, { value: 'a' })
    expect(await post(cluster, path, await page())).toMatchObject({ status: 200 })
    expect(await values()).toEqual(['a', 'a'])
  })

  it('treats null as not set, except for the value', async () => {
    const names = 'key keyBase64 value valueBase64 headers headersBase64 partition timestamp delay deliverAt'.split(' ')
    const unset = Object.fromEntries(names.map((name) => [name, null]))
    await post(cluster, path, { ...unset, records: null, value: 'a' })
    await post(cluster, path, { records: [{ ...unset, valueBase64: 'Yg==' }, unset], delay: null })
    expect(await values()).toEqual(['a', 'b', null])
    expect(await post(cluster, path, { valueBase64: null })).toMatchObject(refused('has no value'))
    const options = { max: null, wait: '20s', lease: null, attempts: null, ordering: null, start: null }
    const { body } = await post(cluster, `/queues/${topic}/receive`, { group: 'g', ...options })
    const receipt = (body as { jobs: { receipt: string }[] }).jobs[0]?.receipt
    const retried = await post(cluster, `/queues/${topic}/retry`, { receipt, receipts: null, after: null, reason: null })
    expect(retried).toEqual({ status: 200, body: { settled: 1 } })
  })

  it('skips blank lines in an upload, and counts them in line numbers', async () => {
    const answer = await post(cluster, path, '\ufeff\r\n{"value":"a"}\n \t\r\n\n{"value":"b"}\n  \nnonsense\n', NDJSON)
    expect(answer).toMatchObject({ status: 400, body: { line: 7, written: 2 } })
  })

  it('names the cause if the lines of an upload end with CR alone', async () => {
    expect(await post(cluster, path, '{"value":"a"}\r{"value":"b"}\r', NDJSON)).toMatchObject(refused('must end with LF or CRLF'))
  })

  it('decompresses the body on every route', async () => {
    await post(cluster, path, gzipSync('{"value":"a"}'), GZIP)
    await post(cluster, path, deflateSync('{"value":"b"}\n'), { ...NDJSON, 'content-encoding': 'Deflate' })
    expect(await values()).toEqual(['a', 'b'])
    const lines = Array.from({ length: 10_000 }, (_, value) => `{"value":${value}}\n`).join('')
    const twoMembers = Buffer.concat([gzipSync(lines), gzipSync(lines)])
    expect(await post(cluster, path, twoMembers, { ...NDJSON, ...GZIP })).toMatchObject({ status: 200, body: { written: 20_000 } })
    expect(await post(cluster, `/queues/${topic}/receive`, gzipSync('{"group":"g"}'), GZIP)).toMatchObject({ status: 200 })
    const relayed = `/nodes/${cluster.nodes.at(-1)?.nodeId}/tidemark.v1.Cluster/DescribeTopics`
    const described = await post(cluster, relayed, gzipSync(JSON.stringify({ topics: [topic] })), GZIP)
    expect(described).toMatchObject({ status: 200, body: { topics: [{ name: topic }] } })
  })

  it.each(['application/json', 'application/x-ndjson'])('refuses %s that cannot be decompressed or expands too much', async (type) => {
    const send = (body: Buffer, encoding = 'gzip') => post(cluster, path, body, { 'content-type': type, 'content-encoding': encoding })
    const whole = gzipSync('{"value":"a"}')
    expect(await send(whole, 'br')).toMatchObject(refused('"br" is not supported'))
    expect(await send(Buffer.from('{"value":"a"}'))).toMatchObject(refused('not valid gzip'))
    expect(await send(whole.subarray(0, -4))).toMatchObject(refused('unexpected end'))
    expect(await send(Buffer.concat([deflateSync('{"value":"a"}'), whole]), 'deflate')).toMatchObject(refused('data follows'))
    const megabyte = gzipSync(`${' '.repeat(1023)}\n`.repeat(1024))
    expect(await send(Buffer.concat(Array.from({ length: 100 }, () => megabyte)))).toMatchObject(refused('decompressed body', 413))
    expect(await values()).toEqual([])
  })
})
