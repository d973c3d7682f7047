/** Pushed responses, with which a node sends new records to a consumer without waiting for its next request. */
import http2 from 'node:http2'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { createGrpcTransport } from '../../../client/transport/grpc-transport.ts'
import { messageFrame } from '../../../protocol/grpc/direct-stream.ts'
import { type FetchRequestMessage, type FetchResponseMessage, logService } from '../../../protocol/grpc/log-codec.ts'
import { readBaseOffset } from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { nodeClock } from '../../../runtime/node.ts'
import { NEVER, NEVER_MS } from '../../support/timeouts.ts'
import { type Deployment, eventually, shareCluster, TOPOLOGIES } from '../topologies.ts'

const VALUE = 'x'.repeat(1000)
let topicCount = 0

async function createTopic(cluster: Deployment) {
  const topic = `pushed-${topicCount++}`
  await cluster.createTopic(topic, { partitions: 1 })
  const producer = cluster.tm.producer({ compression: 'none' })
  const send = (value = VALUE) => producer.send(topic, { value })
  // The leader serves fetches once it has committed a record.
  await send()
  return { topic, send }
}

/** Summarizes a response as `pushed 1 2` or `last NOT_LEADER`. */
function summaryOf({ pushed, partitions }: FetchResponseMessage): string {
  const parts = partitions.map(({ error, batches }) => error?.code ?? batches.flatMap(splitBatches).map((batch) => readBaseOffset(batch)))
  return [pushed === true ? 'pushed' : 'last', ...parts.flat()].join(' ')
}

/** Parks a fetch at offset 1 of a new topic. */
async function parkFetch(cluster: Deployment, fields: Partial<FetchRequestMessage> = {}, { direct = true, user = cluster.user } = {}) {
  const { topic, send } = await createTopic(cluster)
  const leader = await cluster.leaderOf(topic)
  const transport = createGrpcTransport(nodeClock, { direct, tls: cluster.security.tls })
  onTestFinished(() => transport.close())
  const responses: string[] = []
  const stream = transport
    .connection(leader.address)
    .openFetch(
      { message: (response) => responses.push(summaryOf(response)), closed: ({ code }) => responses.push(code) },
      user?.headers.authorization,
    )
  const entry = { topic, topicId: Buffer.alloc(0), partition: 0, leaderEpochPlusOne: 0, lastEpochPlusOne: 0, suspect: false, maxBytes: 0 }
  const request = { correlationId: 1, maxWaitMs: NEVER_MS, minBytes: 1, maxBytes: 0, partitions: [{ ...entry, offset: 1 }] }
  const untilParked = (count: number): Promise<void> =>
    eventually(async () => {
      const metrics = await fetch(cluster.url('/metrics', leader), { headers: { ...cluster.user?.headers } })
      expect(await metrics.text()).toContain(`\ntidemark_fetch_parked ${count}\n`)
    })
  await untilParked(0)
  stream.send({ ...request, pushBytes: 1_000_000, pushMs: NEVER_MS, ...fields })
  await untilParked(1)
  const next = async (): Promise<string | undefined> => {
    await eventually(async () => expect(responses).not.toEqual([]))
    return responses.shift()
  }
  return { topic, leader, stream, request, send, untilParked, next, produce: (value?: string) => send(value).then(next) }
}

