/** Requests for every gRPC call, Kafka API and HTTP route, each addressed to a topic and a group. */
import { NO_ID } from '../../../broker/transport/kafka/schema.ts'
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
import * as queues from '../../../protocol/gen/tidemark/v1/queues.ts'
import * as quotas from '../../../protocol/gen/tidemark/v1/quotas.ts'
import * as mirrors from '../../../protocol/gen/tidemark/v1/mirrors.ts'
import * as routes from '../../../protocol/gen/tidemark/v1/routes.ts'
import * as schedules from '../../../protocol/gen/tidemark/v1/schedules.ts'
import * as schemas from '../../../protocol/gen/tidemark/v1/schemas.ts'
import * as transactionAdmin from '../../../protocol/gen/tidemark/v1/transaction_admin.ts'
import * as transactions from '../../../protocol/gen/tidemark/v1/transactions.ts'
import * as journals from '../../../protocol/gen/tidemark/v1/journals.ts'
import * as workflows from '../../../protocol/gen/tidemark/v1/workflows.ts'
import type { MessageType } from '../../../protocol/grpc/empty-message.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import type { Method } from './auth-support.ts'

export interface Target {
  /** The topic that the request names. If undefined, the request names no topic, which usually selects all topics. */
  readonly topic?: string
  /** The id of the topic, in URL-safe base64. */
  readonly topicId?: string
  /** The group that the request names. It is also used as the name of a webhook and of a schedule, and as a transactional id. */
  readonly group: string
  /** The URL for a new webhook. */
  readonly url: string
}

const CONTRACT: Readonly<Record<string, unknown>> = {
  ...access,
  ...amqp,
  ...archive,
  ...backlogs,
  ...cluster,
  ...groups,
  ...letters,
  ...log,
  ...jobs,
  ...previews,
  ...push,
  ...queues,
  ...quotas,
  ...mirrors,
  ...routes,
  ...schedules,
  ...schemas,
  ...transactionAdmin,
  ...transactions,
  ...journals,
  ...workflows,
}

/** Returns the definition of a gRPC method and a request for `target`. `call` has the form `Log/Fetch`. */
export function grpcRequest(call: string, target: Target): [Method<object, unknown>, object] {
  const [service, name] = call.split('/') as [string, string]
  const method = Object.values(CONTRACT[`${service}Service`] as Record<string, Method<object, unknown>>).find(({ path }) =>
    path.endsWith(`.${call}`),
  )
  return [method as Method<object, unknown>, fromPartial(requestTypeOf(name), grpcFields(name, target))]
}

const SHARED_REQUESTS: Readonly<Record<string, string>> = {
  ...{ RetryJob: 'RerunJobRequest', RunJobNow: 'RerunJobRequest', CancelRun: 'ChangeRunRequest', RetryRun: 'ChangeRunRequest' },
  ...{ StartRecordRuns: 'SendToRunsRequest', DescribeRun: 'RunName' },
}

export function requestTypeOf(method: string): MessageType<object> {
  return CONTRACT[SHARED_REQUESTS[method] ?? `${method.replace('Stream', '')}Request`] as MessageType<object>
}

/**
 * Returns fields that fit any gRPC request. Extra fields are harmless, because `fromPartial` ignores those that a message does not have.
 */
function grpcFields(name: string, { topic, topicId, group, url }: Target): object {
  const names = topic === undefined ? [] : [topic]
  const place = { topic, topicId: Buffer.from(topicId ?? '', 'base64url'), partition: 0, maxBytes: 1e6 }
  const resource = { scope: 0, name: topic }
  const common = {
    ...place,
    group,
    groups: [group],
    name: group,
    names,
    all: topic === undefined,
    topics: /^(DescribeArchive|DescribeTopics|DescribeLogs|Heartbeat|PromoteMirror)$/.test(name)
      ? names
      : names.map(() => ({ topic, name: topic })),
    partitions: topic === undefined && topicId === undefined ? [] : [place],
    resources: [{ ...resource, resource }],
    worker: 'sweep',
    workflow: topic,
    cursors: [{ id: '0-0' }],
    writes: [{ id: '0-0' }],
    maxJobs: 1,
    cron: '@yearly',
    schedule: { name: 'sweep', topic, cron: '@yearly', record: {} },
    subscription: { name: group, topic, url },
    target: { $case: 'position', value: 1 },
    dryRun: true,
  }
  const special: Readonly<Record<string, object>> = {
    Heartbeat: { group: 'sweep', memberId: 'sweep', topicPattern: '.*' },
    PurgeQueues: { partitions: [] },
    ResetQueue: { partitions: [], target: { $case: 'earliest', value: true } },
    DeleteQueue: { group: 'sweep' },
    DescribeJobs: { offsets: [0] },
    RetryJob: { offset: 1e9 },
    RunJobNow: { offset: 1e9 },
    CancelJob: { offset: 1e9 },
    RestoreTopic: { topicId: '', target: '' },
    CreateRoute: { source: topic, target: 'orders' },
    DeclareAmqp: { resource: { kind: 'queue', name: topic } },
    DeleteAmqp: { resource: { kind: 'exchange', name: topic } },
    DeleteAmqpResource: { resource: { kind: 'exchange', name: topic } },
    ChangeSchedule: { action: 1 },
    AlterQuorum: { action: 2, nodeId: 99 },
    CreateToken: { user: 'sweep' },
    CreateAccessKey: { user: 'sweep' },
    CheckAccess: { principal: 'User:sweep', operation: 'read', resourceType: 'topic', resourceName: topic },
  }
  return { ...common, ...special[name] }
}

