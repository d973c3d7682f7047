/** No call bypasses authorization (threat S06 in README.md). */
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { GRPC_PERMISSIONS } from '../../../broker/api/methods.ts'
import { ROUTES } from '../../../broker/transport/http/routes.ts'
import { APIS } from '../../../broker/transport/kafka/apis.ts'
import { CLUSTER_NAME } from '../../../broker/access/access.ts'
import { KAFKA_PERMISSIONS, type RequiredPermission } from '../../../broker/access/required-permissions.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import * as access from '../../../protocol/gen/tidemark/v1/access.ts'
import * as amqp from '../../../protocol/gen/tidemark/v1/amqp.ts'
import * as archive from '../../../protocol/gen/tidemark/v1/archive.ts'
import * as backlogs from '../../../protocol/gen/tidemark/v1/backlogs.ts'
import * as cluster from '../../../protocol/gen/tidemark/v1/cluster.ts'
import * as letters from '../../../protocol/gen/tidemark/v1/dead_letters.ts'
import * as groups from '../../../protocol/gen/tidemark/v1/groups.ts'
import * as jobs from '../../../protocol/gen/tidemark/v1/jobs.ts'
import * as log from '../../../protocol/gen/tidemark/v1/log.ts'
import * as previews from '../../../protocol/gen/tidemark/v1/previews.ts'
import * as push from '../../../protocol/gen/tidemark/v1/push.ts'
import * as quotas from '../../../protocol/gen/tidemark/v1/quotas.ts'
import * as queues from '../../../protocol/gen/tidemark/v1/queues.ts'
import * as mirrors from '../../../protocol/gen/tidemark/v1/mirrors.ts'
import * as routes from '../../../protocol/gen/tidemark/v1/routes.ts'
import * as schedules from '../../../protocol/gen/tidemark/v1/schedules.ts'
import * as schemas from '../../../protocol/gen/tidemark/v1/schemas.ts'
import * as transactionAdmin from '../../../protocol/gen/tidemark/v1/transaction_admin.ts'
import * as transactions from '../../../protocol/gen/tidemark/v1/transactions.ts'
import * as workflows from '../../../protocol/gen/tidemark/v1/workflows.ts'
import { ApiDescriptors } from '../../../protocol/grpc/api-descriptors.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { nodes, type TestNode } from '../cluster-support.ts'
import { retried } from '../transactions/support.ts'
import { requestTypeOf } from './hidden-topic-requests.ts'
import { AS_ADMIN, guardedNodes, type Method, PlainClient, rule, showing, tokenOf } from './auth-support.ts'

const PREFIX = 'tidemark.v1.'
const FOR_NODES = [
  'ArchiveReports',
  'Controller',
  'GroupNodes',
  'MirrorNodes',
  'ExchangeNodes',
  'Quorum',
  'QueueCoordinator',
  'Redrive',
  'Replica',
  'RouteCoordinator',
  'TransactionCoordinator',
  'WorkflowCoordinator',
]

it('S06 every gRPC call, Kafka API and HTTP route declares its required permissions', () => {
  const calls = new ApiDescriptors().services
    .filter((name) => name.startsWith(PREFIX) && !FOR_NODES.includes(name.slice(PREFIX.length)))
    .flatMap((name) => callsOf(name))
    .filter((call) => call !== 'Access/Authenticate')
  expect(Object.keys(GRPC_PERMISSIONS).sort()).toEqual(calls.sort())
  expect(Object.keys(KAFKA_PERMISSIONS).sort()).toEqual(APIS.map(({ name }) => name).sort())
})

const SERVICES: Readonly<Record<string, object>> = {
  Amqp: amqp.AmqpService,
  Archive: archive.ArchiveService,
  Backlogs: backlogs.BacklogsService,
  Cluster: cluster.ClusterService,
  DeadLetters: letters.DeadLettersService,
  Groups: groups.GroupsService,
  Log: log.LogService,
  Schedules: schedules.SchedulesService,
  Schemas: schemas.SchemasService,
  Previews: previews.PreviewsService,
  Push: push.PushService,
  Mirrors: mirrors.MirrorsService,
  Routes: routes.RoutesService,
  Queues: queues.QueuesService,
  Jobs: jobs.JobsService,
  Quotas: quotas.QuotasService,
  Access: access.AccessService,
  Transactions: transactions.TransactionsService,
  TransactionAdmin: transactionAdmin.TransactionAdminService,
  Workflows: workflows.WorkflowsService,
  JobOutput: workflows.JobOutputService,
}

