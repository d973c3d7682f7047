/** The memory that incoming requests use is bounded, and open streams do not retain the events that they have delivered. */
import { once } from 'node:events'
import http from 'node:http'
import http2 from 'node:http2'
import https from 'node:https'
import { queryObjects } from 'node:v8'
import { gzipSync } from 'node:zlib'
import { beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { DescribeTopicsRequest } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { DelayRecordsRequest, SchedulesService } from '../../../protocol/gen/tidemark/v1/schedules.ts'
import { startTidemark } from '../../../testing/index.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { callGrpc, targetOf } from '../grpc-support.ts'
import { anonymous, call, post } from '../http/http-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

const [KIB, MIB] = [1024, 1024 * 1024]
const LIMITS = { produceInflightBytesMax: MIB, requestBytesMax: 4 * MIB }
const DESCRIBE_TOPICS = '/tidemark.v1.Cluster/DescribeTopics'

const times = <T>(length: number, make: () => T): T[] => Array.from({ length }, make)

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  let topic: string
  let path: string
  let testCount = 0
  beforeAll(async () => {
    cluster = await deploy({ shared: true, limits: LIMITS })
    return () => cluster.close()
  })
  beforeEach(async () => {
    topic = `memory-${++testCount}`
    path = `/topics/${topic}/records`
    await cluster.createTopic(topic, { partitions: 1 })
  })

  const relayed = (): string => `/nodes/${cluster.nodes.at(-1)?.nodeId}${path}`

  /** Opens a gRPC call and sends only the length prefix of a message of `bytes` bytes. `status` resolves with the status message. */
  function announce(method: string, bytes: number, isCompressed = false) {
    const session = http2.connect(cluster.url(''), { servername: 'localhost' })
    onTestFinished(() => session.destroy())
    const headers = { ':method': 'POST', ':path': method, 'content-type': 'application/grpc', 'grpc-encoding': 'gzip' }
    const stream = session.request({ ...headers, ...cluster.user?.headers }).on('error', () => {})
    const header = Buffer.of(Number(isCompressed), 0, 0, 0, 0)
    header.writeUInt32BE(bytes, 1)
    stream.resume().write(header)
    const status = new Promise<string>((resolve) => {
      const received = ({ 'grpc-message': message }: http2.IncomingHttpHeaders): void => {
        if (message !== undefined) resolve(decodeURI(String(message)))
      }
      stream.on('response', received).on('trailers', received)
    })
    return { stream, status }
  }

  it('writes concurrent HTTP uploads of every kind that together far exceed the budget', async () => {
    const record = { value: 'x'.repeat(100 * KIB) }
    const body = JSON.stringify({ records: [record, record, record] })
    const chunked = { method: 'POST', headers: { 'content-type': 'application/json' }, duplex: 'half' } as const
    const uploads = times(3, () => [
      post(cluster, path, body),
      post(cluster, relayed(), body),
      post(cluster, path, gzipSync(body), { 'content-encoding': 'gzip' }),
      post(cluster, path, `${JSON.stringify(record)}\n`.repeat(3), { 'content-type': 'application/x-ndjson' }),
      cluster.fetch(path, { ...chunked, body: new Blob([body]).stream() }),
    ])
    expect((await Promise.all(uploads.flat())).map(({ status }) => status)).toEqual(times(15, () => 200))
    expect(await post(cluster, path, { value: 'last' })).toMatchObject({ body: { offset: 45 } })
  })

  it('lets a client finish sending a body that a relayed node has refused', async () => {
    const headers = { 'content-type': 'application/json', ...cluster.user?.headers }
    const request = (cluster.isSecured ? https : http).request(cluster.url(relayed()), { method: 'POST', headers })
    const [[response]] = await Promise.all([once(request, 'response'), once(request.end(Buffer.alloc(32 * MIB)), 'finish')])
    expect((response as http.IncomingMessage).resume().statusCode).toBe(413)
  })

  it('refuses one of two gRPC messages that do not fit together, and serves the other', async () => {
    // An unknown field of 3 MiB, which a decoder skips.
    const message = Buffer.concat([Buffer.of(0xfa, 0x07, 0x80, 0x80, 0xc0, 0x01), Buffer.alloc(3 * MIB)])
    const calls = times(2, () => announce(DESCRIBE_TOPICS, message.length))
    for (const { stream } of calls) stream.write(message.subarray(0, -1))
    expect(await Promise.race(calls.map(({ status }) => status))).toMatch(/^BUSY/)
    for (const { stream } of calls) stream.end(message.subarray(-1))
    expect(await Promise.all(calls.map(({ status }) => status))).toContain('OK')
  })

  it('applies size limits to the decompressed gRPC message', async () => {
    const send = (message: Uint8Array): Promise<string> => {
      const compressed = gzipSync(message)
      const { stream, status } = announce(DESCRIBE_TOPICS, compressed.length, true)
      stream.end(compressed)
      return status
    }
    expect(await send(Buffer.alloc(5 * MIB))).toMatch(/^LIMIT_EXCEEDED/)
    expect(await send(DescribeTopicsRequest.encode(fromPartial(DescribeTopicsRequest, { topics: [topic] })).finish())).toBe('OK')
  })

  it('refuses a large request that needs no credentials before it has arrived', async () => {
    expect(await announce('/tidemark.v1.Access/Authenticate', MIB).status).toMatch(/^LIMIT_EXCEEDED.*at most 16384/)
    const { body } = await call(anonymous(cluster), 'Access/Authenticate', { password: { user: 'x'.repeat(20 * KIB) } })
    expect(body).toMatchObject({ message: expect.stringMatching(/^LIMIT_EXCEEDED/) })
  })

  it('refuses delayed records beyond the budget, and accepts them afterwards', async () => {
    const request = fromPartial(DelayRecordsRequest, {
      topic,
      records: [{ record: { value: Buffer.alloc(300 * KIB) }, due: { $case: 'delayMs', value: 3_600_000 } }],
    })
    const message = DelayRecordsRequest.encode(request).finish()
    const calls = times(8, () => announce(SchedulesService.delayRecords.path, message.length))
    // Hold back the last byte of each request and then send these bytes together, so that the calls overlap.
    await Promise.all(calls.map(({ stream }) => new Promise((resolve) => stream.write(message.subarray(0, -1), resolve))))
    for (const { stream } of calls) stream.end(message.subarray(-1))
    const statuses = await Promise.all(calls.map(({ status }) => status))
    expect(statuses).toContain('OK')
    expect(statuses).toContainEqual(expect.stringMatching(/^BUSY.*delayed records/))
    await expect(callGrpc(targetOf(cluster), SchedulesService.delayRecords, request)).resolves.toBeDefined()
  })

  it('retains no promises for the events that an open SSE stream has delivered', async () => {
    const STREAMS = 10
    const ROUNDS = 30
    const open = async () => (await cluster.fetch(path, { headers: { accept: 'text/event-stream' } })).body?.getReader()
    const readers = await Promise.all(times(STREAMS, open))
    const deliver = async (rounds: number): Promise<void> => {
      for (let round = 0; round < rounds; round++) {
        await cluster.tm.producer().send(topic, { value: 'x' })
        for (const reader of readers) while (!Buffer.from((await reader?.read())?.value).includes('data:')) continue
      }
    }
    // Counts the live promises. `queryObjects` runs a full garbage collection first.
    const liveCount = (): number => queryObjects(Promise, { format: 'count' })
    await deliver(2)
    const before = liveCount()
    await deliver(ROUNDS)
    expect(liveCount() - before).toBeLessThan((STREAMS * ROUNDS) / 2)
    for (const reader of readers) await reader?.cancel()
  })
})

it('sends the response headers of a quorum stream at once, so that the sender need not retain its messages', async () => {
  await using node = await startTidemark()
  const session = http2.connect(`http://${node.address}`)
  const stream = session.request({ ':method': 'POST', ':path': '/tidemark.v1.Quorum/Send', 'content-type': 'application/grpc' })
  const [headers] = await once(stream, 'response').finally(() => session.destroy())
  expect(headers).not.toHaveProperty('grpc-status')
})
