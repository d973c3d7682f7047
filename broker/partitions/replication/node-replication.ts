/** Wires up replication on one node: the replica fetchers, ISR changes, throttles and the recovery of corrupt replicas. */
import type { ActiveController } from '../../../controller/requests/active-controller.ts'
import { machinesIn } from '../../../controller/metadata/machines.ts'
import type { MetadataView } from '../../../controller/feed/metadata-view.ts'
import type { PartitionLog } from '../../../log/partition-log.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Runtime, Timer } from '../../../runtime/runtime.ts'
import type { Partition } from '../partition.ts'
import type { RemotePartition } from '../partition-errors.ts'
import type { PartitionRegistry, RegistryHost } from '../partition-registry.ts'
import { DamagedReplicas, type ReplicaName } from './damaged-replicas.ts'
import { IsrChanger } from './isr-changer.ts'
import type { IsrProposal } from './leader-state.ts'
import { LogReporter, type LogReporterParts } from './log-reporter.ts'
import { type ReplicaChannel, ReplicaFetchers } from './replica-fetcher.ts'
import { createThrottles, type Throttles } from './throttle.ts'

/** The interval of the check for lagging replicas, as a fraction of `replica_lag_max`. */
const ISR_CHECK_FRACTION = 0.25

export interface NodeReplicationParts extends Pick<LogReporterParts, 'inventory' | 'reportDue'> {
  readonly nodeId: number
  readonly nodeEpoch: () => number
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random' | 'log'>
  readonly view: MetadataView
  readonly controller: Pick<ActiveController, 'send'>
  readonly channel: ReplicaChannel
  readonly replicaLagMaxMs: number
  readonly partitions: () => PartitionRegistry
  /** Called when a partition has a pending acknowledgement. The node must then call its `expireWaiters` periodically. */
  readonly waiting: (partition: Partition) => void
}

export class NodeReplication implements RegistryHost {
  readonly damage: DamagedReplicas
  readonly reporter: LogReporter
  readonly throttles: Throttles
  readonly #parts: NodeReplicationParts
  readonly #fetchers: ReplicaFetchers
  readonly #changer: IsrChanger
  readonly #isrCheckTimer: Timer

  constructor(parts: NodeReplicationParts) {
    const { nodeId, nodeEpoch, runtime, view, controller, channel, replicaLagMaxMs } = parts
    const clusterId = (): string => view.image.clusterId
    const node = (): { clusterId: string; nodeId: number; nodeEpoch: number } => ({
      clusterId: clusterId(),
      nodeId,
      nodeEpoch: nodeEpoch(),
    })
    this.#parts = parts
    this.#changer = new IsrChanger({ controller, runtime, node })
    const refetch = ({ topicId, partition }: ReplicaName): Promise<void> => parts.partitions().refetch(topicId, partition)
    this.damage = new DamagedReplicas({ controller, runtime, view, node, refetch })
    const lossCleared = (partition: Partition): void => this.#reviewFetching(partition)
    this.reporter = new LogReporter({ ...parts, log: runtime.log, damage: this.damage, lossCleared })
    this.throttles = createThrottles({ nodeId, clock: runtime.clock, view })
    this.#fetchers = new ReplicaFetchers({
      nodeId,
      clusterId,
      nodeEpoch,
      runtime,
      channel,
      throttle: this.throttles.follower,
      truncate: (partition, offset) => this.#truncate(partition, offset),
      reset: (...request) => parts.partitions().reset(...request),
    })
    this.#isrCheckTimer = runtime.timers.every(replicaLagMaxMs * ISR_CHECK_FRACTION, () => {
      for (const partition of parts.partitions().open()) partition.reviewIsr()
    })
  }

  get nodeId(): number {
    return this.#parts.nodeId
  }

  get clock(): Runtime['clock'] {
    return this.#parts.runtime.clock
  }

  get replicaLagMaxMs(): number {
    return this.#parts.replicaLagMaxMs
  }

  isEligible(nodeId: number, nodeEpoch: number): boolean {
    const node = this.#parts.view.image.nodes.get(nodeId)
    return node !== undefined && node.nodeEpoch === nodeEpoch && !node.fenced && !node.shuttingDown
  }

  machineOf(nodeId: number): number {
    return machinesIn(this.#parts.view.image)(nodeId)
  }

  hasRoom(nodeId: number): boolean {
    return this.#parts.view.image.nodes.get(nodeId)?.diskMissingBytes === undefined
  }

  isDegraded(nodeId: number): boolean {
    return this.#parts.view.image.nodes.get(nodeId)?.degradation !== undefined
  }

  addressOf(nodeId: number): { readonly host: string; readonly port: number } | undefined {
    const node = this.#parts.view.image.nodes.get(nodeId)
    // If the node has several addresses, the right one for this client is not known here. The client looks it up in the metadata.
    return node === undefined || node.alternatives.length > 0 ? undefined : { host: node.host, port: node.port }
  }

  metadataOf(topic: string, partition: number): RemotePartition | undefined {
    const known = this.#parts.view.image.topics.get(topic)
    const state = known?.partitions[partition]
    return known && state && { topicId: known.topicId, leader: state.leader, leaderEpoch: state.leaderEpoch }
  }

  waiting(partition: Partition): void {
    this.#parts.waiting(partition)
  }

  proposeIsr(partition: Partition, proposal: IsrProposal): void {
    this.#changer.propose(partition, proposal)
  }

  flushed(partition: Partition): void {
    this.#fetchers.progressed(partition)
  }

  partitionUpdated(partition: Partition): void {
    this.damage.partitionUpdated(partition)
    this.reporter.partitionUpdated(partition)
    this.#reviewFetching(partition)
  }

  closed(partition: Partition): void {
    this.#fetchers.forget(partition)
    this.damage.forget(partition)
  }

  /** Returns true if this node is an intact, in-sync follower of the partition, so that a consumer may read from it. */
  admitConsumer(partition: Partition): boolean {
    if (partition.isChanging || partition.isRetired || !partition.metadata.isr.includes(this.nodeId)) return false
    return !this.damage.has(partition) && this.#fetchers.admitConsumer(partition)
  }

  /** Called when a log has found corrupt records on disk. */
  damaged(log: PartitionLog, error: TidemarkError): void {
    this.damage.found(log, log, error)
  }

  unreadable(replica: ReplicaName, error: TidemarkError): void {
    if (error.code === 'CORRUPT_LOG') this.damage.found(replica, undefined, error)
  }

  isRelinquished(replica: Pick<ReplicaName, 'topic' | 'partition'>): boolean {
    return this.damage.isRelinquished(replica)
  }

  /** Resolves when all truncations and resets have finished. */
  async close(): Promise<void> {
    this.#isrCheckTimer.cancel()
    this.#changer.close()
    this.damage.close()
    this.#fetchers.close()
    await this.#parts.partitions().settled()
  }

  #reviewFetching(partition: Partition): void {
    if (this.reporter.mayFetch(partition)) this.#fetchers.review(partition)
    else this.#fetchers.forget(partition)
  }

  async #truncate(partition: Partition, offset: number): Promise<void> {
    try {
      await this.#parts.partitions().truncate(partition, offset)
    } catch (error) {
      // The log is corrupt at the truncation point, and was left unchanged.
      if (TidemarkError.is(error) && error.code === 'CORRUPT_LOG' && !partition.isRetired) this.damaged(partition.log, error)
      throw error
    }
  }
}
