/**
 * A node: the only place that builds the real parts, joins them and takes them apart again.
 *
 * Start: lock and open the data directory, listen, open the controller or follow one, register, open the partitions, serve. Until then the
 * port answers `/livez` and the other controllers, and refuses calls with a retriable UNAVAILABLE. Stop: move leaderships away, refuse new
 * work, finish the calls under way, close the logs, and last leave the mark of a clean shutdown.
 */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { MemoryRaftStore } from '../../controller/memory-raft-store.ts'
import type { RaftStore } from '../../controller/raft-store.ts'
import { DataDir } from '../../log/data-dir.ts'
import { formatAddress } from '../../protocol/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Dial } from '../../protocol/grpc-dial.ts'
import { VERSION } from '../../protocol/version.ts'
import { createDeferred } from '../../runtime/deferred.ts'
import type { Log, Runtime } from '../../runtime/runtime.ts'
import type { Guard } from '../access/guard.ts'
import type { NodeSecret } from '../access/node-secret.ts'
import type { NodeAudit } from '../monitoring/node-audit.ts'
import { Broker, type PortStats } from '../broker.ts'
import { NodeLifecycle } from './node-lifecycle.ts'
import { ClusterTime } from '../membership/cluster-time.ts'
import { CompactionLoop } from '../partitions/compaction-loop.ts'
import type { ConfigSourceEntry, NodeConfig } from '../config/config.ts'
import type { LagHistory } from '../monitoring/lag-history.ts'
import type { ConsoleFiles, Listening, NodeNetwork } from '../transport/node-network.ts'
import type { Partition } from '../partitions/partition.ts'
import { PartitionRegistry } from '../partitions/partition-registry.ts'
import { ProducerIds } from '../membership/producer-ids.ts'
import { GrpcReplicaChannel } from '../partitions/replication/grpc-channel.ts'
import { NodeReplication } from '../partitions/replication/node-replication.ts'
import { quietLog } from '../limits/quiet-log.ts'
import { RetentionLoop } from '../partitions/retention-loop.ts'
import { ScrubLoop } from '../partitions/scrub-loop.ts'
import type { ListenAddress } from '../config/setting-values.ts'
import { GrpcRemoteNode } from '../transport/grpc/remote-node.ts'
import { Traffic } from '../monitoring/traffic.ts'
import { tcpNetwork } from '../transport/tcp-network.ts'
import type { NodeTls } from '../transport/tls/node-tls.ts'

/** How long calls under way may go on once everything they wait for has been answered. */
const CALL_GRACE_MS = 2000

/** How long the addresses of push subscriptions may take to answer what is under way. */
const PUSH_GRACE_MS = 5000

/** How long a node that stops tries to write the last records of the audit. */
const AUDIT_GRACE_MS = 2000

/** Between two attempts to write to the quorum's store while the disk is full. */
const ROOM_LOOK_MS = 1000

/** Before the node listens. */
const NO_CONNECTIONS: PortStats = {
  connectionCount: 0,
  refusedCount: 0,
  refusedByAddressCount: 0,
  unknownCount: 0,
  tlsCount: 0,
  protocols: { grpc: 0, http: 0, kafka: 0 },
}

export interface RunningNode {
  readonly nodeId: number
  readonly clusterId: string
  readonly host: string
  readonly port: number
  /** Resolves, with the reason, when the node can no longer do its work; the owner should close it and exit. */
  readonly failed: Promise<Error>
  /**
   * Drains and stops. May be called more than once. Rejects once everything is closed if something could not be left in order, as on a full
   * disk.
   */
  close(): Promise<void>
}

export interface StartOptions {
  /** Where each setting comes from, for `DescribeConfigs`. */
  readonly configEntries?: readonly ConfigSourceEntry[]
  /** Where to keep the quorum state instead of the data directory. For nodes in memory. */
  readonly quorumStore?: RaftStore
  /** Batches between two snapshots of the metadata. For tests that want many. */
  readonly snapshotEvery?: number
  /** Default: TCP. */
  readonly network?: NodeNetwork
  /** Where the files of the console are, for a node that has one. Called by the first who looks. */
  readonly openConsole?: () => Promise<ConsoleFiles>
  /** Ends a start that is under way, whatever it waits for. The start rejects with `SHUTTING_DOWN` once everything is closed in order. */
  readonly signal?: AbortSignal
}

