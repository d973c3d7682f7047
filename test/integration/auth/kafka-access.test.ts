/**
 * Authorization of Kafka requests with Kafka's error codes, and management of ACLs and passwords through Kafka's admin APIs (threat S06 in
 * README.md).
 */
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { CLUSTER_NAME } from '../../../broker/access/access.ts'
import { KAFKA_PERMISSIONS, type RequiredPermission } from '../../../broker/access/required-permissions.ts'
import { APIS } from '../../../broker/transport/kafka/apis.ts'
import {
  ALTER_USER_SCRAM_CREDENTIALS,
  CREATE_ACLS,
  DELETE_ACLS,
  DESCRIBE_ACLS,
  DESCRIBE_USER_SCRAM_CREDENTIALS,
} from '../../../broker/transport/kafka/schemas/access.ts'
import { CREATE_TOPICS } from '../../../broker/transport/kafka/schemas/admin.ts'
import { INIT_PRODUCER_ID } from '../../../broker/transport/kafka/schemas/data.ts'
import { CONSUMER_GROUP_DESCRIBE, DESCRIBE_GROUPS, OFFSET_COMMIT } from '../../../broker/transport/kafka/schemas/groups.ts'
import { DESCRIBE_CLUSTER, METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { LIST_TRANSACTIONS } from '../../../broker/transport/kafka/schemas/transactions.ts'
import { NO_ID } from '../../../broker/transport/kafka/schema.ts'
import { AccessService } from '../../../protocol/gen/tidemark/v1/access.ts'
import { saltPassword } from '../../../protocol/scram.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { nodes, type TestNode } from '../cluster-support.ts'
import { guardedNodes, PlainClient, rule, tokenOf } from './auth-support.ts'
import { adminClient, sayAll, scramLogin } from './kafka-support.ts'

let node: TestNode
let access: PlainClient
let admin: RawClient
const clients: RawClient[] = []

beforeAll(async () => {
  ;[node] = (await guardedNodes(1)) as [TestNode]
  // Exempt the node from the cleanup after each test, because the tests of this file share it.
  nodes.splice(nodes.indexOf(node), 1)
  await node.start()
  access = new PlainClient(node.address)
  admin = await adminClient(node.port)
  clients.push(admin)
})

afterAll(async () => {
  for (const client of clients) client.socket.destroy()
  access.close()
  await node.stop()
})

async function connected(): Promise<RawClient> {
  const client = await RawClient.connect(node.port)
  clients.push(client)
  return client
}

/** Creates a user with a token and returns a client authenticated as that user. */
async function userClient(user: string): Promise<RawClient> {
  await access.alterAccess([tokenOf(user, `tmk_${user}`)])
  const client = await connected()
  expect(await sayAll(client, 'PLAIN', `\0token\0tmk_${user}`)).toMatchObject({ errorCode: 0 })
  return client
}

async function makeTopic(name: string): Promise<string> {
  const topic = { name, numPartitions: 1, replicationFactor: 1, assignments: [], configs: [] }
  const { topics } = await admin.ask(CREATE_TOPICS, 7, { topics: [topic], timeoutMs: 10_000 })
  return topics[0]?.topicId ?? NO_ID
}

async function initTransactionalId(transactionalId: string): Promise<void> {
  const init = async () => (await admin.ask(INIT_PRODUCER_ID, 4, { transactionalId, transactionTimeoutMs: 1000 })).errorCode
  await expect.poll(init).toBe(0)
  await expect.poll(async () => (await admin.ask(LIST_TRANSACTIONS, 0, { stateFilters: [], producerIdFilters: [] })).errorCode).toBe(0)
}

const COMMITTED = { partitionIndex: 0, committedOffset: 0, committedMetadata: '' }
const POSITION = {
  partition: 0,
  partitionIndex: 0,
  fetchOffset: 0,
  partitionMaxBytes: 1e6,
  timestamp: -1,
  leaderEpoch: 0,
  offset: 0,
  acknowledgementBatches: [],
}

const LISTS_NUMBERS = ['DescribeLogDirs', 'ElectLeaders', 'AddPartitionsToTxn']
const NAMES_IDS = ['Fetch', 'ShareFetch', 'ShareAcknowledge']

/** Builds a request for any API by setting the topic and the group under every field name that the APIs use. */
function requestOf(api: string, topic: string, topicId: string, group: string): object {
  const partitions = LISTS_NUMBERS.includes(api) ? [0] : [api.endsWith('OffsetCommit') ? COMMITTED : POSITION]
  const names = { name: topic, topic, topicId: NAMES_IDS.includes(api) ? topicId : NO_ID }
  const of = {
    ...names,
    topicName: topic,
    partitions,
    partitionIndexes: [0],
    numPartitions: 1,
    replicationFactor: 1,
    assignments: null,
    count: 2,
  }
  const resource = { resourceType: 2, resourceName: topic, patternType: 3, configs: [{ name: 'retention.ms', value: '1000' }] }
  const acl = { ...resource, principal: 'User:x', host: '*', operation: 3, permissionType: 3 }
  const member = {
    groupId: group,
    memberId: 'm',
    generationId: 1,
    memberEpoch: 1,
    sessionTimeoutMs: 10_000,
    protocolType: 'consumer',
    protocolName: 'range',
  }
  const changes: Record<string, unknown> = { key: group, coordinatorKeys: [group], groupsNames: [group], groupIds: [group] }
  return {
    ...member,
    ...changes,
    ...(api.includes('Txn') && { transactionalId: group, markers: [{ topics: [of] }] }),
    transactionalIds: [group],
    acks: 1,
    endpointType: 1,
    protocols: [{ name: 'range', metadata: Buffer.alloc(0) }],
    groups:
      api === 'OffsetFetch' || api === 'DescribeShareGroupOffsets'
        ? [{ groupId: group, topics: [{ ...of, ...(api !== 'OffsetFetch' && { partitions: [0] }) }] }]
        : [group],
    topics: api === 'CreateTopics' ? [{ ...of, assignments: [] }] : [of],
    topicData: [{ name: topic, partitionData: [{ index: 0, records: [] }] }],
    topicPartitions: api === 'ElectLeaders' ? [of] : null,
    subscribedTopicNames: [topic],
    resources: [resource],
    creations: [acl],
    filters: [{ ...acl, resourceTypeFilter: 2, patternTypeFilter: 3 }],
    resourceTypeFilter: 1,
    patternTypeFilter: 1,
    operation: 1,
    permissionType: 1,
    deletions: [{ name: 'nobody', mechanism: 1 }],
    entries: [{ entity: [{ entityType: 'user', entityName: 'nobody' }], ops: [{ key: 'producer_byte_rate', value: 1 }] }],
    timeoutMs: 10_000,
    maxBytes: 1e6,
    maxRecords: 1,
  }
}

const REFUSED: Readonly<Partial<Record<RequiredPermission['type'], number>>> = { topic: 29, group: 30, cluster: 31, 'transactional-id': 53 }

function codesIn(value: unknown): number[] {
  if (typeof value !== 'object' || value === null || Buffer.isBuffer(value)) return []
  const { errorCode } = value as { errorCode?: number }
  return [...(errorCode ? [errorCode] : []), ...Object.values(value).flatMap(codesIn)]
}

describe('S06 a Kafka client', () => {
  const guarded = APIS.filter(({ name }) => (KAFKA_PERMISSIONS[name] ?? []).length > 0)

  it.each(guarded)(
    'without permission for $name gets an authorization error or an empty result, and is authorized after a grant',
    async ({ name, schema, versions }) => {
      const [topic, group, user] = [`topic-${name}`, `group-${name}`, `user-${name}`]
      const topicId = name === 'CreateTopics' ? NO_ID : await makeTopic(topic)
      const commit = { groupId: group, memberId: '', topics: [{ name: topic, partitions: [COMMITTED] }] }
      if (name.includes('Group')) await admin.ask(OFFSET_COMMIT, 9, commit)
      if (name === 'ListTransactions') await initTransactionalId(group)
      const client = await userClient(user)
      const ask = async (): Promise<unknown> => client.ask(schema, versions[1], requestOf(name, topic, topicId, group) as never)
      const rights = KAFKA_PERMISSIONS[name] ?? []
      const possible = [...new Set(rights.map(({ type }) => REFUSED[type]))]
      const before = await ask()
      const refusals = codesIn(before)
      if (name === 'ListGroups') expect(before).toMatchObject({ groups: [] })
      else if (name === 'ListTransactions') expect(before).toMatchObject({ transactionStates: [] })
      else {
        expect(refusals).not.toEqual([])
        expect(possible).toEqual(expect.arrayContaining(refusals))
      }
      const named = { topic, group, cluster: CLUSTER_NAME, 'transactional-id': group, subject: topic }
      await access.alterAccess(
        rights.map(({ operation, type }) => rule(user, { operation, resourceType: type, resourceName: named[type] })),
      )
      const after = await ask()
      expect(codesIn(after).filter((code) => [29, 30, 31, 53, 58].includes(code))).toEqual([])
      if (name === 'ListGroups') expect(after).toMatchObject({ groups: [{ groupId: group }] })
      if (name === 'ListTransactions') expect(after).toMatchObject({ transactionStates: [{ transactionalId: group }] })
    },
  )

  it('receives its authorized operations if it requests them', async () => {
    await makeTopic('known')
    const client = await userClient('curious')
    const rights = [{ resourceName: 'known' }, { resourceType: 'group', resourceName: 'readers' }]
    await access.alterAccess(rights.map((one) => rule('curious', one)))
    const bits = (...operations: number[]): number => operations.reduce((sum, one) => sum | (1 << one), 0)
    const topics = { topics: [{ name: 'known', topicId: NO_ID }], includeTopicAuthorizedOperations: true }
    expect(await client.ask(METADATA, 12, topics)).toMatchObject({ topics: [{ topicAuthorizedOperations: bits(3, 8) }] })
    expect(await admin.ask(METADATA, 12, topics)).toMatchObject({ topics: [{ topicAuthorizedOperations: bits(3, 4, 5, 6, 7, 8, 10, 11) }] })
    const cluster = { includeClusterAuthorizedOperations: true }
    expect(await client.ask(DESCRIBE_CLUSTER, 1, cluster)).toMatchObject({ errorCode: 0, clusterAuthorizedOperations: 0 })
    expect(await admin.ask(DESCRIBE_CLUSTER, 1, cluster)).toMatchObject({ clusterAuthorizedOperations: bits(5, 7, 8, 9, 10, 11, 12) })
    const groups = { groups: ['readers'], includeAuthorizedOperations: true }
    expect(await client.ask(DESCRIBE_GROUPS, 5, groups)).toMatchObject({ groups: [{ authorizedOperations: bits(3, 8) }] })
    const newer = { groupIds: ['readers'], includeAuthorizedOperations: true }
    expect(await client.ask(CONSUMER_GROUP_DESCRIBE, 1, newer)).toMatchObject({ groups: [{ authorizedOperations: bits(3, 8) }] })
    expect(await client.ask(METADATA, 12, { topics: topics.topics })).toMatchObject({ topics: [{ topicAuthorizedOperations: -(2 ** 31) }] })
  })
})

describe('ACLs managed through Kafka requests', () => {
  const ACL = {
    resourceType: 2,
    resourceName: 'orders.',
    patternType: 4,
    principal: 'User:app',
    host: '*',
    operation: 3,
    permissionType: 3,
  }
  const ANY = {
    resourceTypeFilter: 1,
    resourceNameFilter: null,
    patternTypeFilter: 1,
    principalFilter: 'User:app',
    hostFilter: null,
    operation: 1,
    permissionType: 1,
  }

  it('are created, listed by resource, and deleted', async () => {
    const group = { ...ACL, resourceType: 3, resourceName: 'billing', patternType: 3, permissionType: 2 }
    const creations = [ACL, { ...ACL, operation: 4 }, group]
    expect((await admin.ask(CREATE_ACLS, 3, { creations })).results.map(({ errorCode }) => errorCode)).toEqual([0, 0, 0])
    const { resources } = await admin.ask(DESCRIBE_ACLS, 3, ANY)
    expect(resources).toEqual([
      {
        resourceType: 3,
        resourceName: 'billing',
        patternType: 3,
        acls: [{ principal: 'User:app', host: '*', operation: 3, permissionType: 2 }],
      },
      {
        resourceType: 2,
        resourceName: 'orders.',
        patternType: 4,
        acls: [3, 4].map((operation) => ({ principal: 'User:app', host: '*', operation, permissionType: 3 })),
      },
    ])
    const about = { ...ANY, resourceTypeFilter: 2, resourceNameFilter: 'orders.eu', patternTypeFilter: 2 }
    expect((await admin.ask(DESCRIBE_ACLS, 3, about)).resources).toHaveLength(1)
    expect((await admin.ask(DESCRIBE_ACLS, 3, { ...about, patternTypeFilter: 3 })).resources).toEqual([])
    const { filterResults } = await admin.ask(DELETE_ACLS, 3, { filters: [about, { ...ANY, resourceTypeFilter: 5 }] })
    expect(filterResults.map(({ matchingAcls }) => matchingAcls.length)).toEqual([2, 0])
    expect((await admin.ask(DESCRIBE_ACLS, 3, ANY)).resources).toHaveLength(1)
  })

  it('exclude ACLs on subjects, as do the requests of older clients', async () => {
    await access.alterAccess([rule('registrar', { resourceType: 'subject', resourceName: 'orders-value' })])
    const principal = 'User:registrar'
    const filter = { ...ANY, principalFilter: principal }
    expect(await admin.ask(DESCRIBE_ACLS, 3, filter)).toMatchObject({ errorCode: 0, resources: [] })
    expect(await admin.ask(DELETE_ACLS, 3, { filters: [filter] })).toMatchObject({ filterResults: [{ errorCode: 0, matchingAcls: [] }] })
    await access.alterAccess([
      tokenOf('lister', 'tmk_lister'),
      rule('lister', { operation: 'describe', resourceType: 'cluster', resourceName: CLUSTER_NAME }),
    ])
    const list = (fields: object) =>
      access.call(AccessService.listRules, { filter: { principal, pattern: 0, ...fields } }, { authorization: 'Bearer tmk_lister' })
    expect(await list({})).toEqual({ rules: [] })
    expect(await list({ includeSubjects: true })).toMatchObject({ rules: [{ resourceType: 'subject' }] })
  })

  it('are rejected individually if they are invalid', async () => {
    const wrong = [
      { resourceType: 7 },
      { resourceType: 1 },
      { patternType: 2 },
      { permissionType: 1 },
      { operation: 99 },
      { operation: 1 },
      { principal: 'app' },
    ]
    const creations = [...wrong.map((one) => ({ ...ACL, ...one })), { ...ACL, resourceName: 'sound' }]
    const { results } = await admin.ask(CREATE_ACLS, 3, { creations })
    expect(results.map(({ errorCode }) => errorCode)).toEqual([...wrong.map(() => 42), 0])
    expect(await admin.ask(DESCRIBE_ACLS, 3, { ...ANY, patternTypeFilter: 0 })).toMatchObject({ errorCode: 42 })
    const filters = [{ ...ANY, permissionType: 9 }]
    expect(await admin.ask(DELETE_ACLS, 3, { filters })).toMatchObject({ filterResults: [{ errorCode: 42, matchingAcls: [] }] })
  })
})

describe('passwords managed through Kafka requests', () => {
  it('are set, listed and removed, and authenticate their user until removal', async () => {
    const salt = Buffer.from('some salt')
    const saltedPassword = await saltPassword('SCRAM-SHA-512', 'secret', salt, 8192)
    const set = { name: 'kafka', mechanism: 2, iterations: 8192, salt, saltedPassword }
    const altered = await admin.ask(ALTER_USER_SCRAM_CREDENTIALS, 0, { deletions: [], upsertions: [set] })
    expect(altered.results).toEqual([{ user: 'kafka', errorCode: 0, errorMessage: null }])
    expect(await scramLogin(await connected(), 'kafka', 'secret', 'SCRAM-SHA-512')).toMatchObject({ errorCode: 0 })
    const infos = { user: 'kafka', errorCode: 0, credentialInfos: [{ mechanism: 2, iterations: 8192 }] }
    expect(await admin.ask(DESCRIBE_USER_SCRAM_CREDENTIALS, 0, { users: null })).toMatchObject({ results: [infos] })
    const named = { users: [{ name: 'kafka' }, { name: 'nobody' }] }
    expect(await admin.ask(DESCRIBE_USER_SCRAM_CREDENTIALS, 0, named)).toMatchObject({
      results: [infos, { user: 'nobody', errorCode: 91 }],
    })
    const deletions = [{ name: 'kafka', mechanism: 2 }]
    expect(await admin.ask(ALTER_USER_SCRAM_CREDENTIALS, 0, { deletions, upsertions: [] })).toMatchObject({ results: [{ errorCode: 0 }] })
    expect(await scramLogin(await connected(), 'kafka', 'secret', 'SCRAM-SHA-512')).toMatchObject({ errorCode: 58 })
  })

  it.each([
    ['an unknown mechanism', { mechanism: 3 }, 33],
    ['too few iterations', { iterations: 100 }, 93],
    ['a password that is not salted', { saltedPassword: Buffer.from('secret') }, 93],
    ['a user without a name', { name: '' }, 93],
  ])('are refused with %s', async (_, wrong, errorCode) => {
    const sound = { name: 'kafka', mechanism: 1, iterations: 4096, salt: Buffer.from('salt'), saltedPassword: Buffer.alloc(32) }
    const upsertions = [{ ...sound, ...wrong }]
    expect(await admin.ask(ALTER_USER_SCRAM_CREDENTIALS, 0, { deletions: [], upsertions })).toMatchObject({ results: [{ errorCode }] })
  })
})
