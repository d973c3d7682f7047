/**
 * Fuzz target that sends fuzzed controller responses to a broker-only node. It covers their decoding and their effect on the node's cluster
 * membership.
 *
 * The expected behavior depends on the response:
 * - Malformed or impossible (an epoch of 0, a partition that was not requested): the decoder or the caller rejects it. The node retries,
 *   and succeeds once it gets a valid response.
 * - Committed metadata (the records of FetchMetadata): a majority has agreed on it, so it is trusted. If it contradicts the node's state,
 *   the node shuts down cleanly with DATA_DIR_INVALID and reports the violated invariant.
 * - A decision about the node (wrong cluster, replaced by another process): the node exits with that error code.
 */
import { NodeLifecycle } from '../../../broker/node/node-lifecycle.ts'
import { ClusterTime } from '../../../broker/membership/cluster-time.ts'
import { loadNodeConfig } from '../../../broker/config/config.ts'
import { MetadataCatchUp } from '../../../broker/membership/metadata-catch-up.ts'
import { ProducerIds } from '../../../broker/membership/producer-ids.ts'
import { DamagedReplicas } from '../../../broker/partitions/replication/damaged-replicas.ts'
import { IsrChanger, type IsrPartition } from '../../../broker/partitions/replication/isr-changer.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type Chance, streamOf } from '../../support/random.ts'
import { idOf } from '../../controller/fixtures.ts'
import { createWorld, TOPIC_ID, type TestWorld } from '../../log/support.ts'
import {
  BATCHES,
  type Call,
  CALLS,
  CLUSTER_ID,
  CONTROLLER,
  type Lie,
  LyingControllers,
  NODE_EPOCH,
  PARTITION,
} from '../lying-controllers.ts'
import { messageOf, sampleMessage, type Vocabulary } from '../messages.ts'
import { settles } from '../settles.ts'
import { Finding, isTypedError, must, type Target } from '../target.ts'

const { config: CONFIG } = loadNodeConfig({ flags: { node_id: '1', roles: 'broker', join: `${CONTROLLER.host}:${CONTROLLER.port}` } })
const IDENTITY = { clusterId: '', nodeId: 1, directoryId: idOf(2001), starts: 1, imageOf: '', madeAtMs: 0, claimedBy: '' }
const NODE = { clusterId: CLUSTER_ID, nodeId: 1, nodeEpoch: NODE_EPOCH }

/**
 * Maximum number of requests that the node may send while the controller repeats a fuzzed response for one second. This checks that the
 * node backs off. Heartbeats are exempt, because a fenced node sends them more often.
 */
const ASKED_MAX = 30

/** A node operation that calls the controller. Resolves when the operation has succeeded. */
type Use = (link: NodeLifecycle, world: TestWorld) => Promise<unknown>

const live: Use = async (link) => {
  await link.open(() => Promise.reject(new Error('no controller')))
  await link.join([{ host: 'n1', port: 9092 }], 0, {
    wantFence: () => false,
    diskMissingBytes: () => undefined,
    takeSyncMs: () => undefined,
    logReports: () => [],
    spaceReport: () => undefined,
  })
  await link.enter()
}

/** Wraps an operation so that the node has the cluster's metadata before the operation starts. */
function knowing(use: Use): Use {
  return (link, world) => {
    for (const [offset, batch] of BATCHES.entries()) link.view.apply(offset, batch)
    return use(link, world)
  }
}

