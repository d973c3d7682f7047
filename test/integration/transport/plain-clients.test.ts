/** Behaviour with default settings, as seen by a generated gRPC client or a first-time user. */
import * as grpc from '@grpc/grpc-js'
import { afterEach, expect, it } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { memoryQuorum, startNode } from '../../../broker/node/server.ts'
import { connect } from '../../../client/index.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { readLastOffset } from '../../../protocol/records/batch-header.ts'
import { FetchRequest, type FetchResponse, LogService } from '../../../protocol/gen/tidemark/v1/log.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { freePort } from '../../support/node-process.ts'
import { startTidemark } from '../../../testing/index.ts'
import { MemoryFiles } from '../../../testing/memory-files.ts'
import { fromPartial } from '../../support/partial-messages.ts'

const clients: grpc.Client[] = []
afterEach(() => {
  for (const client of clients.splice(0)) client.close()
})

interface FetchOptions {
  readonly partitions: { topic: string; offset?: number }[]
  readonly maxBytes?: number
}
type Fetch = (request: FetchOptions) => Promise<FetchResponse>

function plainClient(address: string, options: grpc.ChannelOptions = {}): Fetch {
  const client = new grpc.Client(address, grpc.credentials.createInsecure(), options)
  clients.push(client)
  const { path, requestSerialize, responseDeserialize } = LogService.fetch
  return (request) =>
    new Promise((resolve, reject) => {
      client.makeUnaryRequest(path, requestSerialize, responseDeserialize, fromPartial(FetchRequest, request), (error, response) => {
        if (error === null && response !== undefined) resolve(response)
        else reject(error ?? new Error('no answer'))
      })
    })
}

it('a gRPC client with default settings reads a topic larger than its message size limit', async () => {
  await using node = await startTidemark()
  await using tm = await connect(node.address)
  await tm.admin.createTopic('t', { partitions: 1 })
  await tm.producer().send(
    't',
    Array.from({ length: 100 }, () => ({ value: Buffer.alloc(100_000) })),
  )
  const fetch = plainClient(node.address)
  let offset = 0
  while (offset < 100) {
    const { partitions } = await fetch({ partitions: [{ topic: 't', offset }] })
    const last = splitBatches(Buffer.from(partitions[0]?.batches ?? [])).at(-1)
    offset = readLastOffset(last as Buffer) + 1
  }
  expect(offset).toBe(100)
})

it('a default gRPC client rejects an oversized record and reports both sizes, and receives it with a higher limit', async () => {
  await using node = await startTidemark()
  await using tm = await connect(node.address)
  await tm.admin.createTopic('large', { partitions: 1, configs: { 'max.message.bytes': '8MiB' } })
  await tm.producer().send('large', { value: Buffer.alloc(5_000_000) })
  const partitions = [{ topic: 'large' }]
  await expect(plainClient(node.address)({ partitions })).rejects.toMatchObject({
    code: grpc.status.RESOURCE_EXHAUSTED,
    details: expect.stringMatching(/larger than max \(50\d{5} vs 4194304\)/),
  })
  const fetch = plainClient(node.address, { 'grpc.max_receive_message_length': -1 })
  for (const maxBytes of [0, 1])
    expect((await fetch({ partitions, maxBytes })).partitions[0]?.batches.length, `max_bytes ${maxBytes}`).toBeGreaterThan(5_000_000)
  const read = await Array.fromAsync(tm.consumer('large', { start: 'earliest', end: 'now' }))
  expect(read.map(({ value }) => value?.length)).toEqual([5_000_000])
})

it('the error for an unreachable advertised address names the `advertise` setting', async () => {
  const config = defaultNodeConfig({
    dataDir: '/data',
    listen: [{ host: '127.0.0.1', port: 0 }],
    advertise: [{ host: '127.0.0.1', port: await freePort() }],
    limits: { diskMinFreeBytes: 0 },
  })
  const node = await startNode(config, { ...nodeRuntime(), files: new MemoryFiles() }, { quorumStore: memoryQuorum() })
  const tm = await connect(`127.0.0.1:${node.port}`)
  await tm.admin.createTopic('t', { partitions: 1 })
  const where = new RegExp(`127.0.0.1:${config.advertise[0]?.port} cannot be reached \\(ECONNREFUSED\\); .*\`advertise\``)
  await expect(tm.producer({ deliveryTimeout: '1s' }).send('t', { value: 'x' })).rejects.toThrow(where)
  await expect(Array.fromAsync(tm.consumer('t', { start: 'earliest', stallTimeout: '1s' }))).rejects.toThrow(where)
  await tm.close()
  await node.close()
})
