/** gRPC API calls as JSON over HTTP. */
import { beforeAll, describe, expect, it } from 'vitest'
import { GRPC_PERMISSIONS } from '../../../broker/api/methods.ts'
import { ErrorDetail } from '../../../protocol/gen/tidemark/v1/errors.ts'
import { DescribeTopicsRequest, DescribeTopicsResponse } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { ADMIN, AS_ADMIN } from '../auth/auth-support.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { anonymous, call } from './http-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    return () => cluster.close()
  })

  it('creates, describes and deletes a topic', async () => {
    const created = await call(cluster, 'Cluster/CreateTopics', { topics: [{ name: 'orders', partitions: 2 }] })
    expect(created).toMatchObject({ status: 200, body: { topics: [{ name: 'orders' }] } })
    const described = await call(cluster, 'Cluster/DescribeTopics', { topics: ['orders', 'none'] })
    const leader = async (partition: number) => (await cluster.leaderOf('orders', partition)).nodeId
    expect(described.body).toMatchObject({
      topics: [
        {
          name: 'orders',
          partitions: [
            { partition: 0, leader: await leader(0) },
            { partition: 1, leader: await leader(1) },
          ],
        },
        { name: 'none', error: { code: 'UNKNOWN_TOPIC' } },
      ],
    })
    expect((await call(cluster, 'Cluster/DeleteTopics', { names: ['orders'] })).status).toBe(200)
    const { topics } = (await call(cluster, 'Cluster/DescribeTopics', { all: true })).body as { topics: { internal: boolean }[] }
    expect(topics.filter(({ internal }) => !internal)).toEqual([])
  })

  it('serves every unary client call, and no streaming or inter-node call', async () => {
    const calls = [...Object.keys(GRPC_PERMISSIONS), 'Access/Authenticate']
    const streams = calls.filter((name) => name.endsWith('Stream'))
    for (const name of calls) {
      const { status, body } = await call(cluster, name, name === 'Groups/Heartbeat' ? { group: 'g', memberId: 'm' } : {})
      if (streams.includes(name))
        expect(body, name).toMatchObject({ code: 'unimplemented', message: expect.stringContaining('is a streaming method') })
      else expect([status, body], name).not.toEqual([501, expect.anything()])
    }
    for (const name of [
      'Controller/AlterAccess',
      'Controller/CommitArchives',
      'Controller/RestoreMetadata',
      'ArchiveReports/ReportArchive',
      'MirrorNodes/SyncMirrorGroups',
      'ExchangeNodes/CallQueueHome',
      'Quorum/Send',
      'Replica/Fetch',
      'QueueCoordinator/List',
      'TransactionCoordinator/WriteMarkers',
      'Cluster/Nothing',
      'constructor',
    ])
      expect(await call(cluster, name, {}), name).toMatchObject({ status: 501, body: { code: 'unimplemented' } })
  })

  it('refuses an empty selection, which protobuf would turn into all', async () => {
    const requests = [
      ['Queues/PurgeQueues', { topic: 'a', group: 'a', partitions: [] }],
      ['Queues/ResetQueue', { topic: 'a', group: 'a', latest: true, partitions: [] }],
      ['Groups/ResetOffsets', { group: 'a', shift: 1, topics: [] }],
      ['Groups/DeleteOffsets', { group: 'a', topics: [{ topic: 'a', partitions: [] }] }],
      ['Cluster/ElectLeaders', { topics: [] }],
      ['Cluster/Reassign', { choice: { topics: [] } }],
      ['Mirrors/PromoteMirror', { name: 'a', topics: [] }],
      ['Access/RemoveRules', { filters: [{}] }],
    ] as const
    const refused = { status: 400, body: { message: expect.stringMatching(/empty list|without fields/) } }
    for (const [name, request] of requests) expect(await call(cluster, name, request), name).toMatchObject(refused)
  })

  it('reports which field of a request is invalid', async () => {
    const wrong: [request: unknown, message: string][] = [
      [{ topics: [{ name: 'a', partitions: 'many' }] }, 'CreateTopic.partitions: expected number (uint32), got "many"'],
      [{ topic: [] }, 'key "topic" is unknown'],
      ['{"topics": [', 'invalid JSON'],
      ['[]', 'the JSON is not a valid CreateTopicsRequest'],
      [new Uint8Array([0x22, 0xff, 0x22]), 'not valid UTF-8'],
      [`[${'0,'.repeat(600_000)}0]`, 'more than 500000 values'],
    ]
    for (const [request, message] of wrong) {
      const { status, body } = await call(cluster, 'Cluster/CreateTopics', request)
      expect(body, message).toMatchObject({ message: expect.stringContaining(message), details: [{ type: 'tidemark.v1.ErrorDetail' }] })
      expect(status).toBe(message.includes('more than') ? 429 : 400)
    }
    const text = await call(cluster, 'Cluster/CreateTopics', '{}', { 'content-type': 'text/plain' })
    expect(text).toMatchObject({ status: 400, body: { message: expect.stringContaining('application/json') } })
  })

  it('includes the tidemark error in the details, as protobuf and as JSON', async () => {
    const { status, body } = await call(cluster, 'Cluster/Reassign', { partitions: [{ topic: 'none', partition: -1 }], nonsense: 1 })
    expect(status).toBe(400)
    const [detail] = (body as { details: { value: string; debug: object }[] }).details
    expect(ErrorDetail.decode(Buffer.from(detail?.value ?? '', 'base64')).code).toBe('INVALID_REQUEST')
    expect(detail?.debug).toMatchObject({ code: 'INVALID_REQUEST', retriable: false, retryAfterMs: 0, help: expect.any(String) })
  })

  it('also accepts and returns protobuf', async () => {
    const response = await cluster.fetch('/tidemark.v1.Cluster/DescribeTopics', {
      method: 'POST',
      headers: { 'content-type': 'application/proto' },
      body: DescribeTopicsRequest.encode(fromPartial(DescribeTopicsRequest, { topics: ['none'] })).finish() as Uint8Array<ArrayBuffer>,
    })
    expect(response.headers.get('content-type')).toBe('application/proto')
    const { topics } = DescribeTopicsResponse.decode(new Uint8Array(await response.arrayBuffer()))
    expect(topics).toMatchObject([{ name: 'none', error: { code: 'UNKNOWN_TOPIC' } }])
  })
})

