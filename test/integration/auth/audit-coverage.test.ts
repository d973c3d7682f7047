/**
 * Every call is classified as audited or not, and every administrative call is recorded exactly once, with its caller and without secrets.
 */
import { once } from 'node:events'
import tls from 'node:tls'
import { describe, expect, it } from 'vitest'
import { GRPC_PERMISSIONS } from '../../../broker/api/methods.ts'
import { ROUTES } from '../../../broker/transport/http/routes.ts'
import { APIS } from '../../../broker/transport/kafka/apis.ts'
import { AUDIT_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import type { TestNode } from '../cluster-support.ts'
import { forgedLetter } from '../dead-letters/support.ts'
import { Receiver } from '../webhooks/push-support.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { allowTransactions, RawProducer } from '../transactions/kafka-support.ts'
import { sayAll } from './kafka-support.ts'

const words = (text: string): string[] => text.trim().split(/\s*,\s*/)

/** Calls that change nothing. */
const READ_ONLY = words(`
  Cluster/DescribeCluster, Cluster/DescribeConfigs, Cluster/ListReassignments, Cluster/DescribeQuorum, Log/Fetch, Log/FetchStream,
  Backlogs/DescribeBacklog,
  Log/ListOffsets, Log/DescribeLogs, Groups/FindCoordinators, Groups/FetchOffsets, Groups/ListGroups, Groups/DescribeGroups,
  Quotas/DescribeQuotas, Access/DescribeUsers, Access/ListRules, Access/CheckAccess, Queues/DescribeQueues, Queues/PeekJobs, Queues/FindJobs,
  Schedules/CountDelayedRecords, Schedules/ListDelayedRecords, TransactionAdmin/ListTransactions, TransactionAdmin/ListOpenTransactions,
  DeadLetters/ListDeadLetters, Push/ListSubscriptions, Push/ValidateSubscription,
  Schedules/ListSchedules, Schedules/PreviewSchedule, GET /topics/{topic}/records,
  Fetch, ListOffsets, OffsetFetch, FindCoordinator, DescribeGroups, ListGroups, SaslHandshake, SaslAuthenticate, ApiVersions,
  OffsetForLeaderEpoch, DescribeAcls, DescribeConfigs, DescribeLogDirs, ListPartitionReassignments, DescribeClientQuotas,
  DescribeUserScramCredentials, DescribeQuorum, DescribeCluster, ConsumerGroupDescribe, ShareGroupDescribe, DescribeShareGroupOffsets,
  DescribeProducers, DescribeTransactions, ListTransactions, Routes/ListRoutes, Jobs/DescribeJobs, GET /queues/{topic}/status,
  GET /queues/{topic}/result, Archive/DescribeArchive, Archive/ListArchive, Archive/VerifyArchive,
  Mirrors/ListMirrors, Mirrors/VerifyMirror, Amqp/ListAmqp, JobOutput/ReadJobOutput, GET /queues/{topic}/output,
  Workflows/DescribeRun, Workflows/DescribeWorkflows, Workflows/ListRuns, Workflows/ReadRuns, GET /workflows/{workflow}/history,
  GET /workflows/{workflow}/output, GET /workflows/{workflow}/result, GET /workflows/{workflow}/runs, GET /workflows/{workflow}/status`)

/** Producing, consuming and working on queues are not administration. */
const DATA_PLANE = words(`
  Cluster/InitProducer, Log/Produce, Log/ProduceStream, Groups/Heartbeat, Groups/CommitOffsets, Queues/Work, Queues/WorkStream,
  Jobs/PrepareJobs, Jobs/ReserveJobIds, Schedules/DelayRecords, Schedules/StageDelayedRecords,
  POST /topics/{topic}/records, POST /queues/{topic}/receive, POST /queues/{topic}/ack,
  POST /queues/{topic}/add, POST /queues/{topic}/retry, POST /queues/{topic}/reject, POST /queues/{topic}/extend, POST /queues/{topic}/progress,
  Produce, InitProducerId, OffsetCommit, JoinGroup, Heartbeat, LeaveGroup, SyncGroup, ConsumerGroupHeartbeat, ShareGroupHeartbeat,
  ShareFetch, ShareAcknowledge, AddPartitionsToTxn, AddOffsetsToTxn, TxnOffsetCommit, EndTxn,
  Transactions/InitTransactions, Transactions/HeartbeatTransaction, Transactions/EndTransaction, POST /transactions,
  JobOutput/WriteJobOutput, Workflows/SendToRuns, Workflows/StartRecordRuns, Workflows/LeaseRuns, Workflows/AppendToRuns,
  POST /workflows/{workflow}/start, POST /workflows/{workflow}/signal`)

/** These calls need replicas on several nodes, so they have their own test below. */
const CLUSTER_CALLS = ['Cluster/Reassign', 'Cluster/ElectLeaders', 'ElectLeaders', 'Cluster/AlterQuorum']

/** These calls need an archive. `test/integration/archive/status.test.ts` checks their audit records. */
const RESTORE_CALLS = ['Archive/CreateRestorePoint', 'Archive/RestoreTopic', 'Archive/RestoreCluster']

/** These calls need the version of a preview. `test/integration/previews.test.ts` checks their audit records. */
const PREVIEWED_CALLS = ['DeleteTopic', 'AlterTopic', 'PurgeQueue', 'DeleteUser', 'DeleteAmqpResource'].map((name) => `Previews/${name}`)

/** These calls need a run. `test/integration/workflows/access.test.ts` checks their audit records. */
const RUN_CALLS = words('Workflows/CancelRun, Workflows/RetryRun, POST /workflows/{workflow}/cancel, POST /workflows/{workflow}/retry')

/** These calls need a second cluster. `test/integration/mirrors/security.test.ts` checks their audit records. */
const MIRROR_CALLS = ['Create', 'Update', 'Pause', 'Resume', 'Promote', 'Delete'].map((verb) => `Mirrors/${verb}Mirror`)

/**
 * A request and the one audit record that it must produce, as `action type name`. `servedBy` is set for a call that only a group's
 * coordinator or a topic's leader serves.
 */
type Step = readonly [call: string, request: object, record: string, servedBy?: { readonly group: string } | { readonly topic: string }]

const SECRET = 'sEcReTsEcReT'
const GROUP = { group: 'readers' }
const SALTED = { iterations: 4096, salt: Buffer.from(SECRET), saltedPassword: Buffer.alloc(32, SECRET) }
const RULE = { principal: 'User:bob', host: '*', operation: 'read', resourceType: 'topic', resourceName: 'orders' }
const RESET: Step = [
  'Groups/ResetOffsets',
  { ...GROUP, offsets: { partitions: [{ topic: 'orders', partition: 0, offset: 0 }] } },
  'reset-offsets group readers',
  GROUP,
]

function grpcSteps(receiver: string): Step[] {
  const secretUrl = `http://${receiver}/services/${SECRET}?token=${SECRET}`
  const subscription = { name: 'hook', topic: 'orders', url: secretUrl, headers: { authorization: SECRET }, filter: [`key=${SECRET}`] }
  const record = { key: btoa(SECRET), value: btoa(SECRET) }
  const schedule = (action: string, recorded: string): Step => [
    'Schedules/ChangeSchedule',
    { name: 'nightly', action: `SCHEDULE_ACTION_${action}`, changeId: 7 },
    `${recorded} schedule nightly`,
  ]
  const password = { user: 'bob', mechanism: 'SCRAM-SHA-256', iterations: 4096, salt: btoa(SECRET), saltedPassword: btoa('x'.repeat(32)) }
  const pause = { resource: { scope: 'CONFIG_SCOPE_GROUP', name: 'workers' }, set: { paused: 'true' } }
  return [
    ['Cluster/CreateTopics', { topics: [{ name: 'a', partitions: 1 }] }, 'create topic a'],
    ['Cluster/DescribeTopics', { topics: ['auto'], create: ['auto'] }, 'create topic auto'],
    ['Cluster/GrowTopics', { topics: [{ name: 'a', partitions: 2 }] }, 'alter topic a'],
    ['Cluster/DeleteTopics', { names: ['a'] }, 'delete topic a'],
    ['Log/DeleteRecords', { partitions: [{ topic: 'orders', all: true }] }, 'delete-records topic orders', { topic: 'orders' }],
    RESET,
    ['Groups/DeleteOffsets', { ...GROUP, topics: [{ topic: 'orders' }] }, 'delete-offsets group readers', GROUP],
    RESET,
    ['Groups/DeleteGroups', { groups: ['readers'] }, 'delete group readers', GROUP],
    ['Jobs/CancelJob', { group: 'cancellers', topic: 'jobs' }, 'cancel-job group cancellers'],
    ['POST /queues/{topic}/cancel', { group: 'cancellers', partition: 0, offset: 1 }, 'cancel-job group cancellers'],
    ['Jobs/RetryJob', { group: 'rejecters', topic: 'jobs' }, 'retry-job group rejecters'],
    ['POST /queues/{topic}/retry-job', { group: 'rejecters', partition: 0, offset: 1 }, 'retry-job group rejecters'],
    ['Jobs/RunJobNow', { group: 'delayers', topic: 'jobs' }, 'run-job-now group delayers'],
    ['POST /queues/{topic}/run-now', { group: 'delayers', partition: 0, offset: 1 }, 'run-job-now group delayers'],
    ['Queues/PurgeQueues', { group: 'workers', topic: 'orders' }, 'purge group workers'],
    ['DeadLetters/RedriveDeadLetters', { group: 'failing', topic: 'orders', pageSize: 1 }, 'redrive-dead-letters group failing'],
    [
      'DeadLetters/DropDeadLetters',
      { group: 'failing', topic: 'orders', filter: { key: btoa(SECRET) } },
      'drop-dead-letters group failing',
    ],
    ['Queues/ResetQueue', { group: 'workers', topic: 'orders', latest: true }, 'reset-queue group workers'],
    ['Queues/DeleteQueue', { group: 'workers', topic: 'orders' }, 'delete-queue group workers'],
    ['Cluster/AlterConfigs', { resources: [pause] }, 'alter-configs group workers'],
    ['Push/CreateSubscription', { subscription }, 'create push hook'],
    ['Push/UpdateSubscription', { name: 'hook', url: `${secretUrl}2`, headers: { 'x-key': SECRET } }, 'alter push hook'],
    ['Push/PauseSubscription', { name: 'hook' }, 'pause push hook'],
    ['Push/ResumeSubscription', { name: 'hook' }, 'resume push hook'],
    ['Push/TestSubscription', { name: 'hook' }, 'test push hook'],
    ['Push/PauseSubscription', { name: 'hook' }, 'pause push hook'],
    ['Push/DeleteSubscription', { name: 'hook' }, 'delete push hook'],
    ['Amqp/DeclareAmqp', { resource: { kind: 'exchange', name: 'events', arguments: `{"a":"${SECRET}"}` } }, 'create exchange events'],
    ['Amqp/DeleteAmqp', { resource: { kind: 'exchange', name: 'events' } }, 'delete exchange events'],
    ['Routes/CreateRoute', { name: 'copy', source: 'orders', target: 'begin', filter: [`key=${SECRET}`] }, 'create route copy'],
    ['Routes/UpdateRoute', { name: 'copy', filter: { conditions: [`value=${SECRET}`] } }, 'alter route copy'],
    ['Routes/PauseRoute', { name: 'copy' }, 'pause route copy'],
    ['Routes/ResumeRoute', { name: 'copy' }, 'resume route copy'],
    ['Routes/DeleteRoute', { name: 'copy' }, 'delete route copy'],
    ['Schedules/CreateSchedule', { schedule: { name: 'nightly', topic: 'orders', cron: '@yearly', record } }, 'create schedule nightly'],
    schedule('PAUSE', 'pause'),
    schedule('RESUME', 'resume'),
    schedule('RUN_NOW', 'run-now'),
    schedule('DELETE', 'delete'),
    ['Schedules/CancelDelayedRecords', { topic: 'orders', filter: { key: btoa(SECRET) } }, 'cancel-delayed topic orders'],
    ['Schemas/CallRegistry', { method: 'PUT', path: '/config/a-value', body: '{"compatibility":"FULL"}' }, 'alter subject a-value'],
    ['Quotas/AlterQuotas', { quotas: [{ user: 'bob', set: { producer_byte_rate: 1000 } }] }, 'alter quota user bob'],
    ['Access/AlterPasswords', { set: [password] }, 'alter user bob'],
    ['Access/CreateToken', { user: 'bob', name: 'ci' }, 'create token ci'],
    ['Access/CreateAccessKey', { user: 'bob', name: 'celery' }, 'create token celery'],
    ['Access/RemoveToken', { user: 'bob', name: 'ci' }, 'delete token ci'],
    ['Access/AddRules', { rules: [RULE] }, 'create rule User:bob'],
    ['Access/RemoveRules', { filters: [{ principal: 'User:bob' }] }, 'delete rule User:bob'],
    ['Access/RemoveUsers', { users: ['bob'] }, 'delete user bob'],
  ]
}

function kafkaSteps(replicas: readonly number[]): Step[] {
  const timeoutMs = 30_000
  const retention = { resourceType: 2, resourceName: 'k', configs: [{ name: 'retention.ms', configOperation: 0, value: '86400000' }] }
  const acl = { resourceType: 2, resourceName: 'k', patternType: 3, principal: 'User:bob', host: '*', operation: 3, permissionType: 3 }
  const filter = { ...acl, resourceTypeFilter: 2, resourceNameFilter: 'k', patternTypeFilter: 3, principalFilter: null, hostFilter: null }
  const quota = { entity: [{ entityType: 'user', entityName: 'bob' }], ops: [{ key: 'producer_byte_rate', value: 1000, remove: false }] }
  const topic = { name: 'k', numPartitions: 1, replicationFactor: -1, assignments: [], configs: [] }
  const orders = [{ name: 'orders', partitions: [{ partitionIndex: 0, offset: 0, replicas }] }]
  const shared = { groupId: 'sharers', topics: [{ topicName: 'orders', partitions: [{ partitionIndex: 0, startOffset: 0 }] }] }
  const resetShared: Step = ['AlterShareGroupOffsets', shared, 'reset-queue group sharers', { group: 'sharers' }]
  return [
    ['CreateTopics', { topics: [topic], timeoutMs }, 'create topic k'],
    ['Metadata', { topics: [{ name: 'k-auto', topicId: '' }], allowAutoTopicCreation: true }, 'create topic k-auto'],
    ['CreatePartitions', { topics: [{ name: 'k', count: 2, assignments: null }], timeoutMs, validateOnly: false }, 'alter topic k'],
    ['AlterConfigs', { resources: [retention], validateOnly: false }, 'alter-configs topic k'],
    ['IncrementalAlterConfigs', { resources: [retention], validateOnly: false }, 'alter-configs topic k'],
    ['DeleteTopics', { topics: [{ name: 'k', topicId: '' }], timeoutMs }, 'delete topic k'],
    ['DeleteRecords', { topics: orders, timeoutMs }, 'delete-records topic orders', { topic: 'orders' }],
    RESET,
    ['OffsetDelete', { groupId: 'readers', topics: orders }, 'delete-offsets group readers', GROUP],
    RESET,
    ['DeleteGroups', { groupsNames: ['readers'] }, 'delete group readers', GROUP],
    resetShared,
    ['DeleteShareGroupOffsets', shared, 'delete-queue group sharers', { group: 'sharers' }],
    resetShared,
    ['DeleteGroups', { groupsNames: ['sharers'] }, 'delete group sharers', { group: 'sharers' }],
    ['CreateAcls', { creations: [acl] }, 'create rule User:bob'],
    ['DeleteAcls', { filters: [filter] }, 'delete rule User:bob'],
    ['AlterClientQuotas', { entries: [quota], validateOnly: false }, 'alter quota user bob'],
    ['AlterUserScramCredentials', { deletions: [], upsertions: [{ name: 'bob', mechanism: 1, ...SALTED }] }, 'alter user bob'],
    ['AlterPartitionReassignments', { topics: orders, timeoutMs }, 'reassign topic orders'],
  ]
}

/** `producerId` belongs to the transactional id `second`. Both producers have an open transaction in the topic `pending`. */
function transactionSteps(producerId: number): Step[] {
  const topics = [{ name: 'pending', partitionIndexes: [0] }]
  const markers = [{ producerId, producerEpoch: 0, transactionResult: false, topics, coordinatorEpoch: 0 }]
  return [
    ['TransactionAdmin/AbortTransaction', { transactionalId: 'first' }, 'abort transaction first'],
    ['WriteTxnMarkers', { markers }, 'abort transaction second', { topic: 'pending' }],
  ]
}

const UNDRAIN: Step = ['Cluster/AlterNodes', { nodes: [{ nodeId: 1, action: 'NODE_ACTION_UNDRAIN' }] }, 'undrain node 1']

it('every gRPC call, HTTP route and Kafka request is read-only, part of the data plane, or tested for its audit record', () => {
  const tested = new Set([...grpcSteps(''), ...kafkaSteps([]), ...transactionSteps(0), UNDRAIN].map(([call]) => call))
  const calls = [
    ...Object.keys(GRPC_PERMISSIONS),
    ...ROUTES.map(({ method, path }) => `${method} ${path}`),
    ...APIS.map(({ name }) => name),
  ]
  expect(
    [...READ_ONLY, ...DATA_PLANE, ...CLUSTER_CALLS, ...RESTORE_CALLS, ...MIRROR_CALLS, ...PREVIEWED_CALLS, ...RUN_CALLS, ...tested].sort(),
  ).toEqual(calls.sort())
})

async function callGrpc(cluster: Deployment, node: TestNode, call: string, request: object): Promise<{ ok: boolean; text: string }> {
  const headers = { ...cluster.user?.headers, 'content-type': 'application/json' }
  const path = call.startsWith('POST ') ? call.slice('POST '.length).replace('{topic}', 'jobs') : `/tidemark.v1.${call}`
  const response = await fetch(cluster.url(path, node), { method: 'POST', headers, body: JSON.stringify(request) })
  return { ok: response.ok, text: await response.text() }
}

async function callKafka({ user }: Deployment, { port }: TestNode, call: string, request: object): Promise<string> {
  const socket = user && tls.connect({ host: '127.0.0.1', port, ca: authority.cert })
  if (socket !== undefined) await once(socket, 'secureConnect')
  using client = socket === undefined ? await RawClient.connect(port) : new RawClient(socket)
  if (user !== undefined) await sayAll(client, 'OAUTHBEARER', `n,,\x01auth=Bearer ${user.token}\x01\x01`)
  const { schema, versions } = APIS.find(({ name }) => name === call) as (typeof APIS)[number]
  return JSON.stringify(await client.ask(schema, versions[1], request as never), (_, one) => (typeof one === 'bigint' ? `${one}` : one))
}

/** Sends requests as the default user and follows the audit log. */
class AuditRun {
  readonly #cluster: Deployment
  readonly #expected: string[] = []
  readonly records: Record<string, string>[] = []

  constructor(cluster: Deployment) {
    this.#cluster = cluster
  }

  /**
   * Sends the request of a step and waits for its audit record. Waiting keeps the records of different nodes in order, and a duplicate
   * record fails the next step. Returns false if `isApplied` rejects the response.
   */
  async play([call, request, record, servedBy]: Step, isApplied = (_response: string) => true): Promise<boolean> {
    const cluster = this.#cluster
    const node = await this.#nodeFor(servedBy)
    const response = call.includes('/')
      ? (await callGrpc(cluster, node, call, request)).text
      : await callKafka(cluster, node, call, request)
    if (!isApplied(response)) return false
    this.#expected.push(`User:${cluster.user?.name ?? 'ANONYMOUS'} ${record}`)
    await expect.poll(() => this.#read(), { interval: 20, message: `${call} returned ${response}` }).toEqual(this.#expected)
    return true
  }

  /** Reads the audit records, skipping those of the test setup. The setup ends with the creation of the topic `begin`. */
  async #read(): Promise<string[]> {
    const { admin } = this.#cluster
    const highWatermark = (await admin.admin.offsets(AUDIT_TOPIC))[0]?.highWatermark ?? 0n
    if (highWatermark > this.records.length)
      for await (const { value, offset } of admin.consumer(AUDIT_TOPIC, { start: 'earliest' })) {
        this.records[Number(offset)] = JSON.parse(String(value))
        if (offset + 1n >= highWatermark) break
      }
    return this.records
      .slice(this.records.findIndex(({ name }) => name === 'begin') + 1)
      .filter(({ action, principal }) => action !== 'log-in' && principal !== 'User:admin')
      .map(({ principal, action, type, name }) => `${principal} ${action} ${type} ${name}`)
  }

  async #nodeFor(servedBy: Step[3]): Promise<TestNode> {
    const cluster = this.#cluster
    if (servedBy === undefined) return cluster.entry
    if ('topic' in servedBy) return cluster.leaderOf(servedBy.topic)
    const { text } = await callGrpc(cluster, cluster.entry, 'Groups/FindCoordinators', { groups: [servedBy.group] })
    return cluster.nodes.find(({ nodeId }) => text.includes(`"nodeId":${nodeId}`)) as TestNode
  }
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('records each administrative call once, with its caller and without secrets', async () => {
    const cluster = await deploy({ settings: { audit: 'on', autoCreateTopics: true, pushAllow: ['127.0.0.1'] } })
    const { admin } = cluster.admin
    await cluster.createTopic('orders', { partitions: 1 })
    // The requests under test are not retried, so these calls first make sure that the coordinators are ready.
    await admin.groups.resetOffsets('readers', 'earliest', { topics: [{ topic: 'orders' }] })
    await expect.poll(() => admin.queues.purge({ topic: 'orders', group: 'workers' }), { interval: 20 }).toBe(0)
    await admin.createTopic('orders.failing.dead', { partitions: 1 })
    const letter = forgedLetter({ topic: 'orders', group: 'failing' }, { key: SECRET })
    await cluster.admin.producer().send('orders.failing.dead', [letter, letter])
    await cluster.createTopic('jobs', { partitions: 1 })
    await cluster.admin.producer().send('jobs', [{ value: 'first' }, { value: 'second' }])
    for (const group of ['rejecters', 'delayers'])
      for await (const job of cluster.admin.queue('jobs', { group, results: 'string' }).receive()) {
        await (group === 'rejecters' ? job.reject(SECRET) : job.retry({ after: '1h' }))
        if (Number(job.offset) === 1) break
      }
    await admin.schedules.create('setup', { cron: '@yearly', to: 'orders', value: 'x' })
    await Promise.all([admin.schedules.list(), admin.queues.describe()])
    await cluster.createTopic('pending', { partitions: 1 })
    if (cluster.isSecured) await admin.rules.add([{ user: 'app', operation: 'alter-configs', subject: 'a-value' }])
    await allowTransactions(cluster)
    const [first, second] = await Promise.all([RawProducer.start(cluster, 'first'), RawProducer.start(cluster, 'second')])
    await Promise.all([first.write('pending', SECRET), second.write('pending', SECRET)])
    await admin.createTopic('begin', { partitions: 1 })
    const { address } = await Receiver.start()
    const replicas = (await admin.describeTopic('orders')).partitions[0]?.replicas ?? []

    const run = new AuditRun(cluster)
    for (const step of [...grpcSteps(address), ...kafkaSteps(replicas), ...transactionSteps(second.producerId), UNDRAIN])
      await run.play(step)

    const details = run.records.filter(({ name }) => name === 'hook' || name === 'nightly').flatMap((record) => record.details ?? [])
    expect(details).toEqual([
      `orders to http://${address}`,
      `orders to http://${address}; changed: url, headers`,
      '@yearly (UTC) to orders',
    ])
    for (const secret of [SECRET, btoa(SECRET), 'whsec_', 'tmk_']) expect(JSON.stringify(run.records)).not.toContain(secret)
  })
})

