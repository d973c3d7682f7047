/**
 * An in-process cluster that replicates one topic. The logs (on in-memory files), partitions, fetchers and controller decisions are real.
 * The test controls the network, the clock and the controller's request handling.
 */
import { expect } from 'vitest'
import { FailingTasks } from '../../../../broker/limits/failing-tasks.ts'
import { CompactionLoop } from '../../../../broker/partitions/compaction-loop.ts'
import { Counters } from '../../../../broker/limits/counters.ts'
import { LeaderSessions } from '../../../../broker/partitions/replication/leader-sessions.ts'
import type { ReplicaFetchRequest } from '../../../../protocol/gen/tidemark/v1/replica.ts'
import { type ReplicaFetchResponse, type ReplicaSource, replicaFetch } from '../../../../broker/partitions/operations/replica-fetch.ts'
import { encodeReplicaFetchResponse } from '../../../../broker/transport/grpc/services/replica-codec.ts'
import type { Partition } from '../../../../broker/partitions/partition.ts'
import { PartitionRegistry } from '../../../../broker/partitions/partition-registry.ts'
import { RetentionLoop } from '../../../../broker/partitions/retention-loop.ts'
import { NodeReplication } from '../../../../broker/partitions/replication/node-replication.ts'
import { alterPartitions } from '../../../../controller/metadata/alter-partitions.ts'
import { applyBatch } from '../../../../controller/metadata/apply.ts'
import { EMPTY_IMAGE, type MetadataImage, type NodeMetadata, type PartitionMetadata } from '../../../../controller/metadata/image.ts'
import { fenceNodes, unfenceNode } from '../../../../controller/metadata/node-states.ts'
import { assignClusterId, registerNode } from '../../../../controller/metadata/nodes.ts'
import { createTopics } from '../../../../controller/metadata/topics.ts'
import { MetadataView } from '../../../../controller/feed/metadata-view.ts'
import type { RequestOf, ResponseOf } from '../../../../controller/requests/requests.ts'
import { DataDir } from '../../../../log/directory/data-dir.ts'
import { BatchBuilder } from '../../../../protocol/records/batch-builder.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { MetadataBatch, MetadataRecord } from '../../../../protocol/gen/tidemark/v1/metadata.ts'
import type { Runtime } from '../../../../runtime/runtime.ts'
import { MemoryFiles } from '../../../../testing/memory-files.ts'
import { createContext, idOf, requestOf, withElections } from '../../../controller/fixtures.ts'
import { batchOf } from '../../../log/support.ts'
import { createRequestContext } from '../../records/operations/support.ts'
import { type Answerer, MemoryNetwork } from './memory-network.ts'
import { chanceOf } from '../../../support/random.ts'
import { VirtualTime } from '../../../sim/virtual-time.ts'

export const TOPIC = 'orders'
const PRODUCE_TIMEOUT_MS = 3000

/** The maximum latency of each slow disk operation, in milliseconds. */
const SLOW: ReadonlyMap<string, number> = new Map([
  ['write', 2],
  ['datasync', 12],
  ['truncate', 8],
])

interface Running {
  readonly dataDir: DataDir
  readonly view: MetadataView
  readonly registry: PartitionRegistry
  readonly replication: NodeReplication
  readonly loops: readonly { close(): Promise<void> }[]
  readonly nodeEpoch: number
  /** Whether the node has opened its partitions. */
  isReady: boolean
}

/** A simulated node. This object and its files outlive restarts of the node. */
class Node {
  readonly nodeId: number
  files: MemoryFiles
  running: Running | undefined

  constructor(nodeId: number, files: MemoryFiles) {
    this.nodeId = nodeId
    this.files = files
  }

  get partition(): Partition | undefined {
    try {
      return this.running?.isReady === true ? this.running.registry.find(TOPIC, 0, undefined) : undefined
    } catch {
      return undefined
    }
  }
}

