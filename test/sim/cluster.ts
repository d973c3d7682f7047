/** Nodes and clients in one process, on a virtual clock, network and disks. The nodes and clients run the production code, not a model. */
import { ClusterClient } from '../../client/cluster-client.ts'
import { Tidemark } from '../../client/connect.ts'
import { createGrpcTransport } from '../../client/transport/grpc-transport.ts'
import { defaultNodeConfig } from '../../broker/config/config.ts'
import type { NodeConfig } from '../../broker/config/node-config.ts'
import type { Partition } from '../../broker/partitions/partition.ts'
import { machineNodeIds } from '../../controller/metadata/machines.ts'
import { EMPTY_IMAGE, type MetadataImage, type PartitionMetadata } from '../../controller/metadata/image.ts'
import { simDial } from './grpc-client.ts'
import { SimNetwork } from './network.ts'
import { addressOf, hostOf, SimNode } from './node.ts'
import { SimBucket } from './object-store.ts'
import { Oracles } from './oracles.ts'
import { SimProcess } from './process.ts'
import { type Chance, chanceOf, streamOf } from '../support/random.ts'
import { reasonOf, Trace } from './trace.ts'
import { VirtualTime } from './virtual-time.ts'

export interface ClusterOptions {
  readonly seed: number
  /** The clock of another cluster in the same run. */
  readonly time?: VirtualTime
  readonly nodeCount?: number
  /** Number of nodes that are also controllers, starting with node 1. Default: all. */
  readonly controllerCount?: number
  /** Makes each of the `nodeCount` nodes the first of a machine with this many nodes. Default: 1. */
  readonly nodesPerMachine?: number | undefined
  readonly config?: Partial<Omit<NodeConfig, 'limits'>>
  /** If true, nodes use the production default settings instead of the short timeouts of `SIM_CONFIG`. */
  readonly isShipped?: boolean
  /** Size of each node's cache of recent batches. Other batches are read from disk. */
  readonly tailCacheBytes?: number
  readonly archiveCacheBytes?: number | undefined
  /** Whether some nodes journal every write. Without it, they use the journal only when several partitions are written. */
  readonly variesJournals?: boolean
  /** Puts each node in its own rack, and each client in the rack of the node that it tries first. */
  readonly hasRacks?: boolean | undefined
  /** Receives every line of the trace. */
  readonly print?: (line: string) => void
}

/** Node settings for the simulation. The timeouts are short, because simulating each virtual second costs CPU time. */
export const SIM_CONFIG = {
  sessionTimeoutMs: 1500,
  heartbeatIntervalMs: 300,
  electionTimeoutMs: 500,
  electionHeartbeatIntervalMs: 100,
  replicaLagMaxMs: 1000,
  recoveryWaitMs: 3000,
  shutdownTimeoutMs: 3000,
  groups: { ...defaultNodeConfig().groups, sessionTimeoutMinMs: 100, offsetsPartitions: 2 },
  queues: { ...defaultNodeConfig().queues, statePartitions: 2 },
  transactions: { ...defaultNodeConfig().transactions, statePartitions: 2 },
  scrubPeriodMs: 2000,
} as const

/** A client and its simulated process. */
export interface SimClient {
  readonly process: SimProcess
  readonly client: ClusterClient
  readonly tm: Tidemark
}

/** Approximate ratio of the production timeouts to those of the simulation: 4 for node sessions, 15 for group sessions. */
const SHIPPED_PACE = 10

const RESTART_AFTER_MS = 300

const QUIET_EVENTS = new Set(['heartbeat.lost', 'registration.retried', 'connection.failed'])

/** The nodes of a cluster differ: default settings, a journal for every write, and one that is rotated after a few writes. */
const JOURNALS = [{}, { journalPartitionsMin: 1 }, { journalPartitionsMin: 1, journalBytes: 32 * 1024 }] as const

export class SimCluster {
  readonly seed: number
  /**
   * Scale factor for durations that depend on the timeouts, such as a pause that must outlast a session. It is 1 with the simulation's
   * timeouts, and larger with the production ones.
   */
  readonly pace: number
  readonly time: VirtualTime
  readonly network: SimNetwork
  /** The object store of nodes that have an `archive.url`. */
  readonly bucket: SimBucket
  readonly nodes: readonly SimNode[]
  readonly trace: Trace
  readonly oracles: Oracles
  /** The number of writes, truncations and fsyncs so far, by host. */
  readonly diskWriteCounts: Map<string, number> = new Map()
  /** Called for every event that a node logs. */
  onEvent: (nodeId: number, event: string, fields: Readonly<Record<string, unknown>>) => void = () => {}
  /** Whether a node that exits by itself is restarted. */
  isSupervised: (node: SimNode) => boolean = () => true
  readonly #chance: Chance
  readonly #config: Partial<Omit<NodeConfig, 'limits'>>
  readonly #controllerCount: number
  readonly #tailCacheBytes: number
  readonly #archiveCacheBytes: number | undefined
  readonly #hasRacks: boolean
  readonly #variesJournals: boolean
  /** The client processes that are alive. */
  readonly #clients = new Set<SimProcess>()
  #allowsClients = true
  #clientCount = 0