function callsOf(service: string): string[] {
  const short = service.slice(PREFIX.length)
  return Object.values(SERVICES[short] ?? {}).map(({ path }: { path: string }) => path.slice(`/${PREFIX}`.length))
}

/**
 * A request for a topic and a group. For calls that filter their response instead of failing, `sees` checks whether the resource is
 * included.
 */
interface CallCase {
  /** `producerId` is a transactional producer that the caller has allocated, if the call needs one. */
  readonly request: (topic: string, group: string, producerId?: number) => object
  readonly sees?: (response: never, topic: string, group: string) => boolean
}

const partition = (topic: string) => ({ topic, partition: 0 })
const yearly = (topic: string) => ({ name: topic, topic, cron: '@yearly', record: {} })
/** No records are written to this webhook's topic, so its URL is never called. */
const subscription = (topic: string, name: string) => ({ name, topic, url: 'https://localhost/' })
const run = (topic: string) => {
  const runs = [{ id: 'a', start: {} }]
  return { workflow: topic.replace('workflow.', ''), id: 'a', nodeId: -1, messages: runs, cursors: runs, appends: runs }
}
const output = (topic: string, group: string) => ({ topic, group, writes: [{ id: '0-0' }], cursors: [{ id: '0-0' }] })
const route = (topic: string, name: string) => ({ name, source: topic, target: `${topic}-copy` })
const exchange = (name: string) => ({ resource: { kind: 'exchange', name } })
const CALL_CASES: Readonly<Record<string, CallCase>> = {
  'Cluster/DescribeCluster': { request: () => ({}) },
  'Cluster/DescribeTopics': { request: (topic) => ({ topics: [topic] }) },
  'Cluster/CreateTopics': { request: (topic) => ({ topics: [{ name: topic }] }) },
  'Cluster/DeleteTopics': { request: (topic) => ({ names: [topic] }) },
  'Cluster/GrowTopics': { request: (topic) => ({ topics: [{ name: topic, partitions: 2 }] }) },
  'Cluster/DescribeConfigs': { request: (topic) => ({ resources: [{ scope: 0, name: topic }] }) },
  'Cluster/AlterConfigs': { request: (topic) => ({ resources: [{ resource: { scope: 0, name: topic }, set: { 'retention.ms': '1d' } }] }) },
  'Cluster/InitProducer': { request: () => ({}) },
  'Cluster/ElectLeaders': { request: (topic) => ({ topics: [{ topic }] }) },
  'Cluster/Reassign': { request: (topic) => ({ partitions: [{ topic, partition: 9, replicas: [1] }] }) },
  'Cluster/ListReassignments': { request: () => ({}) },
  'Cluster/AlterNodes': { request: () => ({ nodes: [{ nodeId: 99, action: 3 }] }) },
  'Cluster/DescribeQuorum': { request: () => ({}) },
  'Cluster/AlterQuorum': { request: () => ({ action: 2, nodeId: 99 }) },
  'Log/Produce': { request: (topic) => ({ partitions: [partition(topic)] }) },
  'Log/ProduceStream': { request: (topic) => ({ partitions: [partition(topic)] }) },
  'Log/Fetch': { request: (topic) => ({ partitions: [partition(topic)] }) },
  'Log/FetchStream': { request: (topic) => ({ partitions: [partition(topic)] }) },
  'Schemas/CallRegistry': { request: (_, subject) => ({ method: 'GET', path: `/subjects/${subject}/versions/1` }) },
  'Backlogs/DescribeBacklog': { request: (topic) => ({ topic }) },
  'Log/ListOffsets': { request: (topic) => ({ partitions: [partition(topic)] }) },
  'Log/DeleteRecords': { request: (topic) => ({ partitions: [partition(topic)] }) },
  'Log/DescribeLogs': {
    request: () => ({}),
    sees: ({ partitions }: { partitions: { topic: string }[] }, topic) => partitions.some((one) => one.topic === topic),
  },
  'Groups/FindCoordinators': { request: (_, group) => ({ groups: [group] }) },
  'Groups/Heartbeat': { request: (topic, group) => ({ group, memberId: 'm', topics: [topic] }) },
  'Groups/CommitOffsets': { request: (topic, group) => ({ group, partitions: [partition(topic)] }) },
  'Groups/FetchOffsets': { request: (topic, group) => ({ group, partitions: [partition(topic)] }) },
  'Groups/ListGroups': {
    request: () => ({}),
    sees: ({ groups }: { groups: { group: string }[] }, _, group) => groups.some((one) => one.group === group),
  },
  'Groups/DescribeGroups': { request: (_, group) => ({ groups: [group] }) },
  'Groups/ResetOffsets': { request: (topic, group) => ({ group, topics: [{ topic }], target: { $case: 'position', value: 1 } }) },
  'Groups/DeleteGroups': { request: (_, group) => ({ groups: [group] }) },
  'Queues/Work': { request: (topic, group) => ({ topic, group, worker: 'w' }) },
  'Queues/WorkStream': { request: (topic, group) => ({ topic, group, worker: 'w' }) },
  'Queues/DescribeQueues': { request: (topic, group) => ({ topic, group }) },
  'Queues/ResetQueue': { request: (topic, group) => ({ topic, group, target: { $case: 'earliest', value: true }, dryRun: true }) },
  'Queues/DeleteQueue': { request: (topic, group) => ({ topic, group }) },
  'Queues/PeekJobs': { request: (topic, group) => ({ topic, group }) },
  'Jobs/DescribeJobs': { request: (topic, group) => ({ topic, group, offsets: [0] }) },
  'Queues/FindJobs': { request: (topic, group) => ({ topic, group }) },
  'Jobs/ReserveJobIds': { request: (topic, group) => ({ topic, group }) },
  'Jobs/PrepareJobs': { request: (topic, group) => ({ topic, group }) },
  'Jobs/RetryJob': { request: (topic, group) => ({ topic, group }) },
  'Jobs/RunJobNow': { request: (topic, group) => ({ topic, group }) },
  'Jobs/CancelJob': { request: (topic, group) => ({ topic, group }) },
  'Previews/DeleteTopic': { request: (topic) => ({ topic }) },
  'Previews/AlterTopic': { request: (topic) => ({ topic, set: { 'retention.ms': '1d' } }) },
  'Previews/DeleteUser': { request: () => ({ user: 'nobody' }) },
  'Previews/DeleteAmqpResource': { request: (name) => ({ resource: { kind: 'exchange', name } }) },
  'Previews/PurgeQueue': { request: (topic, group) => ({ topic, group }) },
  'Queues/PurgeQueues': { request: (topic, group) => ({ topic, group }) },
  'DeadLetters/ListDeadLetters': { request: (topic, group) => ({ topic, group }) },
  'DeadLetters/RedriveDeadLetters': { request: (topic, group) => ({ topic, group }) },
  'DeadLetters/DropDeadLetters': { request: (topic, group) => ({ topic, group }) },
  'Groups/DeleteOffsets': { request: (topic, group) => ({ group, topics: [{ topic }] }) },
  'Push/CreateSubscription': { request: (topic, group) => ({ subscription: subscription(topic, group) }) },
  'Push/ValidateSubscription': { request: (topic, group) => ({ subscription: subscription(topic, group) }) },
  'Push/UpdateSubscription': { request: (_, group) => ({ name: group, concurrency: 2 }) },
  'Push/ListSubscriptions': { request: (_, group) => ({ name: group }) },
  'Push/PauseSubscription': { request: (_, group) => ({ name: group }) },
  'Push/ResumeSubscription': { request: (_, group) => ({ name: group }) },
  'Push/TestSubscription': { request: (_, group) => ({ name: group }) },
  'Push/DeleteSubscription': { request: (_, group) => ({ name: group }) },
  'Amqp/DeclareAmqp': { request: exchange },
  'Amqp/DeleteAmqp': { request: exchange },
  'Amqp/ListAmqp': {
    request: () => ({}),
    sees: ({ resources }: amqp.ListAmqpResponse, topic) => resources.some(({ name }) => name === topic),
  },
  'Routes/CreateRoute': { request: route },
  'Routes/UpdateRoute': { request: (_, group) => ({ name: group }) },
  'Routes/ListRoutes': { request: (_, group) => ({ name: group }) },
  'Routes/PauseRoute': { request: (_, group) => ({ name: group }) },
  'Routes/ResumeRoute': { request: (_, group) => ({ name: group }) },
  'Routes/DeleteRoute': { request: (_, group) => ({ name: group }) },
  ...Object.fromEntries(callsOf(`${PREFIX}Workflows`).map((call) => [call, { request: run }])),
  'JobOutput/WriteJobOutput': { request: output },
  'JobOutput/ReadJobOutput': { request: output },
  'Mirrors/CreateMirror': { request: () => ({}) },
  'Mirrors/UpdateMirror': { request: () => ({}) },
  'Mirrors/ListMirrors': { request: () => ({}) },
  'Mirrors/VerifyMirror': { request: () => ({}) },
  'Mirrors/PauseMirror': { request: () => ({}) },
  'Mirrors/ResumeMirror': { request: () => ({}) },
  'Mirrors/PromoteMirror': { request: () => ({}) },
  'Mirrors/DeleteMirror': { request: () => ({}) },
  'Schedules/DelayRecords': { request: (topic) => ({ topic }) },
  'Schedules/StageDelayedRecords': { request: (topic) => ({ topic }) },
  'Schedules/CreateSchedule': { request: (topic) => ({ schedule: yearly(topic) }) },
  'Schedules/ListSchedules': {
    request: () => ({}),
    sees: ({ schedules: seen }: { schedules: { topic: string }[] }, topic) => seen.some((one) => one.topic === topic),
  },
  'Schedules/CountDelayedRecords': { request: (topic) => ({ topic }) },
  'Schedules/ListDelayedRecords': { request: (topic) => ({ topic }) },
  'Schedules/CancelDelayedRecords': { request: (topic) => ({ topic, all: true }) },
  'Schedules/ChangeSchedule': { request: (topic) => ({ name: topic, action: 1 }) },
  'Schedules/PreviewSchedule': { request: (topic) => ({ topic, cron: '@yearly' }) },
  'Transactions/InitTransactions': { request: () => ({}) },
  'Transactions/EndTransaction': {
    request: (topic, _, producerId) => ({ producerId, commit: true, participants: [{ topic, partitions: [0] }] }),
  },
  'TransactionAdmin/ListTransactions': {
    request: () => ({}),
    sees: ({ transactions: seen }: { transactions: { transactionalId: string }[] }, _, id) =>
      seen.some((one) => one.transactionalId === id),
  },
  'TransactionAdmin/ListOpenTransactions': { request: (topic) => ({ topics: [{ topic }] }) },
  'TransactionAdmin/AbortTransaction': { request: () => ({ transactionalId: 'absent' }) },
  'Archive/DescribeArchive': { request: (topic) => ({ topics: [topic] }) },
  'Archive/ListArchive': { request: () => ({}) },
  'Archive/VerifyArchive': { request: partition },
  'Archive/CreateRestorePoint': { request: () => ({}) },
  'Archive/RestoreTopic': { request: (topic) => ({ topic }) },
  'Archive/RestoreCluster': { request: () => ({}) },
  'Quotas/DescribeQuotas': { request: () => ({}) },
  'Quotas/AlterQuotas': { request: () => ({ quotas: [{ clientId: 'app', set: { producer_byte_rate: 1 } }] }) },
  'Access/DescribeUsers': { request: () => ({}) },
  'Access/AlterPasswords': { request: () => ({ removed: [{ user: 'nobody', mechanism: 'SCRAM-SHA-256' }] }) },
  'Access/RemoveUsers': { request: () => ({ users: ['nobody'] }) },
  'Access/CreateAccessKey': { request: () => ({ user: 'somebody', name: 'key' }) },
  'Access/CreateToken': { request: () => ({ user: 'somebody', name: 'made' }) },
  'Access/RemoveToken': { request: () => ({ user: 'nobody', name: 'none' }) },
  'Access/ListRules': { request: () => ({}) },
  'Access/AddRules': { request: () => ({}) },
  'Access/RemoveRules': { request: () => ({}) },
  'Access/CheckAccess': { request: () => ({ principal: 'User:x', operation: 'read', resourceType: 'topic', resourceName: 'x' }) },
}

