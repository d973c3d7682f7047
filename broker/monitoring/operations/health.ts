/** Judges the state of the node: whether it is alive, ready and healthy, and why not. */
import { isoOf, spanOf } from '../../../protocol/times.ts'
import type { Access } from '../../access/access.ts'
import type { Broker } from '../../broker.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { RequestContext } from '../../access/request-context.ts'

/** Per code. */
const QUEUE_WARNINGS_MAX = 10

export interface HealthReason {
  /** Programs can rely on it: a code never changes. */
  readonly code: string
  readonly message: string
}

export interface NodeHealth {
  /** True when the node serves requests. */
  readonly isReady: boolean
  /** True when the node is ready, and nothing is wrong. */
  readonly isHealthy: boolean
  readonly state: string
  readonly nodeId: number
  readonly clusterId: string
  readonly version: string
  readonly partitionCount: number
  /** Empty when healthy. */
  readonly reasons: readonly HealthReason[]
  /** Problems that a person should solve, although the node does its work. */
  readonly warnings: readonly HealthReason[]
}

/** Whether the node takes requests. This looks at no partition, so it is cheap enough to be asked often. */
export function isNodeReady(broker: Broker): boolean {
  return broker.state === 'serving' && !broker.isFenced()
}

export function nodeHealth(_context: RequestContext, broker: Broker): NodeHealth {
  const isReady = isNodeReady(broker)
  const reasons = [
    ...stateReasons(broker),
    ...controllerReasons(broker),
    ...quorumReasons(broker),
    ...claimReasons(broker),
    ...storageReasons(broker),
    ...partitionReasons(broker),
    ...replicaReasons(broker),
  ]
  return {
    isReady,
    isHealthy: isReady && reasons.length === 0,
    state: broker.state,
    nodeId: broker.config.nodeId,
    clusterId: broker.view.image.clusterId,
    version: broker.version,
    partitionCount: broker.partitions.count,
    reasons,
    warnings: [...clockWarnings(broker), ...certificateWarnings(broker)],
  }
}

function stateReasons(broker: Broker): HealthReason[] {
  if (broker.state !== 'serving') return [{ code: 'NOT_SERVING', message: `the node is ${broker.state}` }]
  return broker.isFenced()
    ? [{ code: 'FENCED', message: 'the controllers have not heard from this node for a session timeout, or have not let it in yet' }]
    : []
}

/** Without a controller a node goes on serving what it has. But no topic is created, and no leader elected. */
function controllerReasons(broker: Broker): HealthReason[] {
  const silenceMs = broker.controllerSilenceMs()
  if (broker.state !== 'serving' || silenceMs < broker.config.sessionTimeoutMs) return []
  const message = `no controller has answered this node for ${Math.round(silenceMs / 1000)} s: too few of them may be alive or reachable`
  return [{ code: 'NO_CONTROLLER', message }]
}

/** While a controller does not vote, the quorum survives fewer failures than the number of controllers suggests. */
function quorumReasons(broker: Broker): HealthReason[] {
  if (broker.state !== 'serving' || broker.hasItsVote()) return []
  const message =
    'this controller does not vote: it was removed from the quorum, or was not let in yet (a node started with join asks for it)'
  return [{ code: 'NOT_A_VOTER', message }]
}

/** Where two clusters claim one address, clients and nodes of both may reach the wrong one. */
function claimReasons(broker: Broker): HealthReason[] {
  const message = broker.claim()
  return message === undefined ? [] : [{ code: 'TWO_CLUSTERS', message }]
}

/**
 * The node itself goes by the time of most clocks in the cluster. But its log lines, and other programs on the machine, go by the wrong
 * clock.
 */
function clockWarnings({ time, config }: Broker): HealthReason[] {
  const { trouble } = time
  if (trouble === undefined) return []
  const { kind, differenceMs, ownMs, clusterMs } = trouble
  const span = spanOf(differenceMs)
  const message =
    kind === 'undecided'
      ? `the clocks of the nodes differ by ${span}, and too few are left to say whose is off; this node has ${isoOf(ownMs)}. Set them by NTP`
      : `the clock of node ${config.nodeId} is ${span} ${kind === 'ahead' ? 'ahead of' : 'behind'} those of the other nodes: it has ${isoOf(ownMs)}, they have ${isoOf(clusterMs)}. Set it by NTP`
  return [{ code: 'CLOCK_OFF', message }]
}

/** The warnings of the queues that this node coordinates and the caller may describe. */
export function queueWarnings(access: Access, { lazyQueues, view }: Broker): HealthReason[] {
  const queues = lazyQueues.present?.coordinator.list(undefined, undefined).queues ?? []
  const all = queues.flatMap(({ group, topicId, warnings }) => {
    const topic = view.image.topicNamesById.get(topicId)
    if (warnings.length === 0 || topic === undefined) return []
    return access.allows('describe', 'group', group) && access.allows('describe', 'topic', topic) ? warnings : []
  })
  return [...Map.groupBy(all, ({ code }) => code)].flatMap(([code, same]) => {
    const moreCount = same.length - QUEUE_WARNINGS_MAX
    const more = { code, message: `${moreCount} more queues have this warning; \`tidemark queue list\` shows all` }
    return moreCount > 0 ? [...same.slice(0, QUEUE_WARNINGS_MAX), more] : same
  })
}

function certificateWarnings(broker: Broker): HealthReason[] {
  return (broker.certificate()?.warnings ?? []).map((message) => ({ code: 'CERTIFICATE', message }))
}

function storageReasons(broker: Broker): HealthReason[] {
  const trouble = broker.storageTrouble()
  return trouble === undefined ? [] : [{ code: trouble.code, message: trouble.message }]
}

function partitionReasons(broker: Broker): HealthReason[] {
  const failures = broker.partitions.failures()
  const isFailed = (topic: string, partition: number): boolean => failures.some((one) => one.topic === topic && one.partition === partition)
  // A partition that could not be opened may be among the damaged as well. It is named once.
  const damaged = (broker.damage()?.list() ?? []).filter(({ topic, partition }) => !isFailed(topic, partition))
  return [...failures, ...damaged].map(({ topic, partition, error }) => ({
    code: error.code,
    message: `${topic}-${partition}: ${error.message}`,
  }))
}

/** The leader reports it, because a replica that falls behind may not know. One reason stands for all partitions, with an example. */
function replicaReasons(broker: Broker): HealthReason[] {
  const [example, ...others] = underReplicated(broker)
  if (example === undefined) return []
  const { name, metadata } = example
  const missing = metadata.replicas.filter((id) => !metadata.isr.includes(id))
  const more = others.length === 0 ? '' : `, and ${others.length} more partitions that this node leads lack replicas`
  const message = `${name} has ${metadata.isr.length} of ${metadata.replicas.length} replicas in sync, without node ${missing.join(', ')}${more}`
  return [{ code: 'UNDER_REPLICATED', message }]
}

/** Partitions that this node leads without all of their replicas in sync. */
export function underReplicated(broker: Broker): Partition[] {
  return [...broker.partitions.open()].filter(({ isLeader, metadata }) => isLeader && metadata.isr.length < metadata.replicas.length)
}