  constructor({
    seed,
    time = new VirtualTime(),
    nodeCount = 3,
    controllerCount = nodeCount,
    nodesPerMachine = 1,
    config,
    isShipped = false,
    tailCacheBytes = 64 * 1024,
    archiveCacheBytes,
    variesJournals = true,
    hasRacks = false,
    print,
  }: ClusterOptions) {
    resetBufferPool()
    this.seed = seed
    this.time = time
    this.pace = isShipped ? SHIPPED_PACE : 1
    this.#tailCacheBytes = tailCacheBytes
    this.#archiveCacheBytes = archiveCacheBytes
    this.#hasRacks = hasRacks
    this.#variesJournals = variesJournals
    this.#controllerCount = controllerCount
    this.#chance = streamOf(seed, 'processes')
    this.network = new SimNetwork(this.time, streamOf(seed, 'network'))
    this.bucket = new SimBucket(this.time, streamOf(seed, 'store'))
    this.trace = new Trace(this.time, print)
    this.network.onFrame = (from, to, bytes) => this.trace.mix(`${from}>${to} ${bytes}`)
    const ids = Array.from({ length: nodeCount }, (_, at) => at + 1)
    const voters = ids.slice(0, controllerCount).map((nodeId) => ({ nodeId, host: `n${nodeId}`, port: 9092 }))
    this.#config = { ...(isShipped ? {} : SIM_CONFIG), voters, ...config }
    this.nodes = ids.flatMap((first) =>
      machineNodeIds(first, nodesPerMachine).map((nodeId) =>
        this.makeNode(nodeId, hostOf(nodeId), { nodeCount: nodesPerMachine, firstNodeId: nodeId === first ? undefined : first }),
      ),
    )
    this.oracles = new Oracles(this)
  }

  /**
   * Creates a node with id `nodeId` on `host`. A test can call this to get a second node with an existing id; that node is not added to
   * `nodes`.
   */
  makeNode(nodeId: number, host = hostOf(nodeId), machine: NodeConfig['machine'] = { nodeCount: 1 }): SimNode {
    const node = new SimNode({
      nodeId,
      host,
      time: this.time,
      network: this.network,
      bucket: this.bucket,
      chance: this.#chance,
      tailCacheBytes: this.#tailCacheBytes,
      archiveCacheBytes: this.#archiveCacheBytes,
      journal: this.#variesJournals ? (JOURNALS[(this.seed + nodeId) % JOURNALS.length] as (typeof JOURNALS)[number]) : {},
      config: {
        ...this.#config,
        ...(this.#hasRacks && { rack: `rack-${nodeId}` }),
        machine,
        roles: nodeId > this.#controllerCount ? ['broker'] : ['broker', 'controller'],
      },
      ended: (ended, failure) => this.#supervise(ended, failure),
      log: (id, level, event, fields) => {
        this.onEvent(id, event, fields)
        if (level === 'error') this.oracles.nodeSaid(id, event, fields)
        if (level !== 'debug' || !QUIET_EVENTS.has(event)) this.trace.say(host, `${event} ${textOf(fields)}`)
      },
    })
    node.disk.onOperation = (operation) => {
      this.diskWriteCounts.set(host, (this.diskWriteCounts.get(host) ?? 0) + 1)
      this.trace.mix(`${host} ${operation}`)
    }
    return node
  }

  /** Advances virtual time, and checks the invariants after every event. */
  async advance(ms: number): Promise<void> {
    const untilMs = this.time.nowMs + ms
    await this.#runDueEvents()
    while (await this.time.step(untilMs)) this.oracles.check()
    this.time.nowMs = untilMs
  }

  /** Advances virtual time until `isTrue` holds. Returns false after `timeoutMs`. */
  async until(isTrue: () => boolean, timeoutMs: number): Promise<boolean> {
    const untilMs = this.time.nowMs + timeoutMs
    await this.#runDueEvents()
    while (!isTrue()) {
      if (!(await this.time.step(untilMs))) {
        this.time.nowMs = untilMs
        return isTrue()
      }
      this.oracles.check()
    }
    return true
  }

  /** Lets the operations begin that the caller has just started. The oracles must see these events before a client sees their effects. */
  async #runDueEvents(): Promise<void> {
    const { eventCount } = this.time
    await this.time.advance(0)
    this.oracles.touched()
    if (this.time.eventCount > eventCount) this.oracles.check()
  }

  /** Advances virtual time until `work` settles, and returns its result. */
  async run<T>(work: Promise<T>, timeoutMs = 60_000): Promise<T> {
    let isOver = false
    const over = (): void => {
      isOver = true
    }
    work.then(over, over)
    if (!(await this.until(() => isOver, timeoutMs))) throw new Error(`not done within ${timeoutMs} ms of virtual time`)
    return work
  }

