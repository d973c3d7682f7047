/** The participants of a chaos run: the nodes, the clients, the network between them, and the admin client used to inject faults. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { connect, type PartitionDescription, type Tidemark } from '../../client/index.ts'
import { nodeCountFor } from '../../controller/metadata/machines.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import { freePort, type NodeProcess } from '../support/node-process.ts'
import type { S3Server } from '../support/s3-server.ts'
import type { Ended, StartedProcess } from '../support/started-process.ts'
import { type Authentication, grantAccess } from './authentication.ts'
import { ChaosClient } from './chaos-client.ts'
import { type ClientSettings, sleep } from './client-process.ts'
import { createLedger } from './features/ledger-client.ts'
import { archiveSettings, STORE } from './features/store.ts'
import { createFeatures } from './features/topics.ts'
import { HistoryFile, type KafkaLibrary } from './history.ts'
import type { Network, Place } from './network.ts'
import {
  HTTP_PARTITIONS,
  HTTP_TOPIC,
  LATEST_CONFIGS,
  LATEST_TOPIC,
  PARTITIONS,
  PASSING_PREFIX,
  RECENT_CONFIGS,
  RECENT_TOPIC,
  TOPIC,
  TRANSACTION_CONFIGS,
  TRANSACTION_PARTITIONS,
  TRANSACTION_TOPICS,
} from './topics.ts'

export const GROUPS = ['by-hand', 'auto'] as const
const SESSION_MS = 2000
/** With all features, a node that is busy with recovery would miss the short timeouts, and each fencing would cause more recovery work. */
const RELAXED_SESSION_MS = 6000
export const REPLICAS = 3

/** Length of the standard error tail that is recorded when a process exits. */
const SAID_MAX = 4000

/** With all features, 30 clients that retry at once would otherwise take so much CPU time that the nodes miss their heartbeats. */
const LOW_PRIORITY = ['nice', '-n', '10']

const RECEIVER = 'http-receiver-1'

const NODE_SETTINGS = {
  TIDEMARK_GROUPS_HEARTBEAT_INTERVAL: '500ms',
  TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '3',
  TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '3',
  TIDEMARK_COMPACTION_CHECK: '1s',
  TIDEMARK_RETENTION_CHECK: '1s',
  TIDEMARK_LIMITS_DISK_MIN_FREE: '2MiB',
  TIDEMARK_SHUTDOWN_TIMEOUT: '20s',
  TIDEMARK_LOG_FORMAT: 'json',
}

const SHORT_TIMEOUTS = {
  TIDEMARK_SESSION_TIMEOUT: `${SESSION_MS}ms`,
  TIDEMARK_HEARTBEAT_INTERVAL: '300ms',
  TIDEMARK_REPLICA_LAG_MAX: '4s',
}

const RELAXED_TIMEOUTS = {
  TIDEMARK_SESSION_TIMEOUT: `${RELAXED_SESSION_MS}ms`,
  TIDEMARK_HEARTBEAT_INTERVAL: '1s',
  TIDEMARK_REPLICA_LAG_MAX: '12s',
}

/** The number of clients of each role. `members` is per group. */
export interface Crowd {
  readonly producers: number
  readonly readers: number
  readonly members: number
  readonly workers: number
  /** The number of producers, and of group members, per Kafka library. */
  readonly kafka: number
  readonly libraries: readonly KafkaLibrary[]
  /** The number of HTTP writers, of HTTP worker processes, and of each kind of HTTP reader. If it is not 0, the run also has a webhook. */
  readonly http: number
  /** The number of transactional writers and of read-committed readers of each kind. Each stage of the chain has twice as many processes. */
  readonly transactions: number
  /** The send rate of each producer. */
  readonly recordsPerSecond: number
  /** The number of dedicated controllers, numbered after the brokers. With 0, the brokers are also the controllers. */
  readonly controllers: number
  /** Whether each node has its own rack. The clients are then spread over the brokers' racks. */
  readonly hasRacks: boolean
  /** The `cores` setting. If it gives several nodes, each "node" of the run is a whole machine. */
  readonly cores: number
  /** The object store. With it, the run also has the archive, routes, a schedule and the feature clients. */
  readonly store: S3Server | undefined
  readonly hasLastingFaults: boolean
}

export class World {
  readonly cluster: ClusterProcess
  readonly network: Network
  readonly clients: readonly ChaosClient[]
  readonly nemesis: HistoryFile
  readonly histories: string
  readonly directory: string
  readonly admin: Tidemark
  readonly groups: readonly string[]
  readonly store: S3Server | undefined
  /** The session timeout of the nodes. */
  readonly sessionMs: number
  /** Nodes with a corrupt file, which they may not have read yet. */
  readonly damaged = new Set<number>()

