/**
 * The composition root of a node: the only place that creates its components, wires them together and shuts them down.
 *
 * Startup: lock and open the data directory, listen, open the controller or metadata observer, register, open the partitions, serve. Until
 * the last step, the port serves only `/livez` and other controllers, and rejects other calls with a retriable `UNAVAILABLE`.
 *
 * Shutdown: transfer leadership, reject new requests, finish in-flight calls, close the logs, and finally write the clean-shutdown marker.
 */

import { openControllerStore } from '../../controller/quorum/level-raft-store.ts'
import { MemoryRaftStore } from '../../controller/quorum/memory-raft-store.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { allBrokers, isAvailable } from '../../controller/metadata/lookup.ts'
import type { RaftStore } from '../../controller/quorum/raft-store.ts'
import { DataDir } from '../../log/directory/data-dir.ts'
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type Dial, dialGrpc } from '../../protocol/grpc/grpc-dial.ts'
import { sleep } from '../../protocol/retry.ts'
import { VERSION } from '../../protocol/version.ts'
import { type Log, type Runtime, systemCodeOf } from '../../runtime/runtime.ts'
import { Guard } from '../access/guard.ts'
import { NodeSecret } from '../access/node-secret.ts'
import { METHODS } from '../api/methods.ts'
import type { OpenStore } from '../archive/store/object-store.ts'
import { Broker } from '../broker.ts'
import type { ConfigSourceEntry } from '../config/config.ts'
import type { NodeConfig } from '../config/node-config.ts'
import type { ListenAddress } from '../config/setting-values.ts'
import { FailingTasks } from '../limits/failing-tasks.ts'
import { quietLog } from '../limits/quiet-log.ts'
import { ClusterTime } from '../membership/cluster-time.ts'
import { ProducerIds } from '../membership/producer-ids.ts'
import { LagHistory } from '../monitoring/lag-history.ts'
import { type NodeAudit, openAudit } from '../monitoring/node-audit.ts'
import type { NodeStatus, PortStats } from '../monitoring/node-status.ts'
import { Traffic } from '../monitoring/traffic.ts'
import { CompactionLoop } from '../partitions/compaction-loop.ts'
import { spaceReportOf } from '../partitions/few-replicas.ts'
import type { ArchiveLink, Partition } from '../partitions/partition.ts'
import { PartitionRegistry } from '../partitions/partition-registry.ts'
import { NetworkReplicaChannel } from '../partitions/replication/replica-channel.ts'
import { NodeReplication } from '../partitions/replication/node-replication.ts'
import { RetentionLoop } from '../partitions/retention-loop.ts'
import { ScrubLoop } from '../partitions/scrub-loop.ts'
import { failoverMsOf } from '../records/router.ts'
import { NodeCallStreams } from '../transport/grpc/node-call-streams.ts'
import { remoteNode } from '../transport/grpc/remote-node.ts'
import { kafkaSource } from '../transport/kafka/source/kafka-source.ts'
import type { ConsoleFiles, Listening, NodeNetwork, ServedNode } from '../transport/node-network.ts'
import { tcpNetwork } from '../transport/tcp-network.ts'
import { NodeTls } from '../transport/tls/node-tls.ts'
import { NodeLifecycle } from './node-lifecycle.ts'
import { type QuiesceStep, quiesce } from './quiesce.ts'
import { withShutdownBudget } from './shutdown-budget.ts'
import type { OpenSource } from '../mirrors/source.ts'

/** Grace period for in-flight calls at shutdown, after parked requests have been completed. */
const CALL_GRACE_MS = 2000

/** Grace period for in-flight webhook requests at shutdown. */
const PUSH_GRACE_MS = 5000

/** How long a node that is shutting down waits for the transactions of its routes to end. */
const ROUTE_GRACE_MS = 2000

/** Time allowed for writing pending audit records at shutdown. */
const AUDIT_GRACE_MS = 2000

/** The fraction of `shutdown_timeout` allowed for the last uploads to the archive. */
const ARCHIVE_FRACTION = 0.25