export class ReplicaCluster {
  readonly time = new VirtualTime()
  readonly chance: () => number
  readonly network: MemoryNetwork
  readonly nodes: readonly Node[]
  readonly acknowledged = new Map<string, number>()
  /** Errors logged by nodes that would require an operator. */
  readonly errors: string[] = []
  image: MetadataImage = EMPTY_IMAGE
  /** The maximum time for which a follower may lag before it leaves the ISR. A change applies only to nodes that start afterwards. */
  replicaLagMaxMs = 700
  /** The compaction check interval for nodes that start from now on. */
  compactionCheckMs: number | undefined
  /** Every keyed record that a node has accepted, and whether it was acknowledged. */
  readonly keyed: { readonly offset: number; readonly key: string; readonly value: string | null; isAcknowledged: boolean }[] = []
  readonly #batches: MetadataBatch[] = []
  #valueCount = 0
  /** The probability of losing a controller request, and of losing its response. */
  lossiness = 0
  /** Intercepts each replica fetch request that reaches a leader. Returns the request to serve, or undefined to drop it. */
  onRequest: (request: ReplicaFetchRequest) => ReplicaFetchRequest | undefined = (request) => request
  onResponse: (response: ReplicaFetchResponse) => void = () => {}

  constructor(seed: number, nodeCount = 3) {
    this.chance = chanceOf(seed)
    this.network = new MemoryNetwork(this.time, chanceOf(seed + 1))
    const chance = chanceOf(seed + 2)
    const pause = (operation: string): Promise<void> =>
      new Promise((resolve) => {
        const slowMs = SLOW.get(operation)
        if (slowMs === undefined) resolve()
        else this.time.after(slowMs * chance(), resolve)
      })
    this.nodes = Array.from({ length: nodeCount }, (_, at) => new Node(at + 1, new MemoryFiles({ pause })))
  }

  /** Advances time until `work` is done. */
  async run<T>(work: Promise<T>): Promise<T> {
    const done = work.then(() => true)
    while (!(await Promise.race([done, this.time.advance(1).then(() => false)]))) continue
    return work
  }

  /** Starts all nodes and creates the topic, with one partition replicated to all of them. */
  async begin(configs: Readonly<Record<string, string>> = { 'min.insync.replicas': '2' }): Promise<void> {
    this.commit(assignClusterId(this.image, idOf(1)).records)
    for (const node of this.nodes) await this.start(node)
    const request = { topics: [{ name: TOPIC, partitions: 1, replicas: this.nodes.length, configs: { ...configs } }], validateOnly: false }
    const { records, response } = createTopics(this.image, request, createContext())
    expect(response.topics[0]?.error).toBeUndefined()
    this.commit(records)
    this.deliverAll()
    await this.time.advance(200)
    // With a slow disk, opening the partitions may take longer than 200 ms.
    while (this.nodes.some(({ partition }) => partition === undefined)) await this.time.advance(10)
  }

  /** A runtime that belongs to none of the nodes. */
  get runtime(): Runtime {
    return this.#runtimeOf(new Node(0, new MemoryFiles()))
  }

  get state(): PartitionMetadata {
    return this.image.topics.get(TOPIC)?.partitions[0] as PartitionMetadata
  }