  private constructor(
    parts: Pick<
      World,
      'cluster' | 'network' | 'clients' | 'nemesis' | 'histories' | 'directory' | 'admin' | 'groups' | 'store' | 'sessionMs'
    >,
  ) {
    this.cluster = parts.cluster
    this.network = parts.network
    this.clients = parts.clients
    this.nemesis = parts.nemesis
    this.histories = parts.histories
    this.directory = parts.directory
    this.admin = parts.admin
    this.groups = parts.groups
    this.store = parts.store
    this.sessionMs = parts.sessionMs
  }

  /** Starts the nodes and clients. `environment` returns additional variables for each node. */
  static async begin(
    directory: string,
    network: Network,
    crowd: Crowd,
    environment: (nodeId: number) => Readonly<Record<string, string>>,
    auth: Authentication | undefined,
  ): Promise<World> {
    const histories = join(directory, 'history')
    const nemesis = new HistoryFile(histories, 'nemesis.1')
    nemesis.write({ op: 'start', role: 'nemesis' })
    const watch = (name: string, process: StartedProcess): void => {
      process.logPath = join(directory, 'logs', `${name}.log`)
      process.onEnd = (ended) => recordEnd(nemesis, name, ended)
    }
    mkdirSync(join(directory, 'logs'), { recursive: true })
    const places = await Promise.all(Array.from({ length: REPLICAS + crowd.controllers }, (_, at) => network.place(nameOfNode(at + 1))))
    const hosts = places.map(({ host }) => host)
    const receiver = crowd.http > 0 ? await placeReceiver(network) : undefined
    const { store } = crowd
    if (store !== undefined) network.listens(STORE, Number(new URL(store.endpoint).port))
    const isRelaxed = store !== undefined || crowd.hasLastingFaults
    const settings = {
      ...NODE_SETTINGS,
      TIDEMARK_CORES: String(crowd.cores),
      ...auth?.settings,
      // Lasting faults test the detection of degraded nodes, which an explicit session timeout would delay.
      ...(!crowd.hasLastingFaults && (isRelaxed ? RELAXED_TIMEOUTS : SHORT_TIMEOUTS)),
      ...(store && archiveSettings(store)),
      ...(receiver && { TIDEMARK_PUSH_ALLOW: receiver.address }),
    }
    const cluster = await ClusterProcess.prepare(join(directory, 'nodes'), hosts, settings)
    if (crowd.controllers > 0) splitRoles(cluster)
    for (const [at, node] of cluster.nodes.entries()) {
      for (let index = 0; index < nodeCountFor(crowd.cores); index++) network.listens(nameOfNode(at + 1), node.port + index)
      const parts = [environment(at + 1), places[at]?.environment]
      node.environment = {
        ...node.environment,
        ...(crowd.hasRacks && { TIDEMARK_RACK: `rack-${at}` }),
        ...parts[0],
        ...parts[1],
        NODE_OPTIONS: parts.flatMap((part) => part?.['NODE_OPTIONS'] ?? []).join(' '),
      }
      node.wrapper = places[at]?.through ?? []
      watch(nameOfNode(at + 1), node)
    }
    process.on('exit', () => {
      for (const node of cluster.nodes) node.signal('SIGKILL')
    })
    await Promise.all(cluster.nodes.map((node) => node.start()))
    const admin = await connect(cluster.addresses, { clientId: 'nemesis', requestTimeout: '5s', ...(auth && { auth: auth.admin }) })
    const tokenOf = auth && (await grantAccess(admin))
    await createTopics(admin, crowd)
    if (store !== undefined) createLedger(histories)
    const groups = [...GROUPS, ...(crowd.kafka > 0 ? crowd.libraries : [])]
    const shared = { addresses: cluster.addresses, topic: TOPIC, groups, history: histories, recordsPerSecond: crowd.recordsPerSecond }
    const clients = await Promise.all(
      rolesOf(crowd).map(async (one, at) => {
        const token = tokenOf?.(one.name)
        const own = { ...one, ...shared, rack: crowd.hasRacks ? `rack-${at % REPLICAS}` : '', ...(token !== undefined && { token }) }
        if (one.name === RECEIVER && receiver !== undefined)
          return new ChaosClient({ ...own, webhookAddress: receiver.address }, receiver.place)
        const place = await network.place(one.name)
        return new ChaosClient(own, store === undefined ? place : { ...place, through: LOW_PRIORITY })
      }),
    )
    for (const client of clients) {
      watch(client.name, client)
      client.start()
    }
    const sessionMs = isRelaxed ? RELAXED_SESSION_MS : SESSION_MS
    return new World({ cluster, network, clients, nemesis, histories, directory, admin, groups, store, sessionMs })
  }