it('records reassignments, leader elections and changes of the quorum', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  const { admin } = cluster.admin
  await admin.createTopic('begin', { partitions: 1 })
  const partition = async () => (await admin.describeTopic('begin')).partitions[0]
  const run = new AuditRun(cluster)
  const elections: Step[] = [
    ['Cluster/ElectLeaders', { topics: [{ topic: 'begin' }] }, 'elect-leaders topic begin'],
    ['ElectLeaders', { topicPartitions: [{ topic: 'begin', partitions: [0] }], timeoutMs: 30_000 }, 'elect-leaders topic begin'],
  ]
  // The controller also elects preferred leaders by itself. If it does so first, the election request changes nothing, and the test repeats
  // it.
  const wasNeeded = (response: string): boolean => !/ELECTION_NOT_NEEDED|"errorCode":84/.test(response)
  for (let election = elections.shift(); election !== undefined;) {
    const { leader, replicas: before = [] } = (await partition()) ?? {}
    const replicas = [...before.filter((nodeId) => nodeId !== leader), leader]
    await run.play(['Cluster/Reassign', { partitions: [{ topic: 'begin', replicas }] }, 'reassign topic begin'])
    if (await run.play(election, wasNeeded)) election = elections.shift()
    await expect.poll(partition).toMatchObject({ leader: replicas[0] })
  }
  const { leaderId } = await admin.cluster.describeQuorum()
  const nodeId = leaderId === 3 ? 2 : 3
  await run.play(['Cluster/AlterQuorum', { action: 'QUORUM_ACTION_REMOVE', nodeId }, `remove controller ${nodeId}`])
})