/** A quorum state that lasts as long as the object: for nodes in memory, which may be started on it again. */
export function memoryQuorum(): RaftStore {
  return new MemoryRaftStore()
}

export type { RaftStore } from '../../controller/raft-store.ts'

export async function startNode(config: NodeConfig, runtime: Runtime, options: StartOptions = {}): Promise<RunningNode> {
  const node = new Node(config, runtime, options)
  try {
    await node.start()
  } catch (error) {
    // An error of closing would only follow from this one.
    await node.close().catch(() => {})
    throw error
  }
  return node
}

class Node implements RunningNode {
  readonly #config: NodeConfig
  readonly #runtime: Runtime
  readonly #options: StartOptions
  readonly #network: NodeNetwork
  readonly #time: ClusterTime
  readonly #failed = createDeferred<Error>()
  #dataDir: DataDir | undefined
  #cluster: NodeLifecycle | undefined
  #broker: Broker | undefined
  #listening: Listening | undefined
  #tls: NodeTls | undefined
  #secret: NodeSecret | undefined
  #guard: Guard | undefined
  #audit: NodeAudit | undefined
  /** Loops that work on the logs without being asked. */
  #upkeep: readonly { close(): Promise<void> }[] = []
  #replication: NodeReplication | undefined
  #traffic: Traffic | undefined
  /** There with the first group or queue. */
  #lags: LagHistory | undefined
  #unsubscribe: (() => void) | undefined
  #closing: Promise<void> | undefined

  constructor(config: NodeConfig, runtime: Runtime, options: StartOptions) {
    this.#config = config
    this.#runtime = runtime
    this.#options = options
    this.#network = options.network ?? tcpNetwork
    this.#time = new ClusterTime(runtime)
  }

  get nodeId(): number {
    return this.#config.nodeId
  }

  get clusterId(): string {
    return this.#cluster?.view.image.clusterId ?? ''
  }

  get host(): string {
    return this.#addresses[0]?.host ?? ''
  }

  get port(): number {
    return this.#addresses[0]?.port ?? 0
  }