  node(nodeId: number): NodeProcess {
    return this.cluster.nodes[nodeId - 1] as NodeProcess
  }

  get nodeIds(): readonly number[] {
    return this.cluster.nodes.map((_, at) => at + 1)
  }

  get brokerIds(): readonly number[] {
    return this.nodeIds.slice(0, REPLICAS)
  }

  /** Returns the named processes that are running and not paused. A cut network link has no effect on the others. */
  awake(names: readonly string[]): readonly string[] {
    const processOf = (name: string): StartedProcess | undefined =>
      this.clients.find((client) => client.name === name) ?? this.cluster.nodes.find((_, at) => nameOfNode(at + 1) === name)
    return names.filter((name) => processOf(name)?.isAwake)
  }

  dataDir(nodeId: number): string {
    return join(this.directory, 'nodes', `node-${nodeId}`)
  }

  /** The id of the active controller, if one is known. */
  async controller(): Promise<number | undefined> {
    const { controllerId } = await this.admin.admin.describeCluster({ timeoutMs: 2000 })
    return controllerId > 0 ? controllerId : undefined
  }

  /**
   * Returns the partitions of all topics, including the offsets topic, but not of the temporary topics that the `registrar` client creates.
   */
  async partitions(): Promise<(PartitionDescription & { readonly topic: string })[]> {
    const topics = await this.admin.admin.listTopics()
    return topics
      .filter(({ name }) => !name.startsWith(PASSING_PREFIX))
      .flatMap(({ name, partitions }) => partitions.map((one) => ({ ...one, topic: name })))
  }

  /** Describes why the cluster is unhealthy, or returns undefined if it is healthy. */
  async trouble(): Promise<string | undefined> {
    const down = this.nodeIds.filter((nodeId) => !this.node(nodeId).isRunning)
    if (down.length > 0) return `node ${down.join()} does not run: ${this.node(down[0] as number).stderr.slice(-400)}`
    const { members } = await this.admin.admin.cluster.describeQuorum()
    const voters = members.filter(({ voter }) => voter)
    if (voters.length < REPLICAS) return `there are ${voters.length} controllers`
    const fenced = (await this.admin.admin.describeCluster()).nodes.find(({ alive, firstNodeId }) => !alive && firstNodeId !== undefined)
    if (fenced !== undefined) return `node ${fenced.nodeId} is down`
    const partitions = await this.partitions()
    const bad = partitions.find(({ leader, isr, replicas }) => leader < 0 || isr.length < REPLICAS || replicas.length < REPLICAS)
    return bad === undefined
      ? undefined
      : `${bad.topic}-${bad.partition}: leader ${bad.leader}, in sync ${bad.isr.join()} of ${bad.replicas.join()}`
  }

  async highWatermarks(topic = TOPIC): Promise<Map<number, number>> {
    const offsets = await this.admin.admin.offsets(topic)
    return new Map(offsets.map(({ partition, highWatermark }) => [partition, Number(highWatermark)]))
  }

  /** Whether the queue has finished all of its jobs. */
  async isWorkedOff(topic: string, group: string): Promise<boolean> {
    const [ends, queues] = await Promise.all([this.highWatermarks(topic), this.admin.admin.queues.describe({ topic, group })])
    return [...ends].every(
      ([partition, end]) => end === 0 || queues.some((one) => one.partition === partition && Number(one.startOffset) >= end),
    )
  }

  clientsOf(...kinds: readonly string[]): readonly ChaosClient[] {
    return this.clients.filter(({ name }) => kinds.some((kind) => name.startsWith(kind)))
  }

  async end(): Promise<void> {
    this.network.heal()
    for (const one of [...this.clients, ...this.cluster.nodes]) one.signal('SIGCONT')
    await Promise.all(this.clients.map((client) => client.stop('SIGKILL')))
    await this.admin.close()
    await this.cluster.stop('SIGKILL')
    await this.network.close()
    this.nemesis.close()
  }
}

export function nameOfNode(nodeId: number): string {
  return `node-${nodeId}`
}

