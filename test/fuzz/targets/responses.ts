/** Fuzz target that gives the client library fuzzed responses to every call that it makes. */
import { ClusterClient } from '../../../client/cluster-client.ts'
import { Tidemark } from '../../../client/connect.ts'
import type { Connection, StreamEvents, Transport } from '../../../client/transport/transport.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import {
  DescribeClusterResponse,
  DescribeQuorumResponse,
  DescribeTopicsResponse,
  InitProducerResponse,
} from '../../../protocol/gen/tidemark/v1/cluster.ts'
import {
  CommitOffsetsResponse,
  FetchOffsetsResponse,
  FindCoordinatorsResponse,
  HeartbeatResponse,
} from '../../../protocol/gen/tidemark/v1/groups.ts'
import { DescribeQueuesResponse } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { batchOf, createWorld, type TestWorld } from '../../log/support.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { type Call, callOf, CLIENT_CALLS, codecOf, FieldCount, sample, samples } from '../calls.ts'
import type { Vocabulary } from '../messages.ts'
import { settles } from '../settles.ts'
import { must, type Target } from '../target.ts'

/** Runs a client against a transport that returns the fuzzed message for one method. */
class ClientUnderFire {
  readonly #fields = new FieldCount(CLIENT_CALLS, 'output')

  figures(): Record<string, string | number> {
    return this.#fields.figures()
  }

  async run(input: Buffer): Promise<void> {
    const { method, message } = callOf(input, CLIENT_CALLS)
    const uses = USES[method.localName]
    must(uses !== undefined && uses.length > 0, `something leads to ${method.localName}`)
    const world = createWorld()
    const askedMs: number[] = []
    const transport = hostileTransport(method, message, () => {
      // Fields count as covered only if the client actually made the call.
      if (askedMs.length === 0) this.#fields.note(method, message)
      askedMs.push(world.time.nowMs)
    })
    const { runtime } = world
    const tm = new Tidemark(new ClusterClient({ runtime, transport, bootstrap: ['127.0.0.1:1'], requestTimeoutMs: PATIENCE_MS }))
    const results = Promise.allSettled(uses.map((use) => use(tm, world)))
    must(await settles(world, results), `what leads to ${method.localName} has an end`)
    must(await settles(world, tm.close()), `a client can be closed after ${method.localName}`)
    const beginMs = askedMs[0] ?? 0
    const atOnce = askedMs.filter((ms) => ms < beginMs + 500).length
    must(
      FETCHES.has(method.localName) || atOnce <= uses.length * ASKED_MAX,
      `a client lets time pass before it asks again for ${method.localName}: ${atOnce} times`,
    )
    for (const result of await results) if (result.status === 'rejected' && !isClientError(result.reason)) throw result.reason
  }
}

/** The client's timeout, in virtual time. */
const PATIENCE_MS = 2000
/**
 * Maximum number of requests that one client operation may send to the fuzzed method in half a second. This checks that the client backs
 * off.
 */
const ASKED_MAX = 12
/** The long-polling methods. They are exempt from the backoff check, because the client sends them again as soon as a response arrives. */
const FETCHES: ReadonlySet<string> = new Set(['fetch', 'fetchStream', 'workStream'])

type Use = (tm: Tidemark, world: TestWorld) => Promise<unknown>

const send: Use = (tm) => tm.producer({ deliveryTimeout: PATIENCE_MS }).send('orders', { key: 'k', value: 'v' })