  async start(node: Node): Promise<void> {
    await this.run(this.#start(node))
  }

  async #start(node: Node): Promise<void> {
    const { nodeId } = node
    const runtime = this.#runtimeOf(node)
    const dataDir = await DataDir.open('/data', {
      runtime,
      tailCacheBytes: this.chance() < 0.5 ? 2000 : 1 << 20,
      openFilesMax: 8,
      diskMinFreeBytes: 0,
    })
    const { records, response } = registerNode(
      this.image,
      requestOf(nodeId, { cleanShutdownEpoch: dataDir.owner.cleanShutdownEpoch }),
      () => false,
    )
    this.commit(records)
    dataDir.owner.nodeEpoch = response.nodeEpoch
    const view = new MetadataView(this.time)
    const running: Running = {
      dataDir,
      view,
      nodeEpoch: response.nodeEpoch,
      isReady: false,
      get loops() {
        return loops
      },
      replication: new NodeReplication({
        nodeId,
        nodeEpoch: () => response.nodeEpoch,
        runtime,
        view,
        controller: { send: ((_call: string, request: RequestOf<'alterPartitions'>) => this.#alter(node, running, request)) as never },
        channel: this.network.channelOf(nodeId),
        replicaLagMaxMs: this.replicaLagMaxMs,
        partitions: () => running.registry,
        waiting: () => {},
        inventory: dataDir.inventory,
        reportDue: () => {},
      }),
      get registry() {
        return registry
      },
    }
    const registry: PartitionRegistry = new PartitionRegistry({
      dataDir,
      runtime,
      partitionBudgetBytes: 1 << 20,
      host: running.replication,
    })
    const loops = this.#loopsOf(registry, runtime)
    node.running = running
    this.deliver(node)
    view.subscribe((_image, delta) => registry.apply(delta))
    await registry.openAll(view.image)
    running.isReady = true
    const source = { view, partitions: registry, runtime, checkServing: () => {}, damage: () => running.replication.damage }
    this.network.serve(nodeId, this.#answererOf(source))
    this.deliver(node)
    this.commit(unfenceNode(this.image, this.image.nodes.get(nodeId) as NodeMetadata))
    this.deliver(node)
  }

  #answererOf(source: ReplicaSource): Answerer {
    const sessions = new LeaderSessions(source)
    return () => {
      const context = createRequestContext()
      return {
        handle: (sent, done) => {
          const request = this.onRequest(sent)
          if (request === undefined) return undefined
          return replicaFetch(context, source, sessions, request, (response) => {
            this.onResponse(response)
            done(encodeReplicaFetchResponse(request.correlationId, response))
          })
        },
        close: () => sessions.close(context),
      }
    }
  }

  /** Simulates a power loss. Unsynced data survives at random. */
  crash(node: Node): void {
    const { running } = node
    if (running === undefined) return
    node.running = undefined
    this.network.drop(node.nodeId)
    const isAllLost = this.chance() < 0.3
    node.files = node.files.crash(() => !isAllLost && this.chance() < 0.5)
    for (const loop of running.loops) void loop.close()
    // Do not await the close: the file operations of a crashed process never complete.
    void running.replication.close()
    running.view.close()
  }

  fence(node: Node): void {
    this.commit(fenceNodes(this.image, [node.nodeId]))
  }

  /** Unfences a node that has kept running. */
  unfence(node: Node): void {
    const known = this.image.nodes.get(node.nodeId)
    if (node.running?.isReady !== true || known?.fenced !== true || known.nodeEpoch !== node.running.nodeEpoch) return
    this.commit(unfenceNode(this.image, known))
  }

  /** Delivers the next `count` controller decisions to the node. */
  deliver(node: Node, count = Number.POSITIVE_INFINITY): void {
    const view = node.running?.view
    if (view === undefined) return
    for (let left = count; left > 0 && view.image.version < this.#batches.length; left--)
      view.apply(view.image.version, this.#batches[view.image.version] as MetadataBatch)
  }

  deliverAll(): void {
    for (const node of this.nodes) this.deliver(node)
  }

  /** Sends one record to a node, which may be the leader, a stale leader or a follower. */
  produce(node: Node): void {
    const { partition } = node
    const value = `v${this.#valueCount++}`
    if (partition === undefined) return
    try {
      partition.checkLeadership(undefined)
      partition.checkEnoughReplicas()
      const { baseOffset, lastOffset } = partition.append(batchOf([value]))
      partition.when('committed', lastOffset + 1, this.time.nowMs + PRODUCE_TIMEOUT_MS, (error) => {
        // A crashed process sends no acknowledgement.
        if (error === undefined && node.partition === partition) this.acknowledged.set(value, baseOffset)
      })
    } catch (error) {
      if (!TidemarkError.is(error)) throw error
    }
  }

  /** Like `produce`, but with a key. A deletion writes a tombstone. */
  produceKeyed(node: Node, key: string, isDeletion: boolean): void {
    const { partition } = node
    const value = isDeletion ? null : `v${this.#valueCount++}`
    if (partition === undefined) return
    try {
      partition.checkLeadership(undefined)
      partition.checkEnoughReplicas()
      const builder = new BatchBuilder()
      builder.append(Buffer.from(key), value === null ? null : Buffer.from(value), this.time.now())
      const { baseOffset } = partition.append(Buffer.from(builder.buildSync()))
      const record = { offset: baseOffset, key, value, isAcknowledged: false }
      this.keyed.push(record)
      partition.when('committed', baseOffset + 1, this.time.nowMs + PRODUCE_TIMEOUT_MS, (error) => {
        if (error === undefined && node.partition === partition) record.isAcknowledged = true
      })
    } catch (error) {
      if (!TidemarkError.is(error)) throw error
    }
  }

  #loopsOf(registry: PartitionRegistry, runtime: Runtime): { close(): Promise<void> }[] {
    const { compactionCheckMs } = this
    if (compactionCheckMs === undefined) return []
    const counters = new Counters()
    const failingTasks = new FailingTasks(runtime.clock, 0)
    // The compaction memory fits only a few keys.
    const limits = { compactionMemoryBytes: 5 * 20, compactionBytesPerSecond: 0 }
    return [
      new RetentionLoop(registry, counters, failingTasks, runtime, compactionCheckMs, {
        beginPass: () => {},
        applyRetention: ({ records, highWatermark }) => records.applyRetention(highWatermark),
        endPass: async () => {},
      }),
      new CompactionLoop(registry, counters.compaction, failingTasks, runtime, { compactionCheckMs, limits, machine: { nodeCount: 1 } }),
    ]
  }

  /** Checks that the followers in the ISR and the eligible leader replicas (ELR) have all records that the leader reports as committed. */
  check(): void {
    for (const leading of this.nodes) {
      const { partition } = leading
      if (partition?.isLeader !== true || partition.leaderEpoch !== this.state.leaderEpoch) continue
      for (const nodeId of [...this.state.isr, ...this.state.elr]) {
        const member = this.nodes[nodeId - 1]?.partition
        if (member === undefined || member.isLeader || member.leaderEpoch !== partition.leaderEpoch) continue
        expect(member.log.flushedOffset, `node ${nodeId} is counted on, node ${leading.nodeId} leads`).toBeGreaterThanOrEqual(
          partition.highWatermark,
        )
      }
      expect(partition.highWatermark).toBeLessThanOrEqual(partition.log.flushedOffset)
    }
  }

  #runtimeOf(node: Node): Runtime {
    const chance = chanceOf(node.nodeId * 7919 + Math.floor(this.chance() * 1e6))
    return {
      clock: this.time,
      timers: this.time,
      random: { float: chance, bytes: (count) => Buffer.from(Array.from({ length: count }, () => Math.floor(chance() * 256))) },
      files: node.files,
      log: {
        debug() {},
        info() {},
        warn() {},
        error: (event, fields) => void this.errors.push(`node ${node.nodeId} ${event} ${JSON.stringify(fields)}`),
      },
    }
  }

  async #alter(node: Node, running: Running, request: RequestOf<'alterPartitions'>): Promise<ResponseOf<'alterPartitions'>> {
    const later = (): Promise<void> => new Promise((resolve) => this.time.after(this.chance() * 20, resolve))
    await later()
    const isLost = (): boolean => node.running !== running || this.chance() < this.lossiness
    if (isLost()) throw new TidemarkError('UNAVAILABLE', 'the request is lost')
    const { records, response } = alterPartitions(this.image, request)
    this.commit(records)
    await later()
    if (isLost()) throw new TidemarkError('UNAVAILABLE', 'the answer is lost')
    return response
  }

  /** Applies a controller decision. Nodes receive it through `deliver`. */
  commit(records: readonly MetadataRecord[]): void {
    if (records.length === 0) return
    const batch = { records: withElections(this.image, records) }
    this.image = applyBatch(this.image, this.image.version, batch).image
    this.#batches.push(batch)
  }
}
