/** Opens the controller on a node with the controller role: the quorum's Raft log and the state machine that applies it. */
import { Controller, type ControllerParts } from '../../controller/controller.ts'
import { GrpcQuorumTransport } from '../../controller/quorum/grpc-quorum-transport.ts'
import { isOutdatedDirectory } from '../../controller/metadata/nodes.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import type { PeerAddress, PeerChannels } from '../../controller/peers/peer-channels.ts'
import type { QuorumSender } from '../../controller/quorum/quorum-transport.ts'
import { openRaftLog, type RaftLog } from '../../controller/quorum/raft-log.ts'
import type { RaftStore } from '../../controller/quorum/raft-store.ts'
import type { ProbeNodeRequest, ProbeNodeResponse, VoterDescription } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { NodeConfig } from '../config/node-config.ts'

export interface ControllerNode {
  readonly log: RaftLog
  readonly controller: Controller
}

/** What a node offers to the other nodes even before its broker has started. */
export interface ClusterMember {
  /** Returns undefined if this node is not a controller, or its controller has not started yet. */
  readonly controllerNode: () => ControllerNode | undefined
  /** Tests whether another node accepts a connection. */
  readonly probeNode: (request: ProbeNodeRequest) => Promise<ProbeNodeResponse>
  readonly config: Pick<NodeConfig, 'nodeId' | 'join' | 'voters'>
}

export interface ControllerNodeParts {
  readonly config: NodeConfig
  readonly runtime: Runtime
  /** This node's view of the cluster metadata, to which committed Raft records are applied. */
  readonly view: MetadataView
  readonly directoryId: string
  readonly run: Pick<QuorumSender, 'starts' | 'incarnationId'>
  readonly wasCleanShutdown: boolean
  readonly clusterId: () => string
  readonly agreedTime: () => number | undefined
  readonly store: RaftStore
  /** Number of metadata batches between snapshots. Undefined selects the default. */
  readonly snapshotEvery: number | undefined
  readonly channels: PeerChannels
  readonly claimed: (sender: QuorumSender) => void
  readonly addressOf: (nodeId: number) => PeerAddress | undefined
  /** Fetches the voters of the existing cluster when this node joins one. */
  readonly contacts: () => Promise<readonly VoterDescription[]>
  /** This node's address, used if it bootstraps a single-node cluster. */
  readonly address: { readonly host: string; readonly port: number }
}

/** Opens the controller, which takes ownership of the store. It stays inactive until `log.start` is called. */
export async function openControllerNode(parts: ControllerNodeParts): Promise<ControllerNode> {
  const { config, runtime, store, directoryId, run, view } = parts
  const log = await openRaftLog({
    runtime,
    nodeId: config.nodeId,
    directoryId,
    run,
    restart: { wasCleanShutdown: parts.wasCleanShutdown, waitMs: config.recoveryWaitMs },
    isOlderDisk: (nodeId, sender) => {
      const known = view.image.nodes.get(nodeId)
      return known !== undefined && isOutdatedDirectory(known, sender)
    },
    clusterId: parts.clusterId,
    store,
    openTransport: (receiver) => new GrpcQuorumTransport(receiver, runtime.clock, parts.channels),
    claimed: parts.claimed,
    firstVoters: firstVoters(parts),
    contacts: parts.contacts,
    addressOf: parts.addressOf,
    electionTimeoutMs: config.electionTimeoutMs,
    heartbeatIntervalMs: config.electionHeartbeatIntervalMs,
    ...(parts.snapshotEvery !== undefined && { snapshotEvery: parts.snapshotEvery }),
  })
  const controllerParts: ControllerParts = {
    runtime,
    sessionTimeoutMs: config.sessionTimeoutMs,
    recoveryWaitMs: config.recoveryWaitMs,
    defaults: { partitions: config.defaultPartitions, replicas: config.defaultReplicas },
    agreedTime: parts.agreedTime,
  }
  try {
    return { log, controller: new Controller(log, controllerParts, view) }
  } catch (error) {
    // Ignore a close error, which would hide the original one.
    await log.close().catch(() => {})
    throw error
  }
}

/**
 * Returns the initial voters of a new quorum, or none if this node joins an existing cluster. All configured voters must compute an
 * identical list, so it omits their data directory ids, which each node knows only for itself.
 */
function firstVoters({ config, directoryId, address }: ControllerNodeParts): VoterDescription[] {
  if (config.join.length > 0) return []
  if (config.voters.length === 0) return [{ nodeId: config.nodeId, directoryId, ...address }]
  return config.voters.map(({ nodeId, host, port }) => ({ nodeId, host, port, directoryId: '' }))
}
