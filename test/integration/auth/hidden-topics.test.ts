/** No operation reveals the name, the records or the existence of a topic to a user who may not describe it. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { KAFKA_PERMISSIONS, type RequiredPermission } from '../../../broker/access/required-permissions.ts'
import { GRPC_PERMISSIONS } from '../../../broker/api/methods.ts'
import { writeAssignment, writeSubscription } from '../../../broker/groups/consumer-protocol.ts'
import { ROUTES } from '../../../broker/transport/http/routes.ts'
import { APIS } from '../../../broker/transport/kafka/apis.ts'
import { JOIN_GROUP, SYNC_GROUP } from '../../../broker/transport/kafka/schemas/groups.ts'
import { METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { SHARE_GROUP_HEARTBEAT } from '../../../broker/transport/kafka/schemas/share.ts'
import { NO_ID } from '../../../broker/transport/kafka/schema.ts'
import { INTERNAL_TOPICS } from '../../../protocol/naming/internal-topics.ts'
import type { RawClient } from '../../support/raw-kafka-client.ts'
import type { TestNode } from '../cluster-support.ts'
import { type Deployment, SECURED_CLUSTER, type User } from '../topologies.ts'
import { allowTransactions, RawProducer } from '../transactions/kafka-support.ts'
import { grpcRequest, httpRequest, kafkaRequest, type Target } from './hidden-topic-requests.ts'
import { grpcClient, kafkaClient } from './raw-clients.ts'

const HIDDEN = 'merger.plans'
/** A topic that does not exist. Its name has the same length as `HIDDEN`, so that the responses for both can be compared byte by byte. */
const ABSENT = 'absent.plans'
const VALUE = 'confidential'
const GROUPS = ['copy', 'named', 'pattern', 'classic', 'shared', 'workers', 'hook']

const PAGES = ['/metrics', '/healthz', '/console/session', '/console/rates', '/console/lags'].map((path) => ({ method: 'GET', path }))

/** Matches the operations that list ACLs. Their responses show the ACLs with whatever topic names those contain. */
const SHOW_ACLS = /^(Access\/ListRules|DescribeAcls) /

/** Responses by operation and node. */
type Responses = ReadonlyMap<string, string>

function isRead(name: string, rights: readonly RequiredPermission[] = []): boolean {
  return rights.some(({ operation, type }) => operation === 'read' && type === 'topic') || name.includes('{topic}')
}

/**
 * Whether an operation depends on the group name: it needs a permission on a group, or it acts on a schedule or a transaction, for which the
 * test uses the same name.
 */
function isGroupOperation(name: string, rights: readonly RequiredPermission[] = []): boolean {
  return rights.some(({ type }) => type === 'group') || name.startsWith('Schedules/') || /(List|Describe)\w*Transactions$/.test(name)
}

/** Returns a function that sends every operation, or those that `isSent` accepts, to every node. */
async function sweeper(cluster: Deployment, user: User): Promise<(target: Target, isSent?: typeof isGroupOperation) => Promise<Responses>> {
  const apis = APIS.filter(({ name }) => !name.startsWith('Sasl'))
  const headers = { ...user.headers, 'content-type': 'application/json' }
  const clients = await Promise.all(
    cluster.nodes.map(async (node) => ({ node, grpc: grpcClient(node, user), kafka: await kafkaClient(node, user) })),
  )
  return async (target, isSent = () => true) => {
    const responses = new Map<string, string>()
    const sent = clients.map(async ({ node, grpc, kafka }) => {
      const note = (operation: string, response: string): void => void responses.set(`${operation} at node ${node.nodeId}`, response)
      for (const [call, rights] of Object.entries(GRPC_PERMISSIONS))
        if (isSent(call, rights)) note(call, await grpc(...grpcRequest(call, target)))
      for (const { name, schema, versions } of apis)
        if (isSent(name, KAFKA_PERMISSIONS[name]))
          note(name, textOf(await kafka.ask(schema, versions[1], kafkaRequest(name, target) as never)))
      for (const { method, path } of [...ROUTES, ...PAGES].filter((route) => isSent(route.path))) {
        const [url, init] = httpRequest(method, path, target)
        note(`${method} ${path}`, await (await fetch(cluster.url(url, node), { ...init, headers })).text())
      }
    })
    await Promise.all(sent)
    return responses
  }
}

function textOf(value: unknown): string {
  if (Buffer.isBuffer(value)) return value.toString('latin1')
  return typeof value === 'object' && value !== null ? Object.values(value).map(textOf).join(' ') : String(value)
}

