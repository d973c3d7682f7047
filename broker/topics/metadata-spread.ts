/**
 * Delays the confirmation of a change until no node can act on older metadata: each has applied the change, or has lost its metadata lease.
 * A node without the lease delivers no jobs, and serves no records while it knows that it is behind.
 */
import { CATCH_UP_MS } from '../../controller/liveness/node-conditions.ts'
import { allBrokers } from '../../controller/metadata/lookup.ts'
import type { DescribeTopicsRequest } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { sleep } from '../../protocol/retry.ts'
import { type Access, NODE_ACCESS } from '../access/access.ts'
import type { NodeServices } from '../membership/services.ts'
import { type StaleLeases, staleLeaseMsOf } from '../membership/stale-leases.ts'

export interface SpreadDeps extends Pick<NodeServices, 'catchUp' | 'checkServing' | 'config' | 'runtime' | 'view'> {
  readonly staleLeases: StaleLeases
  readonly router: {
    callNode(
      caller: { readonly access: Access },
      nodeId: number,
      name: 'Cluster/DescribeTopics',
      request: DescribeTopicsRequest,
      options: { readonly timeoutMs: number },
    ): Promise<{ readonly metadataVersion: number }>
  }
}

const RETRY_MS = 100

/**
 * Call this after the change has been committed. Resolves with the nodes that have not confirmed it, whose leases have therefore expired.
 * `isAffected` is called when this node has the change.
 */
export async function spreadMetadata(
  broker: SpreadDeps,
  { signal, isAffected = () => true }: { readonly signal?: AbortSignal | undefined; isAffected?(this: void, nodeId: number): boolean } = {},
): Promise<number[]> {
  const { catchUp, config, runtime, staleLeases, view } = broker
  const untilMs = runtime.clock.monotonic() + staleLeaseMsOf(config)
  const inTime = async (attempt: () => Promise<boolean>): Promise<boolean> => {
    while (!(await attempt())) {
      if (runtime.clock.monotonic() >= untilMs) return false
      await sleep(RETRY_MS, runtime.timers, signal)
      broker.checkServing()
    }
    return true
  }
  const mayHaveLease = (nodeId: number): boolean =>
    view.image.nodes.get(nodeId)?.fenced === false ||
    (staleLeases.get(nodeId)?.untilMs ?? Number.NEGATIVE_INFINITY) > runtime.clock.monotonic()

  const isSynced = await inTime(() => catchUp.sync())
  const { image } = view
  const nodeIds = allBrokers(image).map(({ nodeId }) => nodeId)
  if (!isSynced) return nodeIds
  const others = nodeIds.filter((nodeId) => nodeId !== config.nodeId && isAffected(nodeId))
  const confirmed = await Promise.all(
    others.map((nodeId) => inTime(async () => !mayHaveLease(nodeId) || hasApplied(broker, nodeId, image.version))),
  )
  return others.filter((_, at) => !confirmed[at])
}

function hasApplied({ router }: SpreadDeps, nodeId: number, version: number): Promise<boolean> {
  const request = { topics: [], create: [], all: false, current: false, maxWaitMs: CATCH_UP_MS, afterVersion: version - 1 }
  return router.callNode({ access: NODE_ACCESS }, nodeId, 'Cluster/DescribeTopics', request, { timeoutMs: 2 * CATCH_UP_MS }).then(
    ({ metadataVersion }) => metadataVersion >= version,
    () => false,
  )
}