/** Starts a consumer, and produces until it has received a pushed response. */
async function startConsumer(cluster: Deployment, prefetchBytes = 1_000_000) {
  const { topic, send } = await createTopic(cluster)
  const decode = vi.spyOn(logService.fetchStream, 'responseDeserialize')
  onTestFinished(() => decode.mockRestore())
  const consumer = (await cluster.connect()).consumer(topic, { start: 'latest', maxWait: NEVER, prefetchBytes })
  await consumer.positions()
  const messages = consumer[Symbol.asyncIterator]()
  const read = async (): Promise<number> => Number((await messages.next()).value?.offset)
  const responses = (): FetchResponseMessage[] => decode.mock.results.map(({ value }) => value as FetchResponseMessage)
  let end = 1
  while (responses().at(-1)?.pushed !== true) {
    expect(end).toBeLessThan(200)
    await send()
    expect(await read()).toBe(end++)
  }
  decode.mockClear()
  const expectOffsets = async (from: number, to: number): Promise<void> => {
    for (let offset = from; offset < to; offset++) expect(await read()).toBe(offset)
  }
  return { topic, consumer, send, end, responses, expectOffsets }
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const cluster = shareCluster(deploy)

  describe('a node', () => {
    it.each([
      ['push_bytes', { pushBytes: 2500 }, true],
      ['push_bytes on a gRPC stream', { pushBytes: 2500 }, false],
      ['max_bytes', { maxBytes: 2500 }, true],
    ])('pushes each batch once, up to %s', async (_limit, fields, direct) => {
      const { produce } = await parkFetch(cluster(), fields, { direct })
      expect([await produce(), await produce(), await produce()]).toEqual(['pushed 1', 'pushed 2', 'last 3'])
    })

    it.each([
      ['to an older client', { pushBytes: undefined, pushMs: undefined }],
      ['after push_ms', { pushMs: 0 }],
      ['with min_bytes', { minBytes: 2 }],
    ])('does not push %s', async (_when, fields) => {
      const { produce } = await parkFetch(cluster(), fields)
      expect(await produce()).toBe('last 1')
    })

    it('stops pushing when the stream has a newer request', async () => {
      const { produce, stream, request, next } = await parkFetch(cluster())
      expect(await produce()).toBe('pushed 1')
      stream.send({ ...request, correlationId: 2 })
      expect([await next(), await produce()]).toEqual(['last 1', 'last 2'])
    })

    it('ends the fetch when the topic is deleted', async () => {
      const { topic, produce, next } = await parkFetch(cluster())
      expect(await produce()).toBe('pushed 1')
      await cluster().admin.admin.deleteTopic(topic)
      expect(await next()).toMatch(/^last UNKNOWN_/)
    })

    it('stops pushing to a client that does not read', async () => {
      const { leader, request, send, untilParked } = await parkFetch(cluster(), { pushBytes: 0 })
      const session = http2.connect(cluster().url('', leader)).on('error', () => {})
      onTestFinished(() => session.destroy())
      const { path, requestSerialize } = logService.fetchStream
      const call = session.request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc', ...cluster().user?.headers })
      call.on('error', () => {})
      call.write(Buffer.concat(messageFrame(requestSerialize, { ...request, pushBytes: 2_000_000, pushMs: NEVER_MS })))
      await untilParked(2)
      await send(VALUE.repeat(500))
      await untilParked(1)
      await send()
      await untilParked(0)
    })

    if (!isSecured) return

    it('ends the fetch when the leader changes', async () => {
      const { topic, leader, produce, next } = await parkFetch(cluster())
      expect(await produce()).toBe('pushed 1')
      await cluster().admin.admin.cluster.reassign(topic, 0, [leader.nodeId === 2 ? 3 : 2])
      expect(await next()).toBe('last NOT_LEADER')
    })

    it('ends the fetch when the permission is revoked', async () => {
      const user = await cluster().createUser('revoked', [{ operation: 'read', topic: '*' }])
      const { produce, next } = await parkFetch(cluster(), {}, { user })
      expect(await produce()).toBe('pushed 1')
      await cluster().admin.admin.rules.remove([{ user: user.name }])
      expect(await next()).toBe('last TOPIC_AUTHORIZATION_FAILED')
    })

    it('does not push beyond the quota', async () => {
      await cluster().admin.admin.quotas.set({ user: 'limited' }, { consume: 2000 })
      const user = await cluster().createUser('limited', [{ operation: 'read', topic: '*' }])
      const { produce } = await parkFetch(cluster(), {}, { user })
      expect([await produce(), await produce(VALUE.repeat(500))]).toEqual(['pushed 1', 'last 2'])
    })
  })

  describe('a consumer that receives pushed responses', () => {
    it('continues at the offset of a seek', async () => {
      const { topic, consumer, send, end, expectOffsets } = await startConsumer(cluster())
      consumer.pause()
      await consumer.seek({ topic, partition: 0, offset: 0n })
      await send()
      consumer.resume()
      await send()
      await expectOffsets(0, end + 2)
    })

    it('fetches each record once across a pause', async () => {
      const { consumer, send, end, responses, expectOffsets } = await startConsumer(cluster())
      consumer.pause()
      for (let count = 0; count < 5; count++) await send()
      consumer.resume()
      await send()
      await expectOffsets(end, end + 6)
      expect(responses().map(summaryOf).join(' ').match(/\d+/g)).toHaveLength(6)
    })

    it('stays within prefetchBytes while the application is busy', async () => {
      const { send, end, responses, expectOffsets } = await startConsumer(cluster(), 5000)
      for (let count = 0; count < 20; count++) await send()
      expect(responses().length).toBeLessThanOrEqual(6)
      await expectOffsets(end, end + 20)
    })
  })
})