/** For each method, the client operations that call it. */
const USES: Readonly<Record<string, readonly Use[]>> = {
  describeCluster: [({ admin }) => admin.describeCluster()],
  describeTopics: [({ admin }) => admin.listTopics(), ({ admin }) => admin.describeTopic('orders'), send],
  createTopics: [({ admin }) => admin.createTopic('orders')],
  deleteTopics: [({ admin }) => admin.deleteTopic('orders')],
  growTopics: [({ admin }) => admin.growTopic('orders', 4)],
  describeConfigs: [({ admin }) => admin.describeConfigs('orders'), ({ admin }) => admin.describeNodeConfigs()],
  alterConfigs: [({ admin }) => admin.alterConfigs('orders', { set: { 'retention.ms': '1' } })],
  initProducer: [send],
  electLeaders: [({ admin }) => admin.cluster.electLeaders([{ topic: 'orders', partitions: [0] }])],
  reassign: [({ admin }) => admin.cluster.reassign('orders', 0, [1])],
  listReassignments: [({ admin }) => admin.cluster.reassignments()],
  alterNodes: [({ admin }) => admin.cluster.drainNode(1)],
  describeQuorum: [({ admin }) => admin.cluster.describeQuorum()],
  alterQuorum: [({ admin }) => admin.cluster.removeController(1)],
  findCoordinators: [({ admin }) => admin.groups.offsets('g')],
  heartbeat: [membership],
  commitOffsets: [membership],
  fetchOffsets: [({ admin }) => admin.groups.offsets('g'), membership],
  listGroups: [({ admin }) => admin.groups.list()],
  describeGroups: [({ admin }) => admin.groups.describe('g')],
  resetOffsets: [({ admin }) => admin.groups.resetOffsets('g', 'earliest')],
  deleteGroups: [({ admin }) => admin.groups.delete('g')],
  deleteOffsets: [({ admin }) => admin.groups.deleteOffsets('g', [{ topic: 'orders' }])],
  describeQuotas: [({ admin }) => admin.quotas.list()],
  alterQuotas: [({ admin }) => admin.quotas.set({ clientId: 'app' }, { produce: 1 })],
  describeUsers: [({ admin }) => admin.users.list()],
  removeUsers: [({ admin }) => admin.users.delete('app')],
  createAccessKey: [({ admin }) => admin.users.createAccessKey('app')],
  createToken: [({ admin }) => admin.users.createToken('app', 'ci')],
  removeToken: [({ admin }) => admin.users.deleteToken('app', 'ci')],
  listRules: [({ admin }) => admin.rules.list()],
  addRules: [({ admin }) => admin.rules.add([{ user: 'app', operation: 'read', topic: 'orders' }])],
  removeRules: [({ admin }) => admin.rules.remove([{ user: 'app' }])],
  checkAccess: [({ admin }) => admin.rules.check('app', 'read', { topic: 'orders' })],
  listOffsets: [({ admin }) => admin.offsetsForTimestamp('orders', 1)],
  deleteRecords: [({ admin }) => admin.deleteRecords('orders', 0, 5n)],
  describeLogs: [({ admin }) => admin.offsets('orders')],
  produce: [send],
  produceStream: [send],
  fetchStream: [firstMessage],
  workStream: [handleJobs, takeJob],
  work: [({ admin }) => admin.queues.retryNow(QUEUE)],
  listDeadLetters: [(tm, world) => tm.admin.queues.deadLetters.list(QUEUE, { onLetter: () => {}, signal: timeoutSignal(world) })],
  redriveDeadLetters: [(tm, world) => tm.admin.queues.deadLetters.redrive(QUEUE, { max: 3, signal: timeoutSignal(world) })],
  dropDeadLetters: [(tm, world) => tm.admin.queues.deadLetters.drop(QUEUE, { rate: 10, signal: timeoutSignal(world) })],
  describeQueues: [({ admin }) => admin.queues.describe()],
  findJobs: [
    (tm, world) => tm.admin.queues.find({ key: 'k', signal: timeoutSignal(world) }),
    (tm, world) => tm.admin.queues.backlogsByKey(QUEUE, { signal: timeoutSignal(world) }),
  ],
  peekJobs: [({ admin }) => admin.queues.peek(QUEUE, 0)],
  resetQueue: [({ admin }) => admin.queues.reset(QUEUE, 'earliest')],
  deleteQueue: [({ admin }) => admin.queues.delete(QUEUE)],
  purgeQueues: [({ admin }) => admin.queues.purge(QUEUE)],
  fetch: [firstMessage],
}

function timeoutSignal({ runtime }: TestWorld): AbortSignal {
  const abort = new AbortController()
  runtime.timers.after(PATIENCE_MS, () => abort.abort())
  return abort.signal
}

const start = { offset: () => 0n }
const QUEUE = { topic: 'orders', group: 'g' }

async function handleJobs(tm: Tidemark, world: TestWorld): Promise<void> {
  await tm.queue('orders', { group: 'g' }).work(() => {}, { signal: timeoutSignal(world), closeTimeout: 500 })
}

async function takeJob(tm: Tidemark, world: TestWorld): Promise<void> {
  for await (const job of tm.queue('orders', { group: 'g' }).receive({ signal: timeoutSignal(world) })) {
    await job.ack()
    return
  }
}

/** Consumes until the first message, a timeout or an error. */
async function firstMessage(tm: Tidemark, world: TestWorld): Promise<unknown> {
  for await (const message of tm.consumer('orders', { start, partitions: [0], stallTimeout: 500, signal: timeoutSignal(world) }))
    return message
  return undefined
}

/** Joins a group and commits the assigned start offsets. */
async function membership(tm: Tidemark, world: TestWorld): Promise<unknown> {
  const consumer = tm.consumer('orders', { group: 'g', start, closeTimeout: 500, signal: timeoutSignal(world) })
  consumer.on('assigned', ({ partitions }) => consumer.commit(partitions))
  for await (const message of consumer) return message
  return undefined
}

const NODE = { nodeId: 1, host: '127.0.0.1', port: 1 }
const PARTITIONS = [0, 1].map((partition) => ({ partition, leader: 1, leaderEpoch: 0, replicas: [1], isr: [1] }))
const TOPIC = {
  name: 'orders',
  topicId: Buffer.alloc(16, 1),
  partitions: PARTITIONS,
  partitioner: 'murmur3',
  replicas: 1,
  maxMessageBytes: 1_000_000,
}