  /** Starts all nodes and waits until they are up and unfenced. */
  async begin(): Promise<void> {
    for (const node of this.nodes) node.start()
    if (!(await this.until(() => this.isWhole, 30_000))) throw new Error('the cluster did not come up')
  }

  get isWhole(): boolean {
    const { image } = this
    return this.nodes.every((node) => node.isUp && image.nodes.get(node.nodeId)?.fenced === false)
  }

  get archiveKeptMs(): number {
    return this.#config.archive?.keptMs ?? Number.POSITIVE_INFINITY
  }

  /** The newest metadata that any node has. */
  get image(): MetadataImage {
    let newest = EMPTY_IMAGE
    for (const node of this.nodes) {
      const image = this.imageOf(node)
      if (image !== undefined && image.version > newest.version) newest = image
    }
    return newest
  }

  /** The metadata image of one node. */
  imageOf({ life }: SimNode): MetadataImage | undefined {
    if (life === undefined || !life.process.isAlive) return undefined
    return life.inside?.controllerNode()?.controller.image ?? life.inside?.broker()?.view.image
  }

  /** The node's replica of the partition, if it is open. */
  partitionOf(node: SimNode, topic: string, partition = 0): Partition | undefined {
    try {
      return node.life?.process.isAlive === true ? node.life.inside?.broker()?.partitions.find(topic, partition, undefined) : undefined
    } catch {
      return undefined
    }
  }

  stateOf(topic: string, partition = 0): PartitionMetadata | undefined {
    return this.image.topics.get(topic)?.partitions[partition]
  }

  node(nodeId: number): SimNode {
    return this.nodes.find((node) => node.nodeId === nodeId) as SimNode
  }

  leaderOf(topic: string, partition = 0): SimNode | undefined {
    return this.node(this.stateOf(topic, partition)?.leader ?? -1)
  }

  followersOf(topic: string, partition = 0): SimNode[] {
    const state = this.stateOf(topic, partition)
    return this.nodes.filter(({ nodeId }) => nodeId !== state?.leader && state?.replicas.includes(nodeId) === true)
  }

  /** The node that considers itself the active controller. If several do, the one with the highest epoch. */
  get activeController(): SimNode | undefined {
    const epochOf = (node: SimNode): number => {
      const leadership = node.life?.process.isAlive === true ? node.life.inside?.controllerNode()?.log.leadership : undefined
      return leadership?.isActive === true ? leadership.epoch : -1
    }
    const [first] = [...this.nodes].sort((a, b) => epochOf(b) - epochOf(a))
    return first !== undefined && epochOf(first) >= 0 ? first : undefined
  }

  /** Restarts a node that exited by itself, as a process supervisor would. */
  #supervise(node: SimNode, failure: unknown): void {
    this.trace.say(`n${node.nodeId}`, `ENDED: ${reasonOf(failure)}`)
    const { life } = node
    this.time.after(RESTART_AFTER_MS, () => {
      if (node.life === life && this.isSupervised(node)) node.start()
    })
  }

  /** Cuts every link between the two groups of hosts, both ways. */
  split(some: readonly string[], others: readonly string[]): void {
    for (const a of some) {
      for (const b of others) {
        this.network.cut(a, b)
        this.network.cut(b, a)
      }
    }
  }

  openProcess(name: string): SimProcess {
    const process = new SimProcess(name, this.time, chanceOf(Math.floor(this.#chance() * 2 ** 32)))
    this.#clients.add(process)
    process.onDeath(() => this.#clients.delete(process))
    if (!this.#allowsClients) process.kill()
    return process
  }

  /** Kills every client process, including the replacements that workloads start afterwards. */
  killClients(): void {
    this.trace.say('!', 'all clients stop')
    this.#allowsClients = false
    for (const process of this.#clients) process.kill()
  }

  /** Creates a client in a simulated process of its own. `first` is the id of the node that it tries first when it connects. */
  openClient(name = `c${++this.#clientCount}`, first = 1, requestTimeoutMs = 30_000): SimClient {
    const process = this.openProcess(name)
    const client = new ClusterClient({
      runtime: process,
      transport: createGrpcTransport(process.clock, { dial: simDial(this.network, process) }),
      bootstrap: [first, ...this.nodes.flatMap(({ nodeId }) => (nodeId === first ? [] : [nodeId]))].map(addressOf),
      requestTimeoutMs,
      rack: this.#hasRacks ? `rack-${first}` : undefined,
    })
    return { process, client, tm: new Tidemark(client) }
  }
}

function textOf(fields: Readonly<Record<string, unknown>>): string {
  return Object.entries(fields)
    .map(([name, value]) => `${name}=${reasonOf(value)}`)
    .join(' ')
}

/** The tail cache counts the pool slabs that its batches retain, so a run must not depend on how much of a slab an earlier one has used. */
function resetBufferPool(): void {
  const { buffer } = Buffer.allocUnsafe(8)
  while (Buffer.allocUnsafe(8).buffer === buffer) continue
}