// Runs only on the secured cluster, because a node without authentication has no users.
it('S06 requires the same permissions as gRPC', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  const { headers: showing } = await cluster.createUser('reader')
  const create = { topics: [{ name: 'orders' }] }
  expect(await call(anonymous(cluster), 'Cluster/CreateTopics', create)).toMatchObject({ status: 401, body: { code: 'unauthenticated' } })
  const refused = await call(cluster, 'Cluster/CreateTopics', create, showing)
  expect(refused.body).toMatchObject({ topics: [{ error: { code: 'TOPIC_AUTHORIZATION_FAILED' } }] })
  expect((await call(cluster, 'Access/DescribeUsers', {}, showing)).status).toBe(403)
  // Only nodes may mark a request as forwarded.
  const forwarded = await call(cluster, 'Access/DescribeUsers', {}, { ...showing, 'tidemark-forwarded': '1' })
  expect(forwarded.status).toBe(403)
  expect((await call(cluster, 'Cluster/CreateTopics', create, AS_ADMIN)).body).toMatchObject({ topics: [{ name: 'orders' }] })
  const { user, password } = ADMIN
  const { body } = await call(anonymous(cluster), 'Access/Authenticate', { password: { user, password } })
  const { token } = body as { token: string }
  expect((await call(cluster, 'Access/DescribeUsers', {}, { authorization: `Bearer ${token}` })).status).toBe(200)
})
