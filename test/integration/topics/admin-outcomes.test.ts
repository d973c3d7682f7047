/**
 * Every admin method that changes something, when its response is lost. The node receives and applies each request; only the response is
 * discarded. The type of `METHODS` and the first test require a row for every method of `Admin`.
 */
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { Admin } from '../../../client/admin/admin.ts'
import { withAuthentication } from '../../../client/auth/authenticated-transport.ts'
import { ClusterClient } from '../../../client/cluster-client.ts'
import { Tidemark } from '../../../client/connect.ts'
import { createGrpcTransport } from '../../../client/transport/grpc-transport.ts'
import type { Connection, UnaryCalls } from '../../../client/transport/transport.ts'
import { type ErrorCode, TidemarkError } from '../../../protocol/errors.ts'
import { nodeClock, nodeRandom, nodeTimers } from '../../../runtime/node.ts'
import { NEVER_MS } from '../../support/timeouts.ts'
import { Bucket, produce } from '../archive/archive-support.ts'
import { ADMIN } from '../auth/auth-support.ts'
import { type Deployment, OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { ALLOW_RECEIVERS } from '../webhooks/push-support.ts'

interface Change {
  /** The gRPC method whose response is lost. */
  readonly rpc: keyof UnaryCalls
  /** Creates what the change needs. A topic called `name` exists already. */
  readonly given?: (cluster: Deployment, name: string) => Promise<unknown>
  readonly run: (admin: Admin, name: string) => Promise<unknown>
  /** How the call ends if no time is left for a retry. Default: it rejects with the outcome `indeterminate`. */
  readonly withoutRetry?: 'resolves'
  /** The error of the retry, whose outcome must be `indeterminate`. Default: the retry succeeds. */
  readonly retryError?: ErrorCode
  /** The result of a successful retry, where it differs from that of an undisturbed call. */
  readonly retryResult?: unknown
}

type Table<Api> = { readonly [Name in keyof Api]: Api[Name] extends (...args: never) => unknown ? Change | 'reads' : Table<Api[Name]> }

const REQUEST_TIMEOUT_MS = 600_000
const UNKNOWN_NODE = 99

/** No record is written to the topics of the webhooks, so nothing is sent to this URL. */
const WEBHOOK_URL = 'http://127.0.0.1:1/'

const queueOf = (name: string) => ({ topic: name, group: name })
const ruleOf = (name: string) => ({ user: name, operation: 'read', topic: name }) as const
const createRoute = (admin: Admin, name: string) => admin.routes.create(name, { from: name, to: 'target' })
const declareExchange = (admin: Admin, name: string) => admin.amqp.declare({ kind: 'exchange', name })
const createWebhook = (admin: Admin, name: string) => admin.push.create(name, { topic: name, url: WEBHOOK_URL })
const createSchedule = (admin: Admin, name: string) => admin.schedules.create(name, { cron: '@yearly', to: name, value: 'tick' })
const createQueue = (admin: Admin, name: string) => admin.queues.reset(queueOf(name), 'earliest')
const createGroup = (admin: Admin, name: string) => admin.groups.resetOffsets(name, 'earliest', { topics: [{ topic: name }] })
const createToken = (admin: Admin, name: string) => admin.users.createToken(name, 'token')

const mirrorSource = shareCluster(OPEN_NODE.deploy)
const promoteMirror = (admin: Admin, name: string) => admin.mirrors.promote(name, { force: true })
let mirroredCount = 0

async function createMirror(admin: Admin, name: string): Promise<unknown> {
  const topics = `mirrored-${mirroredCount++}`
  await mirrorSource().createTopic(topics, { partitions: 1 })
  return admin.mirrors.create(name, { from: mirrorSource().entry.address, topics })
}

function after(create: Change['run']): Pick<Change, 'given'> {
  return { given: (cluster, name) => create(cluster.admin.admin, name) }
}

async function delayJob({ admin: tm }: Deployment, name: string): Promise<void> {
  await produce(tm, name, ['job'])
  for await (const job of tm.queue(name, { group: name }).receive()) {
    await job.retry({ after: '1h' })
    break
  }
}

async function archiveRecord(cluster: Deployment, name: string): Promise<void> {
  await cluster.admin.admin.alterConfigs(name, { set: { 'remote.storage.enable': 'true' } })
  await produce(cluster.admin, name, ['record'])
  await cluster.admin.admin.archive.createPoint()
}

const METHODS: Table<Admin> = {
  diff: 'reads',
  export: 'reads',
  listTopics: 'reads',
  describeTopic: 'reads',
  backlog: 'reads',
  describeConfigs: 'reads',
  describeNodeConfigs: 'reads',
  describeClusterConfigs: 'reads',
  offsets: 'reads',
  knownOffsets: 'reads',
  offsetsForTimestamp: 'reads',
  describeCluster: 'reads',
  apply: { rpc: 'createRoute', run: (admin, name) => admin.apply({ routes: { [name]: { from: name, to: 'target' } } }) },
  // After a timeout, the client checks whether the topic exists.
  createTopic: { rpc: 'createTopics', run: (admin, name) => admin.createTopic(`${name}-new`), withoutRetry: 'resolves' },
  deleteTopic: { rpc: 'deleteTopics', run: (admin, name) => admin.deleteTopic(name) },
  growTopic: { rpc: 'growTopics', run: (admin, name) => admin.growTopic(name, 2) },
  alterConfigs: { rpc: 'alterConfigs', run: (admin, name) => admin.alterConfigs(name, { set: { 'retention.ms': '1d' } }) },
  alterClusterConfigs: { rpc: 'alterConfigs', run: (admin) => admin.alterClusterConfigs({ reset: ['retention.ms'] }) },
  deleteRecords: { rpc: 'deleteRecords', run: (admin, name) => admin.deleteRecords(name, 0, 'all') },
  // The tests share a cluster, so the changes of nodes name one that does not exist.
  cluster: {
    describeQuorum: 'reads',
    reassignments: 'reads',
    removeController: { rpc: 'alterQuorum', run: (admin) => admin.cluster.removeController(UNKNOWN_NODE) },
    electLeaders: { rpc: 'electLeaders', run: (admin, topic) => admin.cluster.electLeaders([{ topic }]) },
    reassign: { rpc: 'reassign', run: (admin, name) => admin.cluster.reassign(name, 0, undefined) },
    raiseReplicas: { rpc: 'reassign', run: (admin, name) => admin.cluster.raiseReplicas({ topics: [name], keep: true }).then(() => {}) },
    drainNode: { rpc: 'alterNodes', run: (admin) => admin.cluster.drainNode(UNKNOWN_NODE), retryError: 'UNKNOWN_NODE' },
    undrainNode: { rpc: 'alterNodes', run: (admin) => admin.cluster.undrainNode(UNKNOWN_NODE), retryError: 'UNKNOWN_NODE' },
    removeNode: { rpc: 'alterNodes', run: (admin) => admin.cluster.removeNode(UNKNOWN_NODE) },
  },
  groups: {
    list: 'reads',
    describe: 'reads',
    offsets: 'reads',
    resetOffsets: { rpc: 'resetOffsets', run: createGroup },
    pause: { rpc: 'alterConfigs', run: (admin, name) => admin.groups.pause(name) },
    resume: { rpc: 'alterConfigs', run: (admin, name) => admin.groups.resume(name) },
    delete: { rpc: 'deleteGroups', ...after(createGroup), run: (admin, name) => admin.groups.delete(name) },
    deleteOffsets: {
      rpc: 'deleteOffsets',
      ...after(createGroup),
      run: (admin, name) => admin.groups.deleteOffsets(name, [{ topic: name }]),
    },
  },
  previews: { deleteTopic: 'reads', alterConfigs: 'reads', purgeQueue: 'reads', deleteUser: 'reads', deleteAmqp: 'reads' },
  workflows: { list: 'reads' },
  quotas: {
    list: 'reads',
    set: { rpc: 'alterQuotas', run: (admin, user) => admin.quotas.set({ user }, { produce: '1MB' }) },
    delete: { rpc: 'alterQuotas', run: (admin, user) => admin.quotas.delete({ user }) },
  },
  users: {
    list: 'reads',
    setPassword: { rpc: 'alterPasswords', run: (admin, name) => admin.users.setPassword(name, 'a long password') },
    delete: { rpc: 'removeUsers', ...after(createToken), run: (admin, name) => admin.users.delete(name) },
    // The node generates the token, so the token is lost with the response.
    createToken: { rpc: 'createToken', run: createToken, retryError: 'UNACCEPTABLE_CREDENTIAL' },
    createAccessKey: {
      rpc: 'createAccessKey',
      run: (admin, name) => admin.users.createAccessKey(name),
      retryError: 'UNACCEPTABLE_CREDENTIAL',
    },
    deleteToken: { rpc: 'removeToken', ...after(createToken), run: (admin, name) => admin.users.deleteToken(name, 'token') },
  },
  rules: {
    list: 'reads',
    check: 'reads',
    add: { rpc: 'addRules', run: (admin, name) => admin.rules.add([ruleOf(name)]) },
    // The retry finds nothing left to remove.
    remove: {
      rpc: 'removeRules',
      ...after((admin, name) => admin.rules.add([ruleOf(name)])),
      run: (admin, user) => admin.rules.remove([{ user }]),
      retryResult: [],
    },
  },
  queues: {
    deadLetters: {
      list: 'reads',
      redrive: { rpc: 'redriveDeadLetters', run: (admin, name) => admin.queues.deadLetters.redrive(queueOf(name)) },
      drop: { rpc: 'dropDeadLetters', run: (admin, name) => admin.queues.deadLetters.drop(queueOf(name)) },
    },
    describe: 'reads',
    peek: 'reads',
    find: 'reads',
    backlogsByKey: 'reads',
    retryNow: { rpc: 'work', given: delayJob, run: (admin, name) => admin.queues.retryNow(queueOf(name)) },
    // The count omits the job that the first attempt purged.
    purge: { rpc: 'purgeQueues', given: delayJob, run: (admin, name) => admin.queues.purge(queueOf(name)), retryResult: 0 },
    purgeCompletely: {
      rpc: 'purgeQueues',
      given: delayJob,
      run: async (admin, name) => (await admin.queues.purgeCompletely(queueOf(name))).purged,
      retryResult: 0,
    },
    reset: { rpc: 'resetQueue', run: createQueue },
    setFilter: { rpc: 'resetQueue', run: (admin, name) => admin.queues.setFilter(queueOf(name), 'key=a') },
    delete: { rpc: 'deleteQueue', ...after(createQueue), run: (admin, name) => admin.queues.delete(queueOf(name)) },
  },
  delayed: {
    count: 'reads',
    list: 'reads',
    cancel: {
      rpc: 'cancelDelayedRecords',
      run: (admin, name) => admin.delayed.cancel(name, { all: true }),
      retryResult: { cancelled: 0, delivering: 0, lowerBound: true },
    },
  },
  schedules: {
    list: 'reads',
    create: { rpc: 'createSchedule', run: createSchedule },
    pause: { rpc: 'changeSchedule', ...after(createSchedule), run: (admin, name) => admin.schedules.pause(name) },
    resume: { rpc: 'changeSchedule', ...after(createSchedule), run: (admin, name) => admin.schedules.resume(name) },
    runNow: { rpc: 'changeSchedule', ...after(createSchedule), run: (admin, name) => admin.schedules.runNow(name) },
    adopt: { rpc: 'changeSchedule', ...after(createSchedule), run: (admin, name) => admin.schedules.adopt(name) },
    delete: { rpc: 'changeSchedule', ...after(createSchedule), run: (admin, name) => admin.schedules.delete(name) },
  },
  push: {
    list: 'reads',
    describe: 'reads',
    test: 'reads',
    // The client generates the secret, so the retry still returns it.
    create: { rpc: 'createSubscription', run: createWebhook, retryResult: { secret: expect.stringMatching(/^whsec_/) } },
    update: { rpc: 'updateSubscription', ...after(createWebhook), run: (admin, name) => admin.push.update(name, { attempts: 2 }) },
    rotateSecret: { rpc: 'updateSubscription', ...after(createWebhook), run: (admin, name) => admin.push.rotateSecret(name) },
    pause: { rpc: 'pauseSubscription', ...after(createWebhook), run: (admin, name) => admin.push.pause(name) },
    resume: { rpc: 'resumeSubscription', ...after(createWebhook), run: (admin, name) => admin.push.resume(name) },
    delete: { rpc: 'deleteSubscription', ...after(createWebhook), run: (admin, name) => admin.push.delete(name) },
  },
  routes: {
    list: 'reads',
    describe: 'reads',
    // The retry finds an identical route.
    create: { rpc: 'createRoute', run: createRoute, retryResult: { created: false } },
    update: { rpc: 'updateRoute', ...after(createRoute), run: (admin, name) => admin.routes.update(name, { filter: 'key=a' }) },
    pause: { rpc: 'pauseRoute', ...after(createRoute), run: (admin, name) => admin.routes.pause(name) },
    resume: { rpc: 'resumeRoute', ...after(createRoute), run: (admin, name) => admin.routes.resume(name) },
    delete: { rpc: 'deleteRoute', ...after(createRoute), run: (admin, name) => admin.routes.delete(name) },
  },
  amqp: {
    list: 'reads',
    declare: { rpc: 'declareAmqp', run: declareExchange, retryResult: { created: false } },
    delete: { rpc: 'deleteAmqp', ...after(declareExchange), run: (admin, name) => admin.amqp.delete({ kind: 'exchange', name }) },
  },
  mirrors: {
    list: 'reads',
    describe: 'reads',
    verify: 'reads',
    create: { rpc: 'createMirror', run: createMirror, retryResult: expect.objectContaining({ created: false }) },
    update: { rpc: 'updateMirror', ...after(createMirror), run: (admin, name) => admin.mirrors.update(name, { throttle: '1MiB' }) },
    pause: { rpc: 'pauseMirror', ...after(createMirror), run: (admin, name) => admin.mirrors.pause(name) },
    resume: { rpc: 'resumeMirror', ...after(createMirror), run: (admin, name) => admin.mirrors.resume(name) },
    promote: { rpc: 'promoteMirror', ...after(createMirror), run: promoteMirror },
    delete: {
      rpc: 'deleteMirror',
      ...after((admin, name) => createMirror(admin, name).then(() => promoteMirror(admin, name))),
      run: (admin, name) => admin.mirrors.delete(name),
    },
  },
  archive: {
    status: 'reads',
    list: 'reads',
    verify: 'reads',
    createPoint: { rpc: 'createRestorePoint', run: (admin) => admin.archive.createPoint() },
    restoreTopic: {
      rpc: 'restoreTopic',
      given: archiveRecord,
      run: (admin, name) => admin.archive.restoreTopic(name, { as: `${name}-2` }),
    },
    // The store has no other cluster to restore.
    restoreCluster: { rpc: 'restoreCluster', run: (admin) => admin.archive.restoreCluster(), retryError: 'NOT_IN_ARCHIVE' },
  },
  transactions: {
    list: 'reads',
    describe: 'reads',
    abort: {
      rpc: 'abortTransaction',
      run: (admin, name) => admin.transactions.abort(name, { epoch: 0 }),
      retryError: 'TRANSACTIONAL_ID_NOT_FOUND',
    },
  },
}

function rowsOf(table: object, prefix = ''): [method: string, row: Change | 'reads'][] {
  return Object.entries(table).flatMap(([name, row]) =>
    row === 'reads' || 'rpc' in row ? [[`${prefix}${name}`, row]] : rowsOf(row, `${prefix}${name}.`),
  )
}

function methodsOf(api: object, prefix = ''): string[] {
  const methods = Object.getOwnPropertyNames(Object.getPrototypeOf(api)).filter((name) => name !== 'constructor')
  const parts = Object.entries(api).filter(([, part]) => typeof part === 'object')
  return [...methods.map((name) => `${prefix}${name}`), ...parts.flatMap(([name, part]) => methodsOf(part, `${prefix}${name}.`))]
}

const CHANGES = rowsOf(METHODS).filter((entry): entry is [string, Change] => entry[1] !== 'reads')

/** A client that loses the first response to `rpc`. Unless it `retries`, its clock passes every deadline at that moment. */
function lossyClient({ entry, isSecured, security }: Deployment, rpc: keyof UnaryCalls, retries: boolean) {
  let isLost = false
  const clock = { now: nodeClock.now, monotonic: () => nodeClock.monotonic() + (isLost && !retries ? 100 * REQUEST_TIMEOUT_MS : 0) }
  const runtime = { clock, timers: nodeTimers, random: nodeRandom }
  const plain = createGrpcTransport(nodeClock, { tls: security.tls })
  const real = isSecured ? withAuthentication(plain, ADMIN, { ...runtime, clock: nodeClock }) : plain
  const connection = (address: string): Connection => {
    const inner = real.connection(address)
    const call: Connection['call'] = async (name, request, options) => {
      const response = inner.call(name, request, options)
      if (name !== rpc || isLost) return response
      await response.catch((error: unknown) => {
        if (TidemarkError.from(error).retriable) throw error
      })
      isLost = true
      throw new TidemarkError('UNAVAILABLE', 'the response was lost')
    }
    return { call } as Connection
  }
  const transport = { connection, close: () => real.close() }
  const tm = new Tidemark(new ClusterClient({ runtime, transport, bootstrap: [entry.address], requestTimeoutMs: REQUEST_TIMEOUT_MS }))
  return { tm, isLost: () => isLost }
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let topicCount = 0
  beforeAll(async () => {
    cluster = await deploy({
      ...new Bucket().options({ everyMs: NEVER_MS }, { settings: { ...ALLOW_RECEIVERS, retentionCheckMs: NEVER_MS } }),
      shared: true,
    })
    await cluster.createTopic('target', { partitions: 1 })
  })
  afterAll(() => cluster.close())

  /** Runs the change, and returns its result or error. */
  async function withLostResponse({ rpc, given, run }: Change, retries: boolean): Promise<unknown> {
    const name = `case-${topicCount++}`
    await cluster.createTopic(name, { partitions: 1 })
    await given?.(cluster, name)
    const { tm, isLost } = lossyClient(cluster, rpc, retries)
    const result = await run(tm.admin, name).catch((error: unknown) => error)
    await tm.close()
    expect(isLost(), `${rpc} was called; the result is ${String(result)}`).toBe(true)
    return result
  }

  it('the table has a row for every admin method', () => {
    expect(new Set(rowsOf(METHODS).map(([method]) => method))).toEqual(new Set(methodsOf(cluster.admin.admin)))
  })

  // This involves only the client, so one topology is enough.
  it.each(isSecured ? [] : CHANGES)('%s reports a lost response when no time is left for a retry', async (_, change) => {
    const result = await withLostResponse(change, false)
    if (change.withoutRetry === 'resolves') expect(result).not.toBeInstanceOf(Error)
    else expect(result).toMatchObject({ code: 'UNAVAILABLE', outcome: 'indeterminate' })
  })

  it.each(CHANGES)('%s is retried after a lost response', async (_, change) => {
    const result = await withLostResponse(change, true)
    if (change.retryError !== undefined) expect(result).toMatchObject({ code: change.retryError, outcome: 'indeterminate' })
    else if (change.retryResult !== undefined) expect(result).toEqual(change.retryResult)
    else expect(result).not.toBeInstanceOf(Error)
  })

  it.each<[ErrorCode, Change['run']]>([
    ['UNKNOWN_ROUTE', (admin, name) => admin.routes.delete(name)],
    ['UNKNOWN_SUBSCRIPTION', (admin, name) => admin.push.delete(name)],
    ['UNKNOWN_SCHEDULE', (admin, name) => admin.schedules.delete(name)],
    ['UNKNOWN_USER', (admin, name) => admin.users.deleteToken(name, 'token')],
    ['UNKNOWN_TOPIC', (admin, name) => admin.queues.purge(queueOf(name))],
    ['GROUP_ID_NOT_FOUND', (admin, group) => admin.queues.delete({ topic: 'target', group })],
  ])('a first attempt that is rejected with %s has failed', async (code, run) => {
    const { admin } = cluster.admin
    // This call may be retried while a coordinator loads, but the next is not.
    await expect(run(admin, 'missing')).rejects.toMatchObject({ code })
    await expect(run(admin, 'missing')).rejects.toMatchObject({ code, outcome: 'failed' })
  })

  it('a change that the node rejects after applying a part of it is indeterminate', async () => {
    const { admin } = cluster.admin
    await cluster.createTopic('partial', { partitions: 2 })
    await createQueue(admin, 'partial')
    const purge = admin.queues.purge(queueOf('partial'), { partitions: [0, 7] })
    await expect(purge).rejects.toMatchObject({ outcome: 'indeterminate' })
  })
})