/** Valid responses for the methods that are not under test: one node, and a topic with two partitions. */
const VALID_RESPONSES: Readonly<Record<string, unknown>> = {
  describeCluster: fromPartial(DescribeClusterResponse, {
    clusterId: 'c',
    controllerId: 1,
    featureLevel: 8,
    metadataVersion: 1,
    nodes: [NODE],
  }),
  describeTopics: fromPartial(DescribeTopicsResponse, { metadataVersion: 1, nodes: [NODE], topics: [TOPIC] }),
  describeQuorum: fromPartial(DescribeQuorumResponse, { leaderId: 1, term: 1, committedIndex: 1 }),
  initProducer: fromPartial(InitProducerResponse, { producerId: 1 }),
  findCoordinators: fromPartial(FindCoordinatorsResponse, { coordinators: [{ group: 'g', ...NODE }] }),
  heartbeat: fromPartial(HeartbeatResponse, {
    memberEpoch: 1,
    heartbeatIntervalMs: 1000,
    sessionTimeoutMs: 30_000,
    rebalanceTimeoutMs: 30_000,
    assignment: [{ topic: TOPIC.name, topicId: TOPIC.topicId, assignedEpoch: 1, partitions: [0, 1] }],
  }),
  describeQueues: fromPartial(DescribeQueuesResponse, { queues: [QUEUE] }),
  fetchOffsets: fromPartial(FetchOffsetsResponse, { partitions: PARTITIONS.map(({ partition }) => ({ partition, offset: 0 })) }),
  commitOffsets: fromPartial(CommitOffsetsResponse, { partitions: PARTITIONS.map(({ partition }) => ({ partition })) }),
}

/** Creates a transport that responds to `method` with the fuzzed `message`, and calls `asked` each time that it does. */
function hostileTransport(method: Call, message: Buffer, asked: () => void): Transport {
  const name = method.localName
  /** Decodes the fuzzed response. As in grpc-js, an undecodable response fails the call with an INTERNAL error that has no cause. */
  const answer = (): unknown => {
    asked()
    try {
      return codecOf(method).responseDeserialize(message)
    } catch {
      throw new TidemarkError('INTERNAL', 'undecodable')
    }
  }
  const open = <In, Out extends { readonly correlationId: number }>(
    stream: string,
    events: StreamEvents<In>,
  ): { send(request: Out): void; close(): void } => ({
    send({ correlationId }) {
      setImmediate(() => {
        if (name !== stream && `${name}Stream` !== stream) return events.closed(new TidemarkError('UNAVAILABLE'))
        try {
          const response = answer() as object
          // The client ignores responses with an unknown correlation id, so give most of them the right one.
          events.message((message.length % 8 === 0 ? response : { ...response, correlationId }) as In)
        } catch (error) {
          events.closed(TidemarkError.from(error))
        }
      })
    },
    close() {},
  })
  const connection: Connection = {
    call: async (called) => {
      await new Promise(setImmediate)
      if (called === name) return answer() as never
      const sound = VALID_RESPONSES[called]
      if (sound === undefined) throw new TidemarkError('UNAVAILABLE')
      return sound as never
    },
    openProduce: (events) => open('produceStream', events),
    openFetch: (events) => open('fetchStream', events),
    openWork: (events) => open('workStream', events),
  }
  return { connection: () => connection, close() {} }
}

const client = new ClientUnderFire()

/** Field values for the responses. */
const ANSWERS: Vocabulary = {
  texts: ['orders', 'g', '', 'm', '127.0.0.1', 'murmur3', 'x'.repeat(300), 'UNAVAILABLE', 'NOT_CONTROLLER', 'DISK_FULL', 'NEW_CODE'],
  bytes: [batchOf(['a', 'b']), Buffer.alloc(16, 1), Buffer.alloc(0), Buffer.from('ff', 'hex')],
}

export const responseTargets: readonly Target[] = [
  {
    name: 'rpc-responses',
    what: 'responses to every client call; each operation must end with a result or a typed error',
    isWhole: true,
    seeds: (seed) => samples(CLIENT_CALLS, 'output', seed, 40, ANSWERS),
    fresh: (chance) => sample(CLIENT_CALLS, 'output', chance, ANSWERS),
    run: (input) => client.run(input),
    isTyped: isClientError,
    figures: () => client.figures(),
    // Allow extra memory, because the client's retries allocate regardless of the response size.
    outputBytesMax: 16 * 1024,
    concurrency: 128,
    weight: 0.04,
  },
]

/**
 * Whether an error is a valid reaction of the client to a fuzzed response. INTERNAL is valid for an unknown error code or an undecodable
 * response. It indicates a client bug if its cause is not a `TidemarkError`.
 */
function isClientError(error: unknown): boolean {
  if (!TidemarkError.is(error)) return false
  return error.code !== 'INTERNAL' || error.cause === undefined || isClientError(error.cause)
}