/** The fraction of `shutdown_timeout` allowed for transferring partition and quorum leadership. */
const HANDOVER_FRACTION = 0.5

/** Backoff between writes to the Raft store while the disk is full. */
const DISK_FULL_RETRY_MS = 1000

/** The statistics reported before the node is listening. */
const NO_CONNECTIONS: PortStats = {
  connectionCount: 0,
  refusedCount: 0,
  refusedByAddressCount: 0,
  unknownCount: 0,
  tlsCount: 0,
  protocols: { grpc: 0, http: 0, kafka: 0, amqp: 0, stomp: 0 },
}

export interface RunningNode {
  readonly nodeId: number
  readonly clusterId: string
  readonly host: string
  readonly port: number
  /** Resolves with the error if the node fails fatally. The caller should then close the node and exit. */
  readonly failed: Promise<Error>
  /** Runs a step that precedes the shutdown of all nodes of this machine. See `quiesce.ts`. */
  quiesce(step: QuiesceStep, graceMs: number): Promise<void>
  /** Shuts down gracefully. Idempotent. If a step fails, for example on a full disk, rejects after everything has been closed. */
  close(): Promise<void>
}

export interface StartOptions {
  /** The value and source of each setting, for `DescribeConfigs`. */
  readonly configEntries?: readonly ConfigSourceEntry[]
  /** Replaces the Raft store in the data directory. Used by in-memory nodes. */
  readonly quorumStore?: RaftStore
  /** Number of metadata batches between snapshots. Tests lower it to force frequent snapshots. */
  readonly snapshotEvery?: number
  /** The network on which the node listens and connects to other nodes. Defaults to TCP. */
  readonly network?: NodeNetwork
  /** Replaces the object stores of the archive. Used by the simulation. */
  readonly openStore?: OpenStore
  /** Replaces the client with which mirrors read their sources. Used by the simulation. */
  readonly openSource?: OpenSource
  /** Loads the console's static files on the first console request. Omit it to run without a console. */
  readonly openConsole?: () => Promise<ConsoleFiles>
  /** The clock of `tidemark/testing`, which skips waits. */
  readonly testClock?: {
    /** How far the time of delayed records and schedules is ahead of the wall clock. */
    readonly offsetMs: number
    /** What `offsetMs` was at this real time. */
    offsetAt(timeMs: number): number
    attach(broker: Broker): void
  }
  /** Called when the controller has accepted the node, before its partitions are opened. */
  readonly onRegistered?: () => void
  /** Aborts a startup in progress. `startNode` then closes everything and rejects with `SHUTTING_DOWN`. */
  readonly signal?: AbortSignal
}

/** An in-memory Raft store. Pass the same store again to restart an in-memory node with its state. */
export function memoryQuorum(): RaftStore {
  return new MemoryRaftStore()
}

export type { RaftStore } from '../../controller/quorum/raft-store.ts'

export async function startNode(config: NodeConfig, runtime: Runtime, options: StartOptions = {}): Promise<RunningNode> {
  const node = new Node(config, runtime, options)
  try {
    await node.start()
  } catch (error) {
    // Ignore a close error, which would only be a consequence of the startup error.
    await node.close().catch(() => {})
    throw error
  }
  return node
}

class Node implements RunningNode {
  readonly #config: NodeConfig
  readonly #runtime: Runtime
  readonly #failingTasks: FailingTasks
  readonly #options: StartOptions
  readonly #network: NodeNetwork
  readonly #time: ClusterTime
  readonly #failed = Promise.withResolvers<Error>()
  #dataDir: DataDir | undefined
  #cluster: NodeLifecycle | undefined
  #broker: Broker | undefined
  #listening: Listening | undefined
  #tls: NodeTls | undefined
  #secret: NodeSecret | undefined
  #guard: Guard | undefined
  #audit: NodeAudit | undefined
  /** Background tasks such as retention, compaction and scrubbing. */
  #backgroundTasks: readonly { close(): Promise<void> }[] = []
  readonly #callStreams: NodeCallStreams
  #replication: NodeReplication | undefined
  #traffic: Traffic | undefined
  /** The lag history for the console. */
  #lags: LagHistory | undefined
  #unsubscribe: (() => void) | undefined
  #closing: Promise<void> | undefined