  /** Where the node listens. */
  get #addresses(): readonly ListenAddress[] {
    return this.#config.listen.map(({ host, port }, at) => ({ host, port: this.#listening?.ports[at] ?? port }))
  }

  get failed(): Promise<Error> {
    return this.#failed.promise
  }

  /** Undefined: the node has no console. */
  get #openConsole(): StartOptions['openConsole'] {
    return this.#config.console === 'off' ? undefined : this.#options.openConsole
  }

  async start(): Promise<void> {
    const startedMs = this.#runtime.clock.monotonic()
    await this.#openTls()
    await this.#readSecret()
    const dataDir = await this.#openDataDir()
    const cluster = new NodeLifecycle(this.#config, this.#runtime, await dataDir.owner.claim(this.#config.nodeId), {
      dial: await this.#dial(),
      snapshotEvery: this.#options.snapshotEvery,
      signal: this.#options.signal,
      directory: {
        noteClaim: (address) => dataDir.owner.noteClaim(address),
        leaveCluster: () => dataDir.owner.leaveCluster(),
        hasLogs: async () => (await dataDir.presentLogs()).length > 0,
      },
      time: this.#time,
    })
    this.#cluster = cluster
    void cluster.failed.then((error) => this.#fail(error))
    await this.#openGuard(cluster)
    // Waits for both even when one fails: whatever the other opened has to be closed again.
    const opened = await Promise.allSettled([cluster.open(() => this.#quorumStore()), this.#listen(cluster)])
    for (const result of opened) if (result.status === 'rejected') throw result.reason
    await this.#join(cluster, dataDir)
    await dataDir.owner.joinCluster(cluster.view.image.clusterId)
    dataDir.owner.nodeEpoch = cluster.nodeEpoch
    const broker = this.#createBroker(dataDir, cluster)
    this.#unsubscribe = cluster.view.subscribe((_image, delta) => broker.partitions.apply(delta))
    await broker.partitions.openAll(cluster.view.image)
    await reportStrays(dataDir, cluster.view.image, this.#runtime.log)
    if (!dataDir.owner.wasCleanShutdown) reportUnclean(broker.partitions, this.#runtime.log)
    this.#upkeep = [...this.#startUpkeep(broker), broker.partitions.keepOpening(cluster.view, dataDir.health)]
    broker.serve()
    await cluster.enter()
    this.#audit?.audit.open()
    this.#runtime.log.info('node.started', {
      nodeId: this.nodeId,
      clusterId: this.clusterId,
      address: this.#addresses.map(({ host, port }) => formatAddress(host, port)).join(', '),
      dataDir: this.#config.dataDir,
      partitionCount: broker.partitions.count,
      cleanStart: dataDir.owner.wasCleanShutdown,
      tookMs: Math.round(this.#runtime.clock.monotonic() - startedMs),
    })
  }

  close(): Promise<void> {
    this.#closing ??= this.#stop()
    return this.#closing
  }

  #fail(error: Error): void {
    if (this.#closing !== undefined) return
    this.#runtime.log.error('cluster.lost', { error })
    this.#failed.resolve(error)
  }

  async #openTls(): Promise<void> {
    const { tls } = this.#config
    if (tls === undefined) return
    const { NodeTls } = await import('../transport/tls/node-tls.ts')
    this.#tls = await NodeTls.open(tls, this.#runtime)
  }

  async #readSecret(): Promise<void> {
    const { auth } = this.#config
    if (auth.clusterSecretFile === '') return
    const { NodeSecret } = await import('../access/node-secret.ts')
    this.#secret = await NodeSecret.read(auth, this.#runtime.files)
  }

  /** How the node dials others. Undefined: as gRPC does. */
  async #dial(): Promise<Dial | undefined> {
    const dial = this.#tls?.dial ?? this.#network.dial
    if (this.#secret === undefined) return dial
    const { dialGrpc } = await import('../../protocol/grpc-dial.ts')
    const log = quietLog(this.#runtime.log, this.#runtime.clock)
    const hint =
      "this node's auth.cluster_secret_file must match that node's auth.cluster_secret_file or auth.secondary_cluster_secret_file"
    return this.#secret.dial(dial ?? dialGrpc, (address) => log.warn('node.refuses-this-one', { address, hint }))
  }

  async #openGuard({ view, controller }: NodeLifecycle): Promise<void> {
    const config = this.#config
    const { auth: settings, audit } = config
    if (settings.mode === 'off' && audit !== 'on') return
    const { openAudit } = await import('../monitoring/node-audit.ts')
    this.#audit = openAudit(this.#runtime, { config, view, controller, broker: () => this.#broker })
    if (settings.mode === 'off') return
    const { Guard } = await import('../access/guard.ts')
    this.#guard = await Guard.open({
      settings,
      runtime: this.#runtime,
      view,
      time: this.#time,
      nodes: this.#secret,
      audit: this.#audit.audit,
      asksForCertificates: config.tls !== undefined && config.tls.clientAuth !== 'none',
    })
  }

  async #openDataDir(): Promise<DataDir> {
    const { limits } = this.#config
    this.#dataDir = await DataDir.open(this.#config.dataDir, {
      runtime: this.#runtime,
      time: this.#time,
      tailCacheBytes: limits.tailCacheBytes,
      openFilesMax: limits.openFilesMax,
      diskMinFreeBytes: limits.diskMinFreeBytes,
      damaged: (log, error) => this.#replication?.damaged(log, error),
    })
    return this.#dataDir
  }

  async #quorumStore(): Promise<RaftStore> {
    if (this.#options.quorumStore !== undefined) return this.#options.quorumStore
    const { openLevelRaftStore } = await import('../../controller/level-raft-store.ts')
    return openLevelRaftStore(`${this.#config.dataDir}/controller`, this.#runtime.files, (error) => this.#whenRoom(error))
  }

  /**
   * The quorum's store finds no room on the disk. The node goes on with everything else, and the store tries again until the node stops.
   */
  async #whenRoom(error: unknown): Promise<void> {
    if (this.#closing !== undefined) throw error
    this.#dataDir?.health.full(error)
    await new Promise<void>((resolve) => void this.#runtime.timers.after(ROOM_LOOK_MS, resolve))
  }

  async #listen(cluster: NodeLifecycle): Promise<void> {
    const open = this.#openConsole
    const served = {
      broker: () => this.#broker,
      controllerNode: () => cluster.controllerNode,
      guard: this.#guard,
      console: open && { open, traffic: () => this.#traffic, lags: () => this.#lags },
    }
    this.#listening = await this.#network.listen(served, this.#config, this.#runtime, this.#tls)
  }

  /**
   * Rejects with `DATA_DIR_OUTDATED` when the data directory is an older image of itself. It gets another id then, and the next start
   * registers it as a new one.
   */
  async #join(cluster: NodeLifecycle, dataDir: DataDir): Promise<void> {
    const { owner } = dataDir
    const wantFence = (): boolean => dataDir.failure !== undefined
    const diskMissingBytes = (): number | undefined => dataDir.health.missingBytes
    try {
      const { cleanShutdownEpoch } = owner
      await cluster.join({ listening: this.#addresses, cleanShutdownEpoch, wantFence, diskMissingBytes })
    } catch (error) {
      if (TidemarkError.is(error) && error.code === 'DATA_DIR_OUTDATED') {
        await owner.renew()
        this.#runtime.log.warn('directory.renewed', { nodeId: this.nodeId, ...owner.identity })
      }
      throw error
    }
  }

  #createBroker(dataDir: DataDir, cluster: NodeLifecycle): Broker {
    const config = this.#config
    this.#broker = new Broker({
      runtime: this.#runtime,
      time: this.#time,
      config,
      configEntries: this.#options.configEntries ?? [],
      version: VERSION,
      view: cluster.view,
      controller: this.#audit?.controller ?? cluster.controller,
      controllerId: () => cluster.controllerId,
      isFenced: () => cluster.isFenced,
      controllerSilenceMs: () => cluster.controllerSilenceMs,
      hasItsVote: () => cluster.controllerNode?.log.status.confState.voters.includes(config.nodeId) ?? true,
      claim: () => cluster.claim,
      producerIds: new ProducerIds(cluster.controller, () => ({
        clusterId: this.clusterId,
        nodeId: this.nodeId,
        nodeEpoch: cluster.nodeEpoch,
      })),
      portStats: () => this.#listening?.stats ?? NO_CONNECTIONS,
      certificate: () => this.#tls?.status,
      guard: this.#guard,
      audit: this.#audit?.audit,
      storageStats: () => ({
        syncCount: dataDir.health.syncCount,
        syncTotalMs: dataDir.health.syncTotalMs,
        tailCacheBytes: dataDir.tailCacheBytes,
        openFileCount: dataDir.openFileCount,
      }),
      storageTrouble: () => dataDir.health.trouble,
      damage: () => this.#replication?.damage,
      createPartitions: (waiting) => this.#createPartitions(dataDir, cluster, waiting),
      connect: (hop) => new GrpcRemoteNode(hop, cluster.registeredAddress(hop.nodeId), () => cluster.loadChannels()),
      createGroups: async (partitions) => {
        await this.#keepLags()
        const { createCoordinator } = await import('../groups/coordinator.ts')
        return createCoordinator({ config, runtime: this.#runtime, time: this.#time, cluster, partitions, acls: this.#guard?.control })
      },
      createQueues: async (broker) => {
        await this.#keepLags()
        const { Queues } = await import('../queues/queues.ts')
        return new Queues(broker, { isUpToDate: () => cluster.isUpToDate, graceMs: () => cluster.unawareMaxMs })
      },
      createSchedules: async (broker) => {
        const { Schedules } = await import('../schedules/schedules.ts')
        return new Schedules(broker)
      },
    })
    return this.#broker
  }

  #createPartitions(dataDir: DataDir, cluster: NodeLifecycle, waiting: (partition: Partition) => void): PartitionRegistry {
    const { nodeId, replicaLagMaxMs, limits } = this.#config
    const host = new NodeReplication({
      nodeId,
      nodeEpoch: () => cluster.nodeEpoch,
      runtime: this.#runtime,
      view: cluster.view,
      controller: cluster.controller,
      channel: new GrpcReplicaChannel(
        (id) => cluster.registeredAddress(id),
        () => cluster.loadChannels(),
      ),
      replicaLagMaxMs,
      partitions: () => partitions,
      waiting,
    })
    this.#replication = host
    const partitionBudgetBytes = limits.produceInflightBytesPerPartitionMax
    const partitions = new PartitionRegistry({ dataDir, runtime: this.#runtime, partitionBudgetBytes, host })
    return partitions
  }

  #startUpkeep({ partitions, counters, lazyQueues }: Broker): { close(): Promise<void> }[] {
    const { retentionCheckMs, scrubPeriodMs: periodMs, limits } = this.#config
    const retention = new RetentionLoop(partitions, counters, this.#runtime, retentionCheckMs, () => lazyQueues.present?.retentionGuard)
    const compaction = new CompactionLoop(partitions, counters.compaction, this.#runtime, this.#config)
    const pace = { periodMs, bytesPerSecondMax: limits.scrubBytesPerSecondMax }
    const loops = [retention, compaction, new ScrubLoop(() => partitions.all(), this.#runtime, pace, counters)]
    if (this.#openConsole === undefined) return loops
    this.#traffic = new Traffic(counters, this.#runtime)
    return [...loops, this.#traffic]
  }

  async #keepLags(): Promise<void> {
    if (this.#openConsole === undefined) return
    const { LagHistory } = await import('../monitoring/lag-history.ts')
    if (this.#broker !== undefined && this.#closing === undefined) this.#lags ??= new LagHistory(this.#broker)
  }

  async #stop(): Promise<void> {
    await this.#cluster?.leave()
    await this.#broker?.lazyPushes.present?.finish(PUSH_GRACE_MS)
    this.#listening?.stop()
    this.#lags?.close()
    this.#broker?.stopServing()
    await this.#listening?.drain(CALL_GRACE_MS)
    await this.#audit?.audit.close(AUDIT_GRACE_MS)
    for (const loop of this.#upkeep) await loop.close()
    this.#unsubscribe?.()
    await this.#replication?.close()
    this.#broker?.partitions.retireAll(new TidemarkError('SHUTTING_DOWN'))
    this.#broker?.close()
    try {
      await this.#cluster?.close()
    } finally {
      // Even if the cluster could not be left in order, the logs are flushed and no connection keeps the process from ending.
      try {
        await this.#dataDir?.close()
      } finally {
        this.#listening?.destroy()
        this.#tls?.close()
      }
    }
    if (this.#upkeep.length > 0) this.#runtime.log.info('node.stopped', { nodeId: this.nodeId })
  }
}

/** Reports directories that no topic claims. They are kept: only the metadata may say that data can go. */
async function reportStrays(dataDir: DataDir, { topics }: MetadataImage, log: Log): Promise<void> {
  for (const { topic, partition, topicId } of await dataDir.presentLogs()) {
    if (topics.get(topic)?.topicId !== topicId) log.warn('partition.stray', { topic, partition, topicId })
  }
}

/** Reports partitions that may have lost what was only in the page cache when the node stopped without closing its logs. */
function reportUnclean(partitions: PartitionRegistry, log: Log): void {
  const unsure = partitions.all().filter(({ config }) => config.durability !== 'fsync')
  if (unsure.length > 0) log.warn('partitions.unsure', { partitionCount: unsure.length, example: unsure[0]?.name })
}