function containing(responses: Responses, ...texts: readonly string[]): string[] {
  return [...responses].flatMap(([operation, response]) => (texts.some((text) => response.includes(text)) ? [operation] : []))
}

async function webhookUrl(): Promise<string> {
  const server = createServer((request, response) => request.resume().on('end', () => response.end()))
  onTestFinished(() => server.close().closeAllConnections())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}/`
}

/** Uses the hidden topic in every feature that stores its name or its records. Returns its id. */
async function useHiddenTopic(cluster: Deployment, url: string): Promise<string> {
  const { tm } = cluster
  for (const topic of [HIDDEN, 'orders']) await cluster.createTopic(topic, { partitions: 1 })
  const producer = tm.producer()
  await producer.send(HIDDEN, { value: VALUE })
  await producer.send(HIDDEN, { value: VALUE, delay: '1h' })
  await tm.admin.schedules.create('hook', { cron: '@yearly', to: HIDDEN, value: VALUE })
  await tm.admin.push.create('hook', { topic: HIDDEN, url })
  await tm.admin.amqp.declare({ kind: 'exchange', name: HIDDEN })
  await tm.admin.routes.create('copy', { from: HIDDEN, to: 'orders', filter: 'key=none' })
  for (const [group, topics] of [
    ['named', [HIDDEN, 'orders']],
    ['pattern', new RegExp(`^${HIDDEN}$`)],
  ] as const) {
    const { value: message } = await tm.consumer(topics, { group, start: 'earliest' })[Symbol.asyncIterator]().next()
    await message?.commit()
  }
  for await (const job of tm.queue(HIDDEN, { group: 'workers' }).receive()) {
    await job.reject('invalid')
    break
  }
  await expect.poll(async () => textOf(await tm.admin.listTopics())).toContain(`${HIDDEN}.workers.dead`)
  await allowTransactions(cluster)
  await (await RawProducer.start(cluster, 'named')).write(HIDDEN, VALUE)
  const clients = await Promise.all(cluster.nodes.map((node) => kafkaClient(node, cluster.user as User)))
  await expect.poll(() => Promise.all(clients.map(joinClassicGroup))).toContain(0)
  const share = { groupId: 'shared', memberId: 'owner', memberEpoch: 0, subscribedTopicNames: [HIDDEN] }
  await expect
    .poll(() => Promise.all(clients.map(async (client) => (await client.ask(SHARE_GROUP_HEARTBEAT, 1, share)).errorCode)))
    .toContain(0)
  const { topics } = await (clients[0] as RawClient).ask(METADATA, 12, { topics: [{ name: HIDDEN, topicId: NO_ID }] })
  return topics[0]?.topicId as string
}

/**
 * Sends a JoinGroup request that subscribes to the hidden topic, and returns the error code. Only the group's coordinator accepts the
 * member.
 */
async function joinClassicGroup(client: RawClient): Promise<number> {
  const protocols = [{ name: 'range', metadata: writeSubscription([HIDDEN]) }]
  const request = {
    groupId: 'classic',
    memberId: '',
    sessionTimeoutMs: 120_000,
    rebalanceTimeoutMs: 1000,
    protocolType: 'consumer',
    protocols,
  }
  const { errorCode, memberId, generationId } = await client.ask(JOIN_GROUP, 3, request)
  if (errorCode !== 0) return errorCode
  const assignments = [{ memberId, assignment: writeAssignment([{ topic: HIDDEN, partitions: [0] }]) }]
  return (await client.ask(SYNC_GROUP, 3, { groupId: 'classic', memberId, generationId, assignments })).errorCode
}

it('no gRPC call, Kafka API or HTTP route reveals a topic that the user may not describe', { timeout: 180_000 }, async () => {
  const cluster = await SECURED_CLUSTER.deploy({ settings: { pushAllow: ['127.0.0.1'] }, start: { openConsole: async () => new Map() } })
  const url = await webhookUrl()
  const topicId = await useHiddenTopic(cluster, url)
  const inAnyGroup = { operation: 'read', group: '*' } as const
  const tenant = await cluster.createUser('tenant', [
    inAnyGroup,
    { operation: 'read', topic: 'orders' },
    { operation: 'create', topic: 'merger_*' },
    { operation: 'write', transactionalId: '*' },
  ])
  const analyst = await cluster.createUser('analyst', [
    inAnyGroup,
    { operation: 'describe', cluster: true },
    { operation: 'read', topic: '*' },
    { operation: 'read', topic: '__*' },
    ...[HIDDEN, ABSENT].map((topic) => ({ operation: 'all', topic, denied: true }) as const),
  ])

  // Control case: the same requests reveal the topic to a user who may describe it.
  const observer = await cluster.createUser('observer', [
    { operation: 'describe', group: '*' },
    { operation: 'describe', topic: '*' },
    { operation: 'describe', transactionalId: '*' },
    { operation: 'describe', cluster: true },
  ])
  const observe = await sweeper(cluster, observer)
  const found: string[] = []
  for (const group of GROUPS)
    found.push(...containing(await observe({ group, url }, isGroupOperation), HIDDEN).map((one) => one.replace(/ at .*/, '')))
  for (const listing of ['/metrics', 'Archive/DescribeArchive', 'Amqp/ListAmqp'])
    expect(containing(await observe({ group: 'named', url }, (name) => name === listing), HIDDEN), listing).not.toEqual([])
  const listings = ['Groups/ListGroups', 'Groups/DescribeGroups', 'Queues/DescribeQueues', 'Push/ListSubscriptions', 'Routes/ListRoutes']
  const ofTransactions = ['TransactionAdmin/ListTransactions', 'TransactionAdmin/ListOpenTransactions', 'DescribeTransactions']
  expect(found).toEqual(
    expect.arrayContaining([
      ...listings,
      ...ofTransactions,
      'DescribeGroups',
      'ConsumerGroupDescribe',
      'ShareGroupDescribe',
      'OffsetFetch',
    ]),
  )

  for (const user of [tenant, analyst]) {
    const sweep = await sweeper(cluster, user)
    const expectNoLeak = async (target: Omit<Target, 'url'>, isSent?: typeof isGroupOperation): Promise<void> => {
      const leaks = containing(await sweep({ ...target, url }, isSent), HIDDEN, VALUE).filter((operation) => !SHOW_ACLS.test(operation))
      expect.soft(leaks, `${user.name}: ${JSON.stringify(target)}`).toEqual([])
    }
    await expectNoLeak({ group: 'sweep' })
    await expectNoLeak({ group: 'named', topicId })
    await expectNoLeak({ group: 'sweep', topic: 'merger_plans' }, (name) => /(CreateTopics|DeclareAmqp)$/.test(name))
    for (const group of GROUPS) await expectNoLeak({ group }, isGroupOperation)
    for (const topic of INTERNAL_TOPICS.keys()) await expectNoLeak({ topic, group: 'sweep' }, isRead)
    expect
      .soft(containing(await sweep({ topic: `${HIDDEN}.workers.dead`, group: 'sweep', url }, isRead), VALUE), 'dead letters')
      .toEqual([])

    const [existing, absent] = [await sweep({ topic: HIDDEN, group: 'named', url }), await sweep({ topic: ABSENT, group: 'named', url })]
    expect.soft(containing(existing, VALUE, topicId), `${user.name}: by name`).toEqual([])
    // A denied request is denied in the same way whether the topic exists or not.
    for (const operation of containing(absent, ABSENT).filter((one) => !SHOW_ACLS.test(one)))
      expect.soft(existing.get(operation)?.replaceAll(HIDDEN, ABSENT), `${user.name}: ${operation}`).toBe(absent.get(operation))
  }
})

it('health reasons and reassignments name only topics that the user may describe', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true, settings: { audit: 'off' } })
  const { admin } = cluster.admin
  const monitor = await cluster.createUser('monitor', [{ operation: 'describe', cluster: true }])
  const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode]
  await admin.createTopic(HIDDEN, { partitions: 1, replicas: 2 })
  await admin.cluster.reassign(HIDDEN, 0, [first.nodeId, second.nodeId])
  await expect.poll(() => admin.cluster.reassignments()).toEqual([])
  // The reassignment cannot finish while its target is down, which also leaves the partition under-replicated.
  await third.stop()
  await admin.cluster.reassign(HIDDEN, 0, [first.nodeId, third.nodeId])
  const leader = await cluster.leaderOf(HIDDEN)
  const responsesFor = async ({ headers }: User): Promise<string[]> => {
    const post = { method: 'POST', headers: { ...headers, 'content-type': 'application/json' }, body: '{}' }
    const health = await fetch(cluster.url('/healthz', leader), { headers })
    return [await health.text(), await (await fetch(cluster.url('/tidemark.v1.Cluster/ListReassignments'), post)).text()]
  }
  await expect.poll(() => responsesFor(cluster.user as User)).toEqual([expect.stringContaining(HIDDEN), expect.stringContaining(HIDDEN)])
  const restricted = (await responsesFor(monitor)).join()
  expect(restricted).toContain('UNDER_REPLICATED')
  expect(restricted).not.toContain(HIDDEN)
})