  constructor(config: NodeConfig, runtime: Runtime, options: StartOptions) {
    this.#config = config
    this.#runtime = runtime
    // A task may have to wait for an election, and then for the new leader to load its shards.
    this.#failingTasks = new FailingTasks(runtime.clock, 2 * failoverMsOf(config))
    this.#options = options
    this.#network = options.network ?? tcpNetwork
    this.#time = new ClusterTime(runtime)
    this.#callStreams = new NodeCallStreams(runtime, () => ({ proof: this.#secret?.proof, tls: this.#tls?.certificates.client }))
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

  /** The listen addresses, with the actual port in place of port 0. */
  get #addresses(): readonly ListenAddress[] {
    return this.#config.listen.map(({ host, port }, at) => ({ host, port: this.#listening?.ports[at] ?? port }))
  }

  get failed(): Promise<Error> {
    return this.#failed.promise
  }

  /** The function that loads the console's files. Undefined if the console is disabled or unavailable. */
  get #openConsole(): StartOptions['openConsole'] {
    return this.#config.console === 'off' ? undefined : this.#options.openConsole
  }

  async start(): Promise<void> {
    const startedMs = this.#runtime.clock.monotonic()
    await this.#openTls()
    await this.#readSecret()
    const dataDir = await this.#openDataDir()
    const cluster = new NodeLifecycle(this.#config, this.#runtime, await dataDir.owner.claim(this.#config.nodeId), {
      dial: this.#dial(),
      snapshotEvery: this.#options.snapshotEvery,
      signal: this.#options.signal,
      wasCleanShutdown: dataDir.owner.wasCleanShutdown,
      directory: {
        noteClaim: (address) => dataDir.owner.noteClaim(address),
        leaveCluster: () => dataDir.owner.leaveCluster(),
        restore: (fields) => dataDir.owner.restore(fields),
        hasLogs: async () => (await dataDir.presentLogs()).length > 0,
      },
      time: this.#time,
    })
    this.#cluster = cluster
    void cluster.failed.then((error) => this.#fail(error))
    await this.#openGuard(cluster)
    // Wait until both the controller and the listeners have finished opening, even if one fails, so that `close` can release the other.
    const opened = await Promise.allSettled([cluster.open(() => this.#quorumStore()), this.#listen(cluster)])
    for (const result of opened) if (result.status === 'rejected') throw result.reason
    await this.#join(cluster, dataDir)
    await dataDir.owner.joinCluster(cluster.view.image.clusterId)
    dataDir.owner.nodeEpoch = cluster.nodeEpoch
    this.#options.onRegistered?.()
    const broker = this.#createBroker(dataDir, cluster)
    await broker.partitions.openAll(cluster.view.image)
    await reportStrays(dataDir, cluster.view.image, this.#runtime.log)
    if (!dataDir.owner.wasCleanShutdown) reportUnclean(broker.partitions, this.#runtime.log)
    this.#backgroundTasks = [...this.#startBackgroundTasks(broker), broker.partitions.keepOpening(cluster.view, dataDir.health)]
    if (this.#openConsole !== undefined) this.#lags = new LagHistory(broker)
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

  async quiesce(step: QuiesceStep, graceMs: number): Promise<void> {
    if (this.#broker !== undefined && this.#closing === undefined) await quiesce(this.#broker, step, graceMs)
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
    this.#tls = await NodeTls.open(tls, this.#runtime)
  }

  async #readSecret(): Promise<void> {
    const { auth } = this.#config
    if (auth.clusterSecretFile === '') return
    this.#secret = await NodeSecret.read(auth, this.#runtime.files)
  }

  /** The connector for other nodes, with TLS and the cluster secret if configured. Undefined selects the default gRPC transport. */
  #dial(): Dial | undefined {
    const dial = this.#tls?.dial ?? this.#network.dial
    if (this.#secret === undefined) return dial
    const log = quietLog(this.#runtime.log, this.#runtime.clock)
    const hint =
      "this node's auth.cluster_secret_file must match that node's auth.cluster_secret_file or auth.secondary_cluster_secret_file"
    return this.#secret.dial(dial ?? dialGrpc, (address) => log.warn('node.refuses-this-one', { address, hint }))
  }

  async #openGuard({ view, controller }: NodeLifecycle): Promise<void> {
    const config = this.#config
    const { auth: settings, audit } = config
    if (settings.mode === 'off' && audit !== 'on') return
    this.#audit = openAudit(this.#runtime, this.#time, this.#failingTasks, { config, view, controller, broker: () => this.#broker })
    if (settings.mode === 'off') return
    this.#guard = await Guard.open({
      settings,
      runtime: this.#runtime,
      view,
      time: this.#time,
      nodes: this.#secret,
      audit: this.#audit.audit,
      requestsClientCertificates: config.tls !== undefined && config.tls.clientAuth !== 'none',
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
      journal: { maxBytes: limits.journalBytes, logsMin: limits.journalPartitionsMin },
      damaged: (log, error) => this.#replication?.damaged(log, error),
      onRemoval: (path, error) => this.#onRemoval(path, error),
    })
    return this.#dataDir
  }

  async #quorumStore(): Promise<RaftStore> {
    if (this.#options.quorumStore !== undefined) return this.#options.quorumStore
    return openControllerStore(this.#config.dataDir, this.#runtime.files, (error) => this.#waitForDiskSpace(error))
  }

  /**
   * Called when the Raft store hits a full disk. Marks the disk as full and waits before the store's next retry, while the rest of the node
   * keeps running. Throws if the node is stopping, which ends the retries.
   */
  async #waitForDiskSpace(error: unknown): Promise<void> {
    if (this.#closing !== undefined) throw error
    this.#dataDir?.health.markFull(error)
    await sleep(DISK_FULL_RETRY_MS, this.#runtime.timers)
  }

  async #listen(cluster: NodeLifecycle): Promise<void> {
    const open = this.#openConsole
    const served: ServedNode = {
      broker: () => this.#broker,
      controllerNode: () => cluster.controllerNode,
      probeNode: (node) => cluster.probeNode(node),
      config: this.#config,
      guard: this.#guard,
      console: open && { open, traffic: () => this.#traffic, lags: () => this.#lags },
    }
    this.#listening = await this.#network.listen(served, this.#config, this.#runtime, this.#tls)
  }

  /**
   * Registers the node with the cluster. Rejects with `DATA_DIR_OUTDATED` if the data directory is an older copy, such as a restored
   * backup. The directory then gets a new id, so the next start registers it as a replaced disk.
   */
  async #join(cluster: NodeLifecycle, dataDir: DataDir): Promise<void> {
    const { owner } = dataDir
    try {
      await cluster.join(this.#addresses, owner.cleanShutdownEpoch, {
        wantFence: () => dataDir.failure !== undefined,
        diskMissingBytes: () => dataDir.health.missingBytes,
        takeSyncMs: () => dataDir.health.latency.takeSampleMs(),
        logReports: () => this.#replication?.reporter.reports() ?? [],
        spaceReport: () => this.#broker && spaceReportOf(this.#broker, dataDir.health.spareBytes),
      })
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
    const broker = new Broker({
      runtime: this.#runtime,
      time: this.#time,
      config,
      configEntries: this.#options.configEntries ?? [],
      view: cluster.view,
      controller: this.#audit?.controller ?? cluster.controller,
      controllerId: () => cluster.controllerId,
      producerIds: new ProducerIds(cluster.controller, () => ({
        clusterId: this.clusterId,
        nodeId: this.nodeId,
        nodeEpoch: cluster.nodeEpoch,
      })),
      status: this.#status(dataDir, cluster),
      guard: this.#guard,
      audit: this.#audit?.audit,
      failingTasks: this.#failingTasks,
      damage: () => this.#replication?.damage,
      servesAsFollower: (partition) => cluster.isUpToDate && this.#replication?.admitConsumer(partition) === true,
      hasMetadataLease: () => cluster.hasTrackedLease,
      createPartitions: (waiting, archive) => this.#createPartitions(dataDir, cluster, waiting, archive),
      openStore: this.#options.openStore,
      openSource: this.#options.openSource ?? (async (options) => kafkaSource(options)),
      connect: (hop) =>
        remoteNode(
          hop,
          cluster.registeredAddress(hop.nodeId),
          cluster.channels,
          this.#network.dial === undefined ? this.#callStreams : undefined,
        ),
      methods: METHODS,
      lease: { isUpToDate: () => cluster.isUpToDate, isOvertaken: () => cluster.isOvertaken, graceMs: () => cluster.staleLeaderMaxMs },
      testClock: this.#options.testClock,
    })
    this.#broker = broker
    this.#options.testClock?.attach(broker)
    return broker
  }

  #onRemoval(path: string, error: unknown): void {
    if (error === undefined) return this.#failingTasks.succeeded('file-removal', path)
    // The path and the error's message name a topic, which not every caller may describe.
    const message = `${String(systemCodeOf(error))}; the log event trash.remove-failed names the file`
    this.#failingTasks.failed('file-removal', { name: 'the data directory', key: path }, new TidemarkError('INTERNAL', message))
  }

  #status(dataDir: DataDir, cluster: NodeLifecycle): NodeStatus {
    return {
      version: VERSION,
      portStats: () => this.#listening?.stats ?? NO_CONNECTIONS,
      certificate: () => this.#tls?.certificates.status,
      storageStats: () => ({
        syncCount: dataDir.health.latency.syncCount,
        syncTotalMs: dataDir.health.latency.syncTotalMs,
        tailCacheBytes: dataDir.tailCacheBytes,
        openFileCount: dataDir.openFileCount,
      }),
      storageError: () => dataDir.health.error,
      isFenced: () => cluster.isFenced,
      isIsolated: () => cluster.isIsolated,
      forwardingError: () => cluster.forwardingError,
      controllerSilenceMs: () => cluster.controllerSilenceMs,
      slowQuorumWriteMs: () => cluster.controllerNode?.log.slowWriteMs,
      hasVote: () => cluster.controllerNode?.log.status.confState.voters.includes(this.nodeId) ?? true,
      foreignClaim: () => cluster.claim,
      lostRecords: () => this.#replication?.reporter.lost ?? [],
      salvagedFiles: () => dataDir.salvage.paths,
    }
  }

  #createPartitions(
    dataDir: DataDir,
    cluster: NodeLifecycle,
    waiting: (partition: Partition) => void,
    archive: ArchiveLink,
  ): PartitionRegistry {
    const { nodeId, replicaLagMaxMs, limits } = this.#config
    const host = new NodeReplication({
      nodeId,
      nodeEpoch: () => cluster.nodeEpoch,
      runtime: this.#runtime,
      view: cluster.view,
      controller: cluster.controller,
      channel: new NetworkReplicaChannel({
        addressOf: (id) => cluster.registeredAddress(id),
        channels: cluster.channels,
        credentials:
          this.#network.dial === undefined ? () => ({ proof: this.#secret?.proof, tls: this.#tls?.certificates.client }) : undefined,
      }),
      replicaLagMaxMs,
      partitions: () => partitions,
      inventory: dataDir.inventory,
      reportDue: () => cluster.heartbeatSoon(),
      waiting,
    })
    this.#replication = host
    const partitionBudgetBytes = limits.produceInflightBytesPerPartitionMax
    const partitions = new PartitionRegistry({ dataDir, runtime: this.#runtime, partitionBudgetBytes, host, archive })
    this.#unsubscribe = cluster.view.subscribe((_image, delta) => partitions.apply(delta))
    return partitions
  }

  #startBackgroundTasks({ partitions, counters, failingTasks, retention: holds }: Broker): { close(): Promise<void> }[] {
    const { retentionCheckMs, scrubPeriodMs: periodMs, limits } = this.#config
    const retention = new RetentionLoop(partitions, counters, failingTasks, this.#runtime, retentionCheckMs, holds)
    const compaction = new CompactionLoop(partitions, counters.compaction, failingTasks, this.#runtime, this.#config, holds)
    const pace = { periodMs, bytesPerSecondMax: limits.scrubBytesPerSecondMax }
    const loops = [retention, compaction, new ScrubLoop(() => partitions.open(), this.#runtime, pace, counters)]
    if (this.#openConsole === undefined) return loops
    this.#traffic = new Traffic(counters, this.#runtime, this.#time)
    return [...loops, this.#traffic]
  }

  #hasOtherBroker(): boolean {
    const image = this.#cluster?.view.image
    return image !== undefined && allBrokers(image).some((node) => node.nodeId !== this.nodeId && isAvailable(node))
  }

  /** The steps of a shutdown that wait for clients, other nodes or the archive. `fit` shortens each wait to fit `shutdown_timeout`. */
  async #finishWork(fit: (graceMs: number) => number): Promise<void> {
    const { shutdownTimeoutMs } = this.#config
    await this.#broker?.routes.finish(fit(ROUTE_GRACE_MS))
    // A restore point needs a leader for every partition. The last broker takes it when its clients can no longer write.
    const archiveGraceMs = shutdownTimeoutMs * ARCHIVE_FRACTION
    const isLast = !this.#hasOtherBroker()
    if (!isLast) await this.#broker?.archive.points.finish(fit(archiveGraceMs), isLast)
    await this.#cluster?.leave(fit(shutdownTimeoutMs * HANDOVER_FRACTION))
    await this.#broker?.webhooks.finish(fit(PUSH_GRACE_MS))
    this.#listening?.stop()
    this.#lags?.close()
    this.#broker?.stopServing()
    await this.#listening?.drain(fit(CALL_GRACE_MS))
    await this.#audit?.audit.close(fit(AUDIT_GRACE_MS))
    if (isLast) await this.#broker?.archive.points.finish(fit(archiveGraceMs), isLast)
  }

  async #stop(): Promise<void> {
    await withShutdownBudget(this.#runtime, this.#config.shutdownTimeoutMs, (fit) => this.#finishWork(fit))
    this.#broker?.archive.close(new TidemarkError('SHUTTING_DOWN', undefined, { retryAfterMs: 500 }))
    for (const loop of this.#backgroundTasks) await loop.close()
    await this.#broker?.archive.finished()
    this.#unsubscribe?.()
    await this.#replication?.close()
    this.#broker?.partitions.retireAll(new TidemarkError('SHUTTING_DOWN'))
    this.#broker?.close()
    this.#callStreams.close(new TidemarkError('SHUTTING_DOWN'))
    try {
      await this.#cluster?.close()
    } finally {
      // Even if leaving the cluster failed, flush the logs and destroy the connections so that the process can exit.
      try {
        await this.#dataDir?.close()
      } finally {
        this.#listening?.destroy()
        this.#tls?.certificates.close()
      }
    }
    if (this.#backgroundTasks.length > 0) this.#runtime.log.info('node.stopped', { nodeId: this.nodeId })
  }
}

/** Logs partition directories that belong to no topic. They are kept, because only an explicit metadata change may delete data. */
async function reportStrays(dataDir: DataDir, { topics }: MetadataImage, log: Log): Promise<void> {
  for (const { topic, partition, topicId } of await dataDir.presentLogs()) {
    if (topics.get(topic)?.topicId !== topicId) log.warn('partition.stray', { topic, partition, topicId })
  }
}

/** Logs partitions that may have lost unflushed writes in an unclean shutdown. */
function reportUnclean(partitions: PartitionRegistry, log: Log): void {
  const unsynced = partitions.all().filter(({ config }) => config.durability !== 'fsync')
  if (unsynced.length > 0) log.warn('partitions.unsure', { partitionCount: unsynced.length, example: unsynced[0]?.name })
}
