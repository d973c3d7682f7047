/** Collects the state of routes from all nodes: positions from the coordinators, and errors from the leaders of the source partitions. */
import type { CoordinatedRoute, ReportRoutesRequest, ReportRoutesResponse } from '../../../protocol/gen/tidemark/v1/route_coordinator.ts'
import { partitionOf, topicIdOf } from '../../groups/partition-keys.ts'
import type { Sent } from '../../records/method.ts'
import { THIS_NODE } from '../../records/router.ts'
import { spreadMetadata } from '../../topics/metadata-spread.ts'
import type { Routes } from '../routes.ts'
import type { RouteServices } from '../services.ts'

export type ReportDeps = RouteServices & { readonly routes: Routes }

/** How long a node waits for its metadata, and then for stopped copiers. */
const WAIT_MS = 2000
const TIMEOUT_MS = 5000

/** Returns the reports of the nodes that respond, for the route `name` or, if it is empty, for all routes. */
export async function collectReports(broker: ReportDeps, name: string, awaitsStopped = false): Promise<Sent<ReportRoutesResponse>[]> {
  const { image } = broker.view
  const request = { name, metadataVersion: image.version, awaitsStopped }
  const brokers = [...image.nodes.values()].filter(({ fenced, roles }) => !fenced && roles.includes('broker'))
  const responses = await Promise.allSettled(
    brokers.map(({ nodeId }) =>
      broker.router.callNode(THIS_NODE, nodeId, 'RouteCoordinator/ReportRoutes', request, { timeoutMs: TIMEOUT_MS }),
    ),
  )
  return responses.flatMap((response) => (response.status === 'fulfilled' ? [response.value] : []))
}

/** Resolves when no node copies with the route's earlier settings, and those that respond have ended their last transactions. */
export async function awaitApplied(broker: ReportDeps, name: string): Promise<void> {
  await spreadMetadata(broker)
  await collectReports(broker, name, true)
}

export async function reportRoutes(broker: ReportDeps, request: ReportRoutesRequest): Promise<ReportRoutesResponse> {
  const { view, routes } = broker
  broker.checkServing()
  await view.waitForVersion(request.metadataVersion - 1, { timeoutMs: WAIT_MS })
  if (request.awaitsStopped) await routes.awaitStopped(WAIT_MS, request.name)
  const names = request.name === '' ? [...view.image.routes.keys()] : [request.name]
  return {
    coordinated: names.flatMap((name) => coordinatedRoute(broker, name) ?? []),
    errors: names.flatMap((name) => routes.errorsOf(name)),
    warnings: [],
  }
}

/** Returns the route's committed offsets, or undefined unless this node is its coordinator and has loaded it. */
function coordinatedRoute({ groups, view: { image } }: ReportDeps, name: string): CoordinatedRoute | undefined {
  const number = groups.topic.partitionOf(name)?.number
  const shard = groups.shards().find(({ partition }) => partition === number)
  if (shard === undefined) return undefined
  const sourceId = image.topics.get(image.routes.get(name)?.source ?? '')?.topicId
  const offsets = [...(shard.entities.get(name)?.state.offsets ?? [])].filter(([key]) => topicIdOf(key) === sourceId)
  return {
    name,
    offsets: offsets.map(([key, { offset, leaderEpoch, metadata }]) => ({ partition: partitionOf(key), offset, leaderEpoch, metadata })),
  }
}
