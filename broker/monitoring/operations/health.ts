/** Computes the node's readiness, health problems and warnings. */
import { demotionReasonOf } from '../../../controller/metadata/degradation.ts'
import type { NodeMetadata } from '../../../controller/metadata/image.ts'
import { formatTimeSpan, isoOf } from '../../../protocol/text/times.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { underReplicated } from '../../partitions/monitoring.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import { type HealthReason, listedWarnings } from '../../telemetry/warnings.ts'
import type { NodeStatus, ServingState } from '../node-status.ts'
import { machineReasons } from './machine-health.ts'
import { recoveryReasons, salvageWarnings } from './recovery-health.ts'

export type HealthDeps = Pick<PartitionServices, 'config' | 'damage' | 'partitions' | 'time' | 'view'> & {
  readonly state: ServingState
  readonly status: NodeStatus
}

const NO_CLUSTER_TIME =
  'time-based retention is suspended, because at most half of the registered nodes have reported their clocks. Start the missing nodes or their replacements, or reassign the replicas of the lost nodes and run `tidemark cluster remove-node`'

export interface NodeHealth {
  /** True when the node serves requests. */
  readonly isReady: boolean
  /** True when the node is ready and `reasons` is empty. */
  readonly isHealthy: boolean
  readonly state: string
  readonly nodeId: number
  readonly clusterId: string
  readonly version: string
  readonly partitionCount: number
  /** The problems that make the node unhealthy. Empty if it is healthy. */
  readonly reasons: readonly HealthReason[]
  /** Problems that need an operator's attention but do not make the node unhealthy. */
  readonly warnings: readonly HealthReason[]
}

/**
 * Whether a load balancer should send requests to the node. An isolated node is not ready, because it cannot learn that it has been fenced.
 * Inspects no partitions, so it is cheap enough for frequent probes.
 */
export function isNodeReady({ state, status }: HealthDeps): boolean {
  return state === 'serving' && !status.isFenced() && !status.isIsolated() && status.forwardingError() === undefined
}

export function nodeHealth(_context: RequestContext, broker: HealthDeps): NodeHealth {
  const isReady = isNodeReady(broker)
  const { nodes } = broker.view.image
  const reasons = [
    ...stateReasons(broker),
    ...controllerReasons(broker),
    ...degradedFindings([nodes.get(broker.config.nodeId)]),
    ...quorumReasons(broker),
    ...claimReasons(broker),
    ...storageReasons(broker),
    ...partitionReasons(broker),
    ...replicaReasons(broker),
    ...recoveryReasons(broker),
    ...machineReasons(broker),
  ]
  return {
    isReady,
    isHealthy: isReady && reasons.length === 0,
    state: broker.state,
    nodeId: broker.config.nodeId,
    clusterId: broker.view.image.clusterId,
    version: broker.status.version,
    partitionCount: broker.partitions.count,
    reasons,
    warnings: [
      ...degradedFindings(nodes.values()),
      ...quorumStoreWarnings(broker),
      ...clockWarnings(broker),
      ...certificateWarnings(broker),
      ...salvageWarnings(broker),
    ],
  }
}

function stateReasons(broker: HealthDeps): HealthReason[] {
  if (broker.state !== 'serving') return [{ code: 'NOT_SERVING', message: `the node is ${broker.state}` }]
  const error = broker.status.forwardingError()
  if (error !== undefined && !broker.status.isFenced()) return [{ code: 'NOT_SERVING', message: error.message }]
  return broker.status.isFenced()
    ? [
        {
          code: 'FENCED',
          message:
            'this node is fenced: the active controller has received no heartbeat within the session timeout, cannot reach the node, or has not admitted it yet',
        },
      ]
    : []
}

/**
 * Reports that no controller has responded within the session timeout. The node still serves its data, but topics cannot be created and
 * leaders cannot be elected.
 */
function controllerReasons(broker: HealthDeps): HealthReason[] {
  const silenceMs = broker.status.controllerSilenceMs()
  if (broker.state !== 'serving' || silenceMs < broker.config.sessionTimeoutMs) return []
  const message = `no controller has responded to this node for ${Math.round(silenceMs / 1000)} s: a majority of them may be down or unreachable`
  return [{ code: 'NO_CONTROLLER', message }]
}

