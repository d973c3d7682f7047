/**
 * The first step of a graceful shutdown: transfers partition leadership and then the active controller role, while the node still serves.
 *
 * A slow cluster gets the whole timeout, because stopping without a handover stalls writes. The node stops earlier only if connection
 * attempts show that a majority of the controllers is down.
 */
import type { NodeMetadata } from '../../controller/metadata/image.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import type { PeerAddress, ProbeResult } from '../../controller/peers/peer-channels.ts'
import type { RaftLog } from '../../controller/quorum/raft-log.ts'
import type { QuorumVoter } from '../../controller/requests/requests.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { Registration } from './registration.ts'

export interface HandoverParts {
  readonly runtime: Pick<Runtime, 'clock' | 'log'>
  readonly nodeId: number
  readonly timeoutMs: number
  readonly view: MetadataView
  readonly registration: Registration
  /** Undefined if this node is not a controller. */
  readonly log: RaftLog | undefined
  readonly voters: () => readonly QuorumVoter[]
  readonly probe: (address: PeerAddress) => Promise<ProbeResult>
}

export async function handOver(parts: HandoverParts): Promise<void> {
  const { runtime, timeoutMs, registration, log } = parts
  if (unfencedOthers(parts).length === 0) return
  const startedMs = runtime.clock.monotonic()
  const isConfirmed = await registration.shutDown(timeoutMs, () => mayHaveQuorum(parts))
  if (!isConfirmed) runtime.log.info('handover.unconfirmed', { waitedMs: Math.round(runtime.clock.monotonic() - startedMs) })
  // Each transfer is aborted after an election timeout, which can be too short on an overloaded machine.
  for (let attempt = 0; log?.leadership.isActive; attempt++) {
    const successors = successorsOf(log, parts)
    const successor = successors[attempt % successors.length]
    if (successor === undefined || (attempt > 0 && runtime.clock.monotonic() - startedMs >= timeoutMs)) return
    await log.transferLeadership(successor)
  }
}

function unfencedOthers({ view, nodeId }: HandoverParts): NodeMetadata[] {
  return [...view.image.nodes.values()].filter((node) => node.nodeId !== nodeId && !node.fenced)
}

/** Returns the voters that can become the active controller. Those that are shutting down too are returned only if there are no others. */
function successorsOf({ status }: RaftLog, parts: HandoverParts): number[] {
  const responsive = status.peers.filter(({ isAlive, isLearner }) => isAlive && !isLearner).map(({ id }) => id)
  const nodes = unfencedOthers(parts).filter(({ nodeId }) => responsive.includes(nodeId))
  const staying = nodes.filter(({ shuttingDown }) => !shuttingDown)
  return (staying.length > 0 ? staying : nodes).map(({ nodeId }) => nodeId).sort((a, b) => a - b)
}

/** Whether a majority of the voters may be running. A voter that does not respond may only be slow, and counts as running. */
async function mayHaveQuorum({ nodeId, voters, probe }: HandoverParts): Promise<boolean> {
  const results = await Promise.all(
    voters().map(async (voter) => (voter.nodeId === nodeId ? 'served' : probe(voter).catch(() => 'failed'))),
  )
  return results.filter((result) => result === 'served' || result === 'silent').length > results.length / 2
}