describe('S06 a call', () => {
  let node: TestNode
  let client: PlainClient

  beforeAll(async () => {
    ;[node] = (await guardedNodes(1)) as [TestNode]
    // Exempt the node from the cleanup after each test, because the tests of this file share it.
    nodes.splice(nodes.indexOf(node), 1)
    await node.start()
    client = new PlainClient(node.address)
    await client.alterAccess(['none', 'wrong', 'right', 'part'].map((user) => tokenOf(user, `tmk_${user}`)))
  })
  afterAll(async () => {
    client.close()
    await node.stop()
  })

  function ask(call: string, request: object, headers: Readonly<Record<string, string>>): Promise<never> {
    const [service, name] = call.split('/') as [string, string]
    const method = (SERVICES[service] as Record<string, Method<object, never>>)[`${name.charAt(0).toLowerCase()}${name.slice(1)}`]
    return client.call(method as Method<object, never>, fromPartial(requestTypeOf(name), request), headers)
  }

  const asAdmin = (call: string, request: object): Promise<never> => ask(call, request, AS_ADMIN)

  /** Allocates a transactional producer for a user, who has the permission for that only meanwhile. */
  async function producerOf(user: string): Promise<number> {
    const acl = rule(user, { operation: 'idempotent-write', resourceType: 'cluster', resourceName: CLUSTER_NAME })
    await client.alterAccess([acl])
    const { producerId } = await retried<{ producerId: number }>(() => ask('Transactions/InitTransactions', {}, showing(`tmk_${user}`)))
    await client.alterAccess([{ ...acl, removed: true }])
    return producerId
  }

  /** Whether the call passes authorization. It may still fail for another reason. */
  async function isAuthorized(call: string, user: string, topic: string, group: string): Promise<boolean> {
    const play = CALL_CASES[call] as CallCase
    const producerId = call === 'Transactions/EndTransaction' ? await producerOf(user) : undefined
    try {
      const response = await ask(call, play.request(topic, group, producerId), showing(`tmk_${user}`))
      return !isRefused(response) && (play.sees?.(response, topic, group) ?? true)
    } catch (error) {
      if (!TidemarkError.is(error)) throw error
      return !/AUTHORIZATION_FAILED|UNAUTHENTICATED/.test(error.code)
    }
  }

  it.each(Object.entries(GRPC_PERMISSIONS).filter(([, rights]) => rights.length > 0))(
    '%s is denied without a permission or with a wrong one, and allowed with the required ones',
    async (call, rights) => {
      const id = call.replace('/', '-')
      const isWorkflow = call.startsWith('Workflows/')
      const topic = isWorkflow ? `workflow.${id}` : `topic-${id}`
      // The name of the group, or of the transactional id.
      const group =
        call === 'TransactionAdmin/ListTransactions' ? `__tidemark-${await producerOf('part')}` : isWorkflow ? topic : `group-${id}`
      if (call !== 'Cluster/CreateTopics') await asAdmin('Cluster/CreateTopics', { topics: [{ name: topic, partitions: 1 }] })
      if (call.startsWith('Schedules/')) await asAdmin('Schedules/CreateSchedule', { schedule: yearly(topic) })
      if (call.startsWith('Push/')) await asAdmin('Push/CreateSubscription', { subscription: subscription(topic, group) })
      if (call === 'Amqp/ListAmqp') await asAdmin('Amqp/DeclareAmqp', exchange(topic))
      if (call.startsWith('Routes/')) {
        await asAdmin('Cluster/CreateTopics', { topics: [{ name: `${topic}-copy`, partitions: 1 }] })
        await asAdmin('Routes/CreateRoute', route(topic, group))
      }
      if (call === 'Routes/ListRoutes')
        await client.alterAccess([rule('right', { operation: 'describe', resourceType: 'topic', resourceName: `${topic}-copy` })])
      if (call.startsWith('Groups/')) await asAdmin('Groups/CommitOffsets', { group, partitions: [partition(topic)] })
      const topicFor = (operation: string): string => {
        if (call.startsWith('Routes/') && operation === 'write') return `${topic}-copy`
        return call.startsWith('DeadLetters/') && operation === 'read' ? `${topic}.${group}.dead` : topic
      }
      const named = ({ operation, type }: RequiredPermission, name?: string) => ({
        operation,
        resourceType: type,
        resourceName: type === 'cluster' ? CLUSTER_NAME : (name ?? (type === 'topic' ? topicFor(operation) : group)),
      })
      const ofOthers = rights.map((right) => (right.type === 'cluster' ? { ...right, operation: 'cluster-action' as const } : right))
      await client.alterAccess(ofOthers.map((right) => rule('wrong', named(right, 'another'))))
      const needed = rights.filter(({ or }, at) => or === undefined || rights.findIndex((other) => other.or === or) === at)
      expect(await isAuthorized(call, 'none', topic, group)).toBe(false)
      // Write permission on any topic is enough to obtain a producer id.
      if (!call.includes('/Init')) expect(await isAuthorized(call, 'wrong', topic, group)).toBe(false)
      if (needed.length > 1)
        for (const [at, right] of needed.entries()) {
          const added = rule('part', named(right))
          await client.alterAccess([added])
          expect(await isAuthorized(call, 'part', topic, group), `with right ${at} alone`).toBe(false)
          await client.alterAccess([{ ...added, removed: true }])
        }
      await client.alterAccess(needed.map((right) => rule('right', named(right))))
      expect(await isAuthorized(call, 'right', topic, group)).toBe(true)
    },
  )

  it.each(ROUTES)('$method $path requires each of its permissions, and no others', async ({ method, path, permissions }) => {
    const name = `http-${method}-${path.split('/').at(-1)}`
    const isWorkflow = path.startsWith('/workflows/')
    const [topic, group] = isWorkflow ? [`workflow.${name}`, `workflow.${name}`] : [name, `group-${name}`]
    await asAdmin('Cluster/CreateTopics', { topics: [{ name: topic, partitions: 1 }] })
    const post = (target: string, body: object | undefined, headers: Readonly<Record<string, string>>): Promise<Response> =>
      fetch(`http://${node.address}${target.replace('{topic}', topic).replace('{workflow}', name)}`, {
        method: body === undefined ? 'GET' : 'POST',
        headers: { ...headers, 'content-type': 'application/json' },
        body: body === undefined ? null : JSON.stringify(body),
      })
    await post('/topics/{topic}/records', { value: 'a job' }, AS_ADMIN)
    const received = await post('/queues/{topic}/receive', { group, wait: '50s', lease: '10m' }, AS_ADMIN)
    const { receipt } = ((await received.json()) as { jobs: [{ receipt: string }] }).jobs[0]
    if (path.endsWith('result')) await post('/queues/{topic}/ack', { receipt, result: 'done' }, AS_ADMIN)
    if (isWorkflow) await post('/workflows/{workflow}/start', { id: 'a' }, AS_ADMIN)
    const selection = isWorkflow ? '?id=a' : `?group=${group}&partition=0&offset=0`
    const query = method === 'GET' && !/records|runs/.test(path) ? selection : ''
    const settlement = { receipt, ...(path.endsWith('extend') && { lease: '1m' }), ...(path.endsWith('progress') && { progress: 1 }) }
    const bodies: Record<string, object> = {
      records: { value: 1 },
      add: { group, value: 1 },
      receive: { group },
      'retry-job': { group, partition: 0, offset: 0 },
      'run-now': { group, partition: 0, offset: 0 },
      cancel: { group, partition: 0, offset: 0 },
      transactions: { records: [{ topic, value: 1 }] },
    }
    const body = isWorkflow
      ? { id: 'a', ...(path.endsWith('signal') && { event: 'go' }) }
      : (bodies[path.split('/').at(-1) ?? ''] ?? settlement)
    const statusWith = async (granted: readonly RequiredPermission[]): Promise<number> => {
      const acls = granted.map(({ operation, type }) =>
        rule('part', { operation, resourceType: type, resourceName: type === 'topic' ? topic : group }),
      )
      await client.alterAccess(acls)
      const { status, body: stream } = await post(path + query, method === 'GET' ? undefined : body, showing('tmk_part'))
      await stream?.cancel()
      await client.alterAccess(acls.map((acl) => ({ ...acl, removed: true })))
      return status
    }
    for (const missing of permissions) expect(await statusWith(permissions.filter((one) => one !== missing))).toBe(403)
    expect(await statusWith(permissions)).toBe(isWorkflow && path.endsWith('result') ? 202 : 200)
  })
})

function isRefused(response: object): boolean {
  return /"code":"[A-Z_]*AUTHORIZATION_FAILED"/.test(JSON.stringify(response))
}