/** Reports that this controller is not a voter. The quorum then tolerates fewer failures than the number of controllers suggests. */
function quorumReasons(broker: HealthDeps): HealthReason[] {
  if (broker.state !== 'serving' || broker.status.hasVote()) return []
  const message = 'this controller is not a voter: it was removed from the quorum or has not been added yet (start it with join to add it)'
  return [{ code: 'NOT_A_VOTER', message }]
}

function quorumStoreWarnings({ status, config }: HealthDeps): HealthReason[] {
  const writeMs = status.slowQuorumWriteMs()
  if (writeMs === undefined) return []
  const message = `node ${config.nodeId} takes ${Math.round(writeMs)} ms to write to its Raft store, which can delay failovers and other metadata changes. Check the disk of its controller folder`
  return [{ code: 'SLOW_QUORUM_STORE', message }]
}

/**
 * Reports that another cluster treats this node's address as one of its members. Clients and nodes of either cluster may then connect to
 * the wrong one.
 */
function claimReasons(broker: HealthDeps): HealthReason[] {
  const message = broker.status.foreignClaim()
  return message === undefined ? [] : [{ code: 'TWO_CLUSTERS', message }]
}

/** A degraded node is unhealthy. Every node also lists it in its warnings, because the degraded one may be unable to report itself. */
function degradedFindings(nodes: Iterable<NodeMetadata | undefined>): HealthReason[] {
  const messages = [...nodes].flatMap((node) =>
    node?.degradation ? `node ${node.nodeId} is degraded until its probation ends (${demotionReasonOf(node)})` : [],
  )
  return listedWarnings('NODE_DEGRADED', messages, (message) => message, 'nodes are degraded')
}

/**
 * Reports clock skew between nodes. This is only a warning, because the node uses the time of the cluster's majority. The node's log
 * messages and other programs on the machine still use the wrong clock.
 */
function clockWarnings({ time, config }: HealthDeps): HealthReason[] {
  const { skew } = time
  if (time.isMissing) return [{ code: 'NO_CLUSTER_TIME', message: NO_CLUSTER_TIME }]
  if (skew === undefined) return []
  const { kind, differenceMs, ownMs, clusterMs } = skew
  const span = formatTimeSpan(differenceMs)
  const message =
    kind === 'undecided'
      ? `the node clocks differ by ${span}, and there are too few nodes to determine which is wrong; this node has ${isoOf(ownMs)}. Synchronize them with NTP`
      : `the clock of node ${config.nodeId} is ${span} ${kind === 'ahead' ? 'ahead of' : 'behind'} those of the other nodes: it has ${isoOf(ownMs)}, they have ${isoOf(clusterMs)}. Synchronize it with NTP`
  return [{ code: 'CLOCK_OFF', message }]
}

function certificateWarnings(broker: HealthDeps): HealthReason[] {
  return (broker.status.certificate()?.warnings ?? []).map((message) => ({ code: 'CERTIFICATE', message }))
}

function storageReasons(broker: HealthDeps): HealthReason[] {
  const error = broker.status.storageError()
  return error === undefined ? [] : [{ code: error.code, message: error.message }]
}

function partitionReasons(broker: HealthDeps): HealthReason[] {
  const failures = broker.partitions.failures()
  const isFailed = (topic: string, partition: number): boolean => failures.some((one) => one.topic === topic && one.partition === partition)
  // A partition that failed to open may also be listed as damaged. Report it only once.
  const damaged = (broker.damage()?.list() ?? []).filter(({ topic, partition }) => !isFailed(topic, partition))
  return [...failures, ...damaged].map(({ topic, partition, error }) => ({
    code: error.code,
    message: `${topic}-${partition}: ${error.message}`,
  }))
}

/**
 * Reports under-replicated partitions as one reason that names one example. The leader reports them, because a lagging follower may not
 * know that it has left the ISR.
 */
function replicaReasons(broker: HealthDeps): HealthReason[] {
  const [example, ...others] = underReplicated(broker)
  if (example === undefined) return []
  const { name, metadata } = example
  const missing = metadata.replicas.filter((id) => !metadata.isr.includes(id))
  const more = others.length === 0 ? '' : `, and ${others.length} more partitions that this node leads are under-replicated`
  const message = `${name} has ${metadata.isr.length} of ${metadata.replicas.length} replicas in sync, without node ${missing.join(', ')}${more}`
  return [{ code: 'UNDER_REPLICATED', message }]
}