const USES: Readonly<Record<Call, Use>> = {
  registerNode: live,
  heartbeat: live,
  fetchMetadata: live,
  alterPartitions: knowing(async ({ controller }, { runtime, lines }) => {
    const { promise, resolve } = Promise.withResolvers<void>()
    const partition: IsrPartition = {
      ...PARTITION,
      topic: 'orders',
      isLeader: true,
      isRetired: false,
      leaderEpoch: 0,
      metadata: { partitionEpoch: 0 } as IsrPartition['metadata'],
      isrDecided: ({ isr }) => {
        must(Array.isArray(isr), 'what is decided says who is in sync')
        resolve()
      },
      isrRefused: () => resolve(),
    }
    const changer = new IsrChanger({ controller, runtime, node: () => NODE })
    changer.propose(partition, { leaderEpoch: 0, partitionEpoch: 0, isr: [{ nodeId: 1, nodeEpoch: 0 }] })
    // If the request is rejected as stale, the node waits for new metadata instead of retrying.
    const isSuperseded = (): boolean => lines.some(({ event }) => event === 'isr.refused')
    runtime.timers.after(5000, () => isSuperseded() && resolve())
    await promise
    changer.close()
  }),
  distrustReplicas: knowing(async ({ controller, view }, { runtime }) => {
    const damaged = new DamagedReplicas({ controller, view, runtime, node: () => NODE, refetch: () => Promise.resolve() })
    damaged.found({ topic: 'orders', topicId: TOPIC_ID, partition: 0 }, undefined, new TidemarkError('CORRUPT_LOG'))
    await new Promise((resolve) => runtime.timers.after(1000, () => resolve(undefined)))
    damaged.close()
  }),
  allocateProducerIds: knowing(async ({ controller }) => {
    const ids = new ProducerIds(controller, () => NODE)
    const [first] = await Promise.allSettled([ids.take()])
    const id = await ids.take()
    must(Number.isSafeInteger(id) && id >= 0, 'a producer id is a whole number')
    if (first?.status === 'rejected') throw first.reason
  }),
  readMetadataVersion: knowing(({ controller, view }, { runtime }) => new MetadataCatchUp(controller, view, runtime.timers).sync()),
}

