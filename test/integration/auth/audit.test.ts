/** The audit log of real nodes, read from the audit topic. */
import { once } from 'node:events'
import { type IncomingMessage, request } from 'node:http'
import { text } from 'node:stream/consumers'
import { afterEach, expect, it } from 'vitest'
import { readRecords, splitBatches } from '../../../protocol/records/batch-reader.ts'
import {
  AlterConfigsRequest,
  ClusterService,
  ConfigScope,
  CreateTopicsRequest,
  DescribeTopicsRequest,
} from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { FetchRequest } from '../../../protocol/gen/tidemark/v1/log.ts'
import { AUDIT_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { logService } from '../../../protocol/grpc/log-codec.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { codeOf } from '../../client/support.ts'
import { client as clientOf, clusterOf, startAll, type TestNode } from '../cluster-support.ts'
import { AS_ADMIN, guardedNodes, PlainClient, showing, tokenOf } from './auth-support.ts'
import { scramLogin } from './kafka-support.ts'

const plain: PlainClient[] = []
afterEach(() => {
  for (const client of plain.splice(0)) client.close()
})

function plainClient({ address }: TestNode): PlainClient {
  const client = new PlainClient(address)
  plain.push(client)
  return client
}

/** Returns the audit records as text, without timestamps. Tries each client until one reaches the leader of the audit topic. */
async function auditOf(clients: readonly PlainClient[], withHost = false): Promise<string[]> {
  const request = fromPartial(FetchRequest, { maxBytes: 1 << 20, partitions: [{ topic: AUDIT_TOPIC }] })
  for (const client of clients) {
    const { partitions } = await client.call(logService.fetch, request, AS_ADMIN)
    if (partitions[0]?.error !== undefined) continue
    const records = await Promise.all(
      (partitions[0]?.batches ?? []).flatMap((batch) => splitBatches(batch)).map((batch) => readRecords(batch)),
    )
    return records.flat().map(({ key, value }) => {
      const { principal, host, action, type, name, allowed, details } = JSON.parse(String(value)) as Record<string, string | boolean>
      expect(String(key)).toBe(principal)
      const why = action === 'log-in' && !allowed ? `: ${details}` : ''
      return `${principal}${withHost ? ` from ${host}` : ''} ${action} ${type} ${name} ${allowed ? 'allowed' : 'refused'}${why}`
    })
  }
  return []
}

const creating = (name: string) => fromPartial(CreateTopicsRequest, { topics: [{ name, partitions: 1 }] })

it('records authentications, denials and changes with their principals', async () => {
  const [node] = (await guardedNodes(1)) as [TestNode]
  await node.start()
  const client = plainClient(node)
  await client.alterAccess([tokenOf('app', 'tmk_of-the-app')])
  await client.call(ClusterService.createTopics, creating('orders'), AS_ADMIN)
  const { topics } = await client.call(ClusterService.createTopics, creating('mine'), showing('tmk_of-the-app'))
  expect(topics[0]?.error?.code).toBe('TOPIC_AUTHORIZATION_FAILED')
  const wrong = { authorization: `Basic ${btoa('admin:wrong')}` }
  expect(await codeOf(client.call(ClusterService.describeTopics, fromPartial(DescribeTopicsRequest, {}), wrong))).toBe('UNAUTHENTICATED')
  const configs = fromPartial(AlterConfigsRequest, {
    resources: [{ resource: { scope: ConfigScope.TOPIC, name: 'orders' }, set: { 'retention.ms': '1d' } }],
  })
  await client.call(ClusterService.alterConfigs, configs, AS_ADMIN)
  await expect
    .poll(() => auditOf([client]))
    .toEqual([
      'User:admin log-in cluster  allowed',
      'User:admin create topic orders allowed',
      'User:app log-in cluster  allowed',
      'User:app create topic mine refused',
      'User:admin log-in cluster  refused: wrong password',
      'User:admin alter-configs topic orders allowed',
    ])
})

it('records why authentication failed, in more detail than the client receives', async () => {
  const [node] = (await guardedNodes(1)) as [TestNode]
  await node.start()
  const client = plainClient(node)
  const ask = (authorization: string) =>
    codeOf(client.call(ClusterService.describeTopics, fromPartial(DescribeTopicsRequest, {}), { authorization }))
  for (const shown of [`Basic ${btoa('a-password-in-the-wrong-place:x')}`, 'Bearer tmk_gone'])
    expect(await ask(shown)).toBe('UNAUTHENTICATED')
  const kafka = await RawClient.connect(node.port)
  expect(await scramLogin(kafka, 'admin', 'wrong')).toMatchObject({ errorMessage: 'invalid user name or password' })
  kafka.socket.destroy()
  await expect
    .poll(async () => (await auditOf([client])).filter((line) => line.includes('refused')))
    .toEqual([
      'User:ANONYMOUS log-in cluster  refused: no such user',
      'User:ANONYMOUS log-in cluster  refused: unknown token: it was revoked, or another cluster issued it',
      'User:admin log-in cluster  refused: wrong password',
    ])
})

it('receives records from every node, whichever leads the audit topic, and survives a restart', async () => {
  const nodes = await guardedNodes(3)
  await startAll(nodes)
  const clients = nodes.map(plainClient)
  for (const [at, client] of clients.entries()) await client.call(ClusterService.createTopics, creating(`t${at}`), AS_ADMIN)
  const created = async () => (await auditOf(clients)).filter((line) => line.includes('create topic')).sort()
  const expected = [0, 1, 2].map((at) => `User:admin create topic t${at} allowed`)
  await expect.poll(created).toEqual(expected)
  await nodes[0]?.stop()
  await nodes[0]?.start()
  await expect.poll(created).toEqual(expected)
})

it("records the client's address even if another node forwarded the request", async () => {
  const nodes = await guardedNodes(2)
  await startAll(nodes)
  const topics = JSON.stringify({ topics: [{ name: 'orders', partitions: 1 }] })
  const headers = { ...AS_ADMIN, 'content-type': 'application/json', 'content-length': topics.length }
  const url = `http://${nodes[0]?.address}/nodes/2/tidemark.v1.Cluster/CreateTopics`
  const asked = request(url, { method: 'POST', localAddress: '127.0.0.7', headers }).end(topics)
  const [answer] = (await once(asked, 'response')) as [IncomingMessage]
  expect([answer.statusCode, await text(answer)]).toEqual([200, expect.stringContaining('orders')])
  const clients = nodes.map(plainClient)
  await expect.poll(() => auditOf(clients, true)).toContain('User:admin from 127.0.0.7 create topic orders allowed')
})

it('can be enabled without authentication, includes the last action before shutdown, and rejects client writes', async () => {
  const [node] = (await clusterOf(1, { audit: 'on' })) as [TestNode]
  await node.start()
  const tm = await clientOf(node)
  await tm.admin.createTopic('orders', { partitions: 1 })
  expect(await codeOf(tm.producer().send(AUDIT_TOPIC, { value: 'I was not here' }))).toBe('INVALID_REQUEST')
  await tm.admin.deleteTopic('orders')
  await node.stop()
  await node.start()
  expect(await auditOf([plainClient(node)])).toEqual([
    'User:ANONYMOUS create topic orders allowed',
    'User:ANONYMOUS delete topic orders allowed',
  ])
})

it('creates no audit topic when auditing is off', async () => {
  const [node] = (await clusterOf(1)) as [TestNode]
  await node.start()
  const tm = await clientOf(node)
  await tm.admin.createTopic('orders', { partitions: 1 })
  expect((await tm.admin.listTopics()).map(({ name }) => name)).toEqual(['orders'])
})
