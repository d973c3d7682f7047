/** What only some nodes know, asked of all of them and put together. */
import type { NodeDescription } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { GroupDescription } from '../../protocol/gen/tidemark/v1/groups.ts'
import type { DiskUsage as DiskUsageMessage, PartitionLogDescription } from '../../protocol/gen/tidemark/v1/log.ts'
import { count, numberOf } from '../parts/format.ts'
import { ask, call, CallError, checked, type Json, ownNodeAsked, pathAt } from './call.ts'
import { isDenied, withTimeout } from './failures.ts'
import { reportGap, reportTruncation } from './gaps.ts'
import { shared } from './shared.ts'

export type Node = Json<NodeDescription>
export type PartitionLog = Json<PartitionLogDescription>
export type DiskUsage = Json<DiskUsageMessage>
export type Group = Json<GroupDescription>

export function nodesOf(): Promise<readonly Node[]> {
  return shared('nodes', async () => (await call('Cluster', 'describeCluster', {})).nodes)
}

/** How long the responses of the other nodes wait for that of a stalled one. */
const NODE_TIMEOUT_MS = 10_000

/** One response from each broker. A node that is down or fails is reported as a gap. Rejects if all fail. */
export async function askAll<T>(signal: AbortSignal, request: (node: number, signal: AbortSignal) => Promise<T>): Promise<readonly T[]> {
  // What the own node knows need not be passed on to it.
  const [nodes] = await Promise.all([nodesOf(), ownNodeAsked])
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

/** The log of each partition, as its leader has it. Without `topic`, of all that one may see. */
export async function logsOf(topic: string | undefined, signal: AbortSignal): Promise<readonly PartitionLog[]> {
  const request = { topics: topic === undefined ? [] : [topic] }
  const answers = await askAll(signal, (node, own) => call('Log', 'describeLogs', request, { node, signal: own }))
  return answers.flatMap(({ partitions }) => partitions).filter(({ error }) => !error)
}

/** By node id. A node of an older version reports none. */
export async function diskUsageOfAll(signal: AbortSignal): Promise<ReadonlyMap<number, DiskUsage | undefined>> {
  return new Map(
    await askAll(signal, async (node, own) => {
      const { diskUsage } = await call('Log', 'describeLogs', { diskUsageOnly: true }, { node, signal: own })
      return [node, diskUsage] as const
    }),
  )
}

/** The node that coordinates a group, which alone can change it. */
export async function coordinatorOf(group: string, signal?: AbortSignal): Promise<number> {
  const { coordinators } = await call('Groups', 'findCoordinators', { groups: [group] }, { signal })
  return Number(checked(coordinators[0]).nodeId)
}

/** The limit of one `DescribeGroups` request. */
const DESCRIBED_MAX = 1000

/** Groups with their lag: up to `DESCRIBED_MAX` per coordinator, those with members first. */
export async function describedGroups(signal: AbortSignal): Promise<readonly Group[]> {
  const answers = await askAll(signal, async (node, own) => {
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
  const groups = answers.flat()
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
  /** Reasons and warnings require `describe` on the cluster. */
  readonly reasons?: readonly Reason[]
  readonly warnings?: readonly Reason[]
}

export function healthOfAll(signal: AbortSignal): Promise<readonly Health[]> {
  return askAll(signal, async (node, own) => {
    const body = await (await ask(pathAt(node, '/healthz'), { signal: own }, [503])).json()
    // An unreachable node has the same status as an unhealthy one.
    if (body.status === undefined) throw new CallError(body.code, body.message)
    return { ...body, nodeId: node }
  })
}