/** Builds a request for any Kafka API. Extra fields are harmless, because the codec ignores those that a request does not have. */
export function kafkaRequest(api: string, { topic, topicId = NO_ID, group }: Target): object {
  const position = { partition: 0, partitionIndex: 0, fetchOffset: 0, partitionMaxBytes: 1e6, timestamp: -1, acknowledgementBatches: [] }
  const partitions = /^(DescribeLogDirs|ElectLeaders|DescribeShareGroupOffsets|AddPartitionsToTxn)$/.test(api) ? [0] : [position]
  const entry = { name: topic ?? '', topic: topic ?? '', topicName: topic ?? '', topicId, partitions, partitionIndexes: [0], count: 2 }
  const selectsAll = /^(Metadata|OffsetFetch|DescribeLogDirs|ListPartitionReassignments|DescribeShareGroupOffsets)$/.test(api)
  const topics = selectsAll && topic === undefined && topicId === NO_ID ? null : [entry]
  const common = {
    groupId: group,
    key: group,
    coordinatorKeys: [group],
    groupsNames: [group],
    groupIds: [group],
    groups: /^(OffsetFetch|DescribeShareGroupOffsets)$/.test(api) ? [{ groupId: group, topics }] : [group],
    memberId: 'sweep',
    memberEpoch: 1,
    topics,
    topicData: [{ name: entry.name, topicId, partitionData: [{ index: 0, records: [] }] }],
    topicPartitions: api === 'ElectLeaders' ? [entry] : null,
    subscribedTopicNames: topic === undefined ? null : [topic],
    resources: [{ resourceType: 2, resourceName: entry.name, configs: [] }],
    acks: 1,
    endpointType: 1,
    timeoutMs: 10_000,
    maxBytes: 1e6,
    maxRecords: 1,
    transactionalIds: [group],
    ...(api.includes('Txn') && { transactionalId: 'sweep' }),
  }
  const special: Readonly<Record<string, object>> = {
    DeleteTopics: { topics: [{ name: topic ?? null, topicId }] },
    WriteTxnMarkers: { markers: [{ topics }] },
    DescribeAcls: { resourceTypeFilter: 1, patternTypeFilter: 1, operation: 1, permissionType: 1 },
  }
  return { ...common, ...special[api] }
}

/** Builds the URL and the `fetch` options for an HTTP route. `path` is a path of the route table, with the placeholder `{topic}`. */
export function httpRequest(method: string, path: string, { topic = 'orders', group }: Target): [string, RequestInit] {
  const url = path.replace(/\{\w+\}/, topic)
  // A stream would not end.
  const from = path.endsWith('/output') ? '&from=end' : ''
  if (method === 'GET' && path.startsWith('/queues/')) return [`${url}?group=${group}&partition=0&offset=0${from}`, {}]
  if (path.endsWith('/add')) return [url, { method, body: JSON.stringify({ group, value: 'sweep' }) }]
  if (/\/(cancel|retry-job|run-now)$/.test(path)) return [url, { method, body: JSON.stringify({ group, partition: 0, offset: 1e9 }) }]
  if (method === 'GET') return [url.startsWith('/console/') ? `${url}?${new URLSearchParams({ topic, group }).toString()}` : url, {}]
  if (path === '/transactions') return [url, { method, body: JSON.stringify({ records: [{ topic, value: 'sweep' }] }) }]
  const body = path.endsWith('/records') ? { value: 'sweep' } : path.endsWith('/receive') ? { group } : { receipts: [] }
  return [url, { method, body: JSON.stringify(body) }]
}