class NodeAmongLiars {
  #unhandled: unknown
  readonly #ends = new Map<string, number>()
  readonly #caught = (error: unknown): void => {
    this.#unhandled ??= error
  }

  open(): Promise<void> {
    process.on('unhandledRejection', this.#caught)
    return Promise.resolve()
  }

  close(): Promise<void> {
    process.off('unhandledRejection', this.#caught)
    return Promise.resolve()
  }

  figures(): Record<string, number> {
    return Object.fromEntries([...this.#ends].sort(([, a], [, b]) => b - a))
  }

  async run(input: Buffer): Promise<void> {
    const lie = lieOf(input)
    const world = createWorld()
    const controllers = new LyingControllers(world, lie)
    const link = new NodeLifecycle(CONFIG, world.runtime, IDENTITY, {
      wasCleanShutdown: true,
      dial: controllers.dial,
      snapshotEvery: undefined,
      signal: undefined,
      directory: {
        restore: async () => IDENTITY,
        noteClaim: async () => {},
        leaveCluster: async () => IDENTITY,
        hasLogs: async () => true,
      },
      time: new ClusterTime(world.runtime),
    })
    let end: Error | undefined
    void link.failed.then((error) => (end = error))
    const work = USES[lie.call](link, world).catch((error: Error) => void (end ??= error))
    const isOver = await settles(world, work)
    // Fuzzed metadata is trusted, so it may change the cluster id, drop the node's registration or add batches. The operation then need not
    // finish.
    const { clusterId, nodes, version } = link.view.image
    const isAstray = clusterId !== CLUSTER_ID || nodes.get(1)?.nodeEpoch !== NODE_EPOCH || version > BATCHES.length
    must(isOver || (isAstray && controllers.isAskedAgain), `after a lie about ${lie.call} a node gets what it wants, or ends`)
    must(await settles(world, link.close()), 'a node can be closed')
    await new Promise(setImmediate)
    must(this.#unhandled === undefined, `somebody catches ${String(this.#unhandled)}`)
    const stumbled = world.lines.map(({ fields }) => (fields as { error?: unknown } | undefined)?.error).find(isOurFault)
    must(stumbled === undefined, `a node does not stumble over ${lie.call}: ${describe(stumbled)}`)
    must(
      isAstray || lie.call === 'heartbeat' || controllers.toldCount <= ASKED_MAX,
      `a node lets time pass before it asks again for ${lie.call}`,
    )
    this.#note(lie.call, end)
    if (end === undefined) return
    must(!isOurFault(end), `a node ends with an error that has a code: ${describe(end)}`)
    throw end
  }

  #note(call: Call, end: unknown): void {
    const what = `${call} ${end === undefined ? 'OK' : (end as TidemarkError).code}`
    this.#ends.set(what, (this.#ends.get(what) ?? 0) + 1)
  }
}

/**
 * Whether an error indicates a bug in the node under test: it is neither an expected `TidemarkError` nor received from another node. Two
 * kinds of INTERNAL error are not bugs: an unknown error code from a newer node, and an undecodable response.
 */
function isOurFault(error: unknown): boolean {
  if (error === undefined || isTypedError(error)) return false
  if (typeof error === 'string') return false
  if (!TidemarkError.is(error)) return true
  return error.cause !== undefined && !(error.cause instanceof Error && 'details' in error.cause)
}

function describe(error: unknown): string {
  return error instanceof Error ? `${error.stack}\n${error.cause === undefined ? '' : describe(error.cause)}` : String(error)
}

const VERSIONS = [undefined, undefined, undefined, '1', '5', '0', '-1', 'x', '9007199254740993'] as const

/**
 * Parses a fuzz input. The first byte selects the method, the second selects how and when the fuzzed response is sent, and the rest is the
 * response.
 */
function lieOf(input: Buffer): Lie {
  const [call = 0, how = 0] = input
  return {
    call: CALLS[call % CALLS.length] as Call,
    at: (how & 1) as 0 | 1,
    as: (how & 6) === 6 ? 'error' : 'answer',
    isLasting: (how & 8) !== 0,
    version: VERSIONS[(how >> 4) % VERSIONS.length],
    bytes: input.subarray(2),
  }
}

const WORDS: Vocabulary = {
  texts: [
    ...['', '', 'orders', TOPIC_ID, CLUSTER_ID, CLUSTER_ID, idOf(2001), idOf(2002), CONTROLLER.host, '0.0.0.0', 'x'.repeat(300), 'broker'],
    ...['NOT_CONTROLLER', 'FENCED_NODE_EPOCH', 'DUPLICATE_NODE', 'BUSY', 'UNAVAILABLE', 'NEW_CODE', 'INVALID_UPDATE_VERSION'],
  ],
  bytes: [Buffer.alloc(0), Buffer.alloc(16, 1), Buffer.from('ff', 'hex')],
}

function freshLie(chance: Chance): Buffer {
  const call = Math.floor(chance() * CALLS.length)
  const how = Math.floor(chance() * 256)
  const { as, call: name } = lieOf(Buffer.from([call, how]))
  const message = as === 'error' ? 'ErrorDetail' : `${ANSWERS[name]}Response`
  return Buffer.concat([Buffer.from([call, how]), sampleMessage(messageOf(`tidemark.v1.${message}`), chance, WORDS)])
}

const ANSWERS: Readonly<Record<Call, string>> = {
  registerNode: 'RegisterNode',
  heartbeat: 'NodeHeartbeat',
  fetchMetadata: 'FetchMetadata',
  alterPartitions: 'AlterPartitions',
  distrustReplicas: 'DistrustReplicas',
  allocateProducerIds: 'AllocateProducerIds',
  readMetadataVersion: 'ReadMetadataVersion',
}

const node = new NodeAmongLiars()

export const controllerTargets: readonly Target[] = [
  {
    name: 'controller-answers',
    what: 'controller responses to a node (NodeLifecycle and its callers), which must join the cluster or exit with a typed error',
    isWhole: true,
    open: () => node.open(),
    close: () => node.close(),
    seeds: (seed) => Array.from({ length: 300 }, (_, at) => freshLie(streamOf(seed, `lie ${at}`))),
    fresh: freshLie,
    run: (input) => node.run(input),
    isTyped: (error) => !(error instanceof Finding) && !isOurFault(error),
    figures: () => node.figures(),
    outputBytesMax: 16 * 1024,
    weight: 0.02,
  },
]