/** Records the exit of a process, and those of its nodes that it has restarted although the run did not kill them. */
function recordEnd(nemesis: HistoryFile, name: string, { stderr, ...how }: Ended): void {
  for (const { index } of stderr.matchAll(/"reason":"(?!SIGKILL).*"machine\.node-exited"/g))
    nemesis.write({ op: 'end', name, exitCode: 1, signal: null, told: undefined, said: stderr.slice(0, index).slice(-SAID_MAX) })
  nemesis.write({ op: 'end', name, ...how, said: stderr.slice(-SAID_MAX) })
}

async function createTopics(tm: Tidemark, crowd: Crowd): Promise<void> {
  const create = (name: string, partitions: number, configs: Readonly<Record<string, string>>): Promise<unknown> =>
    tm.admin.createTopic(name, { partitions, replicas: REPLICAS, configs })
  await create(TOPIC, PARTITIONS, { 'segment.bytes': '1MiB' })
  await create(LATEST_TOPIC, 2, LATEST_CONFIGS)
  await create(RECENT_TOPIC, 1, RECENT_CONFIGS)
  if (crowd.http > 0) await create(HTTP_TOPIC, HTTP_PARTITIONS, {})
  if (crowd.transactions > 0 || crowd.store !== undefined)
    for (const topic of TRANSACTION_TOPICS) await create(topic, TRANSACTION_PARTITIONS, TRANSACTION_CONFIGS)
  if (crowd.store !== undefined) await createFeatures(tm, REPLICAS)
}

/** Adds the webhook receiver to the test network, so that network faults also affect webhook deliveries. */
async function placeReceiver(network: Network): Promise<{ readonly place: Place; readonly address: string }> {
  const [place, port] = await Promise.all([network.place(RECEIVER), freePort()])
  network.listens(RECEIVER, port)
  return { place, address: `${place.host}:${port}` }
}

/** Configures the first three nodes as brokers only, and the others as controllers only. Takes effect when the nodes next start. */
function splitRoles({ nodes }: ClusterProcess): void {
  const voters = nodes.map(({ address }, at) => `${at + 1}@${address}`).slice(REPLICAS)
  for (const [at, node] of nodes.entries())
    node.environment = {
      ...node.environment,
      TIDEMARK_VOTERS: voters.join(','),
      TIDEMARK_ROLES: at < REPLICAS ? 'broker' : 'controller',
    }
}

type Role = Pick<ClientSettings, 'role' | 'index' | 'name' | 'group' | 'library'>

function rolesOf({ producers, readers, members, workers, kafka, libraries, http, transactions, store }: Crowd): Role[] {
  const many = (count: number, role: Role['role'], name: string, more: Partial<Role> = {}): Role[] =>
    Array.from({ length: count }, (_, index) => ({ role, index, name: `${name}-${index + 1}`, group: '', ...more }))
  return [
    ...many(producers, 'producer', 'producer'),
    ...many(readers, 'reader', 'reader'),
    ...many(workers, 'worker', 'worker'),
    ...GROUPS.flatMap((group) => many(members, 'member', `member-${group}`, { group })),
    ...libraries.flatMap((library) => [
      ...many(kafka, 'producer', `producer-${library}`, { library }),
      ...many(kafka, 'member', `member-${library}`, { library, group: library }),
    ]),
    ...many(1, 'keeper', 'keeper'),
    ...many(1, 'registrar', 'registrar'),
    ...many(1, 'observer', 'observer'),
    ...many(http, 'producer', 'http-writer'),
    ...many(2 * http, 'reader', 'http-reader'),
    ...many(http, 'worker', 'http-worker'),
    ...many(Math.min(http, 1), 'receiver', 'http-receiver'),
    ...many(transactions, 'producer', 'txn-writer-library'),
    ...many(transactions, 'producer', 'txn-writer-http'),
    ...many(transactions, 'producer', 'txn-writer-kafkajs', { library: 'kafkajs' }),
    ...many(transactions, 'reader', 'txn-reader-library'),
    ...many(transactions, 'reader', 'txn-reader-kafkajs', { library: 'kafkajs' }),
    ...many(2 * transactions, 'member', 'txn-member'),
    ...many(2 * transactions, 'worker', 'txn-worker'),
    ...many(store === undefined ? 0 : 1, 'producer', 'feature-writer'),
    ...many(store === undefined ? 0 : 1, 'reader', 'feature-reader'),
  ]
}

/** Repeats a request until it succeeds. Rejects with its last error after `patienceMs`. */
export async function withRetries<T>(request: () => Promise<T>, patienceMs: number): Promise<T> {
  const giveUpAtMs = performance.now() + patienceMs
  for (;;) {
    try {
      return await request()
    } catch (error) {
      if (performance.now() > giveUpAtMs) throw error
      await sleep(200)
    }
  }
}

/** Polls `isTrue`, treating errors as false. Returns false on timeout. */
export async function until(isTrue: () => Promise<boolean>, patienceMs: number): Promise<boolean> {
  const giveUpAtMs = performance.now() + patienceMs
  while (performance.now() < giveUpAtMs) {
    if (await isTrue().catch(() => false)) return true
    await sleep(100)
  }
  return false
}
