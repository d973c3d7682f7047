/**
 * Keeps a starting node fenced until the other brokers can connect to its advertised host name.
 *
 * A node that restarts with a new IP address can register and replicate at once, because it opens those connections itself. DNS caches
 * still return its old address, so writes would stall on every partition that it leads. Each machine may have its own cache, so one
 * broker of each is asked.
 */
import { onePerMachine } from '../../controller/metadata/machines.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import type { PeerChannels } from '../../controller/peers/peer-channels.ts'
import type { NodeIncarnation } from '../../controller/requests/requests.ts'
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { ControllerService } from '../../protocol/gen/tidemark/v1/controller.ts'
import { sleep } from '../../protocol/retry.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import { isHostName } from '../config/setting-values.ts'

/** Timeout for testing whether another node accepts connections. */
export const PROBE_TIMEOUT_MS = 1000

/** How long the callee of `ProbeNode` waits for the node's registration to appear in its metadata. */
export const REGISTRATION_WAIT_MS = 1000

const CALL_TIMEOUT_MS = REGISTRATION_WAIT_MS + PROBE_TIMEOUT_MS + 500
const RETRY_MS = 500

export interface ReachabilityParts {
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly view: MetadataView
  readonly channels: PeerChannels
  readonly nodeId: number
  readonly timeoutMs: number
  readonly signal: AbortSignal
}

/** Resolves when no broker reports a failed connection to this node, an election needs it, `timeoutMs` elapses, or `signal` aborts. */
export async function whenReachable(parts: ReachabilityParts): Promise<void> {
  const { view, nodeId, timeoutMs, signal } = parts
  const { clock, timers, log } = parts.runtime
  const node = view.image.nodes.get(nodeId)
  if (timeoutMs === 0 || node === undefined || !node.roles.includes('broker') || !isHostName(node.host)) return
  const address = formatAddress(node.host, node.port)
  const deadlineMs = clock.monotonic() + timeoutMs
  for (let attempt = 0; !signal.aborted && !isNeededForElection(view.image, nodeId); attempt++) {
    const nodeIds = await failingBrokers(parts, { clusterId: view.image.clusterId, nodeId, nodeEpoch: node.nodeEpoch })
    if (nodeIds.length === 0) return
    if (clock.monotonic() >= deadlineMs) {
      const hint = 'these nodes cannot connect to this node, which starts anyway: check advertise, DNS and firewalls'
      return log.warn('address.unreachable', { address, nodeIds, hint })
    }
    if (attempt === 0) log.info('address.awaited', { address, nodeIds, timeoutMs })
    // An aborted sleep rejects, and the loop then ends.
    await sleep(RETRY_MS, timers, signal).catch(() => {})
  }
}

/** Whether a replicated partition of this node is offline. Its election must not go ahead without this node, whose log may be the longest. */
function isNeededForElection({ topics }: MetadataImage, nodeId: number): boolean {
  return [...topics.values()].some(({ partitions }) =>
    partitions.some(({ leader, replicas }) => leader < 0 && replicas.length > 1 && replicas.includes(nodeId)),
  )
}

/** The ids of the brokers that cannot connect to this node. A broker that does not respond may be down, and is ignored. */
async function failingBrokers({ view, channels, signal }: ReachabilityParts, self: NodeIncarnation): Promise<number[]> {
  const brokers = [...view.image.nodes.values()].filter(
    ({ nodeId, roles, fenced, shuttingDown }) => nodeId !== self.nodeId && roles.includes('broker') && !fenced && !shuttingDown,
  )
  const results = onePerMachine(brokers).map(async (broker) =>
    channels.call(broker, ControllerService.probeNode, self, { timeoutMs: CALL_TIMEOUT_MS, signal }).then(
      ({ response }) => (response.unreachable ? [broker.nodeId] : []),
      () => [],
    ),
  )
  return (await Promise.all(results)).flat()
}
