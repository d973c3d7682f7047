/** Queries every node for data that only a partition's leader or a group's coordinator has, and merges the responses. */
import type { NodeDescription } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { GroupDescription } from '../../protocol/gen/tidemark/v1/groups.ts'
import type { DiskUsage as DiskUsageMessage, PartitionLogDescription } from '../../protocol/gen/tidemark/v1/log.ts'
import { count, numberOf } from '../parts/format.ts'
import { httpRequest, call, CallError, checked, type Json, ownNodeResolved, pathAt } from './call.ts'
import { isDenied, withTimeout } from './failures.ts'
import { reportGap, reportTruncation } from './gaps.ts'
import { shared } from './shared.ts'

export type PartitionLog = Json<PartitionLogDescription>
export type DiskUsage = Json<DiskUsageMessage>
export type Group = Json<GroupDescription>

export interface Node extends Json<NodeDescription> {
  /** Only an active controller records that a node is down, so without one `alive` is merely the last known state. */
  readonly isStateUnknown?: boolean
}

export function nodesOf(): Promise<readonly Node[]> {
  return shared('nodes', async () => {
    const { nodes, controllerId } = await call('Cluster', 'describeCluster', {})
    return nodes.map((node) => ({ ...node, isStateUnknown: numberOf(controllerId) < 0 }))
  })
}

/** Timeout per node, so that a stalled node does not hold back the responses of the others. */
const NODE_TIMEOUT_MS = 10_000

/**
 * Sends `request` to each live broker and returns the responses. A broker that is down or fails is reported on the page as missing data.
 * Rejects if no broker responds.
 */
export async function queryAllNodes<T>(
  signal: AbortSignal,
  request: (node: number, signal: AbortSignal) => Promise<T>,
): Promise<readonly T[]> {
  // Waits for the id of the serving node, so that requests for that node are not proxied.
  const [nodes] = await Promise.all([nodesOf(), ownNodeResolved])
  const brokers = nodes.filter(({ roles }) => roles.includes('broker'))
  const alive = brokers.filter((node) => node.alive).map(({ nodeId }) => Number(nodeId))
  const results = await Promise.allSettled(
    alive.map((node) => (alive.length === 1 ? request(node, signal) : withTimeout(NODE_TIMEOUT_MS, signal, (own) => request(node, own)))),
  )
  const responses = results.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : []))
  const [first] = results
  if (first === undefined) throw new CallError('UNAVAILABLE', 'No broker is available.')
  if (responses.length === 0 && first.status === 'rejected') throw first.reason
  for (const { nodeId } of brokers.filter((node) => !node.alive)) reportGap(signal, `Node ${nodeId} is down.`)
  for (const [at, result] of results.entries())
    if (result.status === 'rejected')
      reportGap(signal, `Node ${alive[at]} ${isDenied(result.reason) ? 'denied access' : 'is not responding'}.`)
  return responses
}

/** Describes the log of each partition on its leader. Without `topic`, covers all topics that the user may describe. */
export async function logsOf(topic: string | undefined, signal: AbortSignal): Promise<readonly PartitionLog[]> {
  const request = { topics: topic === undefined ? [] : [topic] }
  const responses = await queryAllNodes(signal, (node, own) => call('Log', 'describeLogs', request, { node, signal: own }))
  return responses.flatMap(({ partitions }) => partitions).filter(({ error }) => !error)
}

/** Returns the disk usage of each broker, by node id. It is undefined for a node of an older version. */
export async function diskUsageOfAll(signal: AbortSignal): Promise<ReadonlyMap<number, DiskUsage | undefined>> {
  return new Map(
    await queryAllNodes(signal, async (node, own) => {
      const { diskUsage } = await call('Log', 'describeLogs', { diskUsageOnly: true }, { node, signal: own })
      return [node, diskUsage] as const
    }),
  )
}

/** Returns the id of the group's coordinator. Changes to the group must be sent to that node. */
export async function coordinatorOf(group: string, signal?: AbortSignal): Promise<number> {
  const { coordinators } = await call('Groups', 'findCoordinators', { groups: [group] }, { signal })
  return Number(checked(coordinators[0]).nodeId)
}

/** The maximum number of groups in one `DescribeGroups` request. */
const DESCRIBED_MAX = 1000

/**
 * Describes the consumer groups, including their lag. Returns at most `DESCRIBED_MAX` per coordinator, preferring groups that have members.
 */
export async function describedGroups(signal: AbortSignal): Promise<readonly Group[]> {
  const responses = await queryAllNodes(signal, async (node, own) => {
    const { groups, loadingPartitions } = await call('Groups', 'listGroups', {}, { node, signal: own })
    if (loadingPartitions.length > 0) reportGap(signal, `Node ${node} is still loading groups.`)
    if (groups.length > DESCRIBED_MAX)
      reportTruncation(signal, `Only ${count(DESCRIBED_MAX)} of the ${count(groups.length)} consumer groups on node ${node} are included.`)
    const names = groups
      .toSorted((a, b) => Math.sign(numberOf(b.memberCount)) - Math.sign(numberOf(a.memberCount)))
      .slice(0, DESCRIBED_MAX)
      .map(({ group }) => group)
    return names.length === 0 ? [] : (await call('Groups', 'describeGroups', { groups: names }, { node, signal: own })).groups
  })
  const groups = responses.flat()
  if (groups.some(({ error }) => error?.retriable)) reportGap(signal, 'Some groups are moving to another coordinator.')
  reportUnknownLag(groups, signal)
  return groups.filter(({ error }) => !error)
}

export function reportUnknownLag(groups: readonly Group[], signal: AbortSignal): void {
  if (groups.some(({ partitions }) => partitions.some(({ error }) => error?.retriable)))
    reportGap(signal, 'The lag does not include partitions whose leader is unavailable.')
}

export interface Reason {
  readonly code: string
  readonly message: string
}

export interface Health {
  readonly nodeId: number
  readonly status: 'healthy' | 'unhealthy'
  /** Why the node is unhealthy. `reasons` and `warnings` are present only if the user has `describe` on the cluster. */
  readonly reasons?: readonly Reason[]
  readonly warnings?: readonly Reason[]
}

export function healthOfAll(signal: AbortSignal): Promise<readonly Health[]> {
  return queryAllNodes(signal, async (node, own) => {
    const body = await (await httpRequest(pathAt(node, '/healthz'), { signal: own }, [503])).json()
    // HTTP status 503 can also mean that the node is unreachable. The body is then an error, without a `status` field.
    if (body.status === undefined) throw new CallError(body.code, body.message)
    return { ...body, nodeId: node }
  })
}
