/**
 * Detects that this node has bootstrapped a new cluster although it belongs to an existing one. This happens if the node lost its disk and
 * restarted without `join`, or if it was first started before `join` was configured.
 *
 * Two clusters at one address would each receive some of the records, so the node must not keep running. If it has no records yet, it joins
 * the existing cluster. Otherwise it exits with instructions for the operator.
 *
 * A "claim" is a Raft message from a controller of another cluster that treats this node as its member.
 */
import type { PeerAddress, PeerChannels } from '../../controller/peers/peer-channels.ts'
import type { QuorumSender } from '../../controller/quorum/quorum-transport.ts'
import type { RaftStore } from '../../controller/quorum/raft-store.ts'
import { readQuorum } from '../../controller/quorum/stored-quorum.ts'
import type { DataDirIdentity } from '../../log/directory/directory-owner.ts'
import { formatAddress, splitAddress } from '../../protocol/naming/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ClusterService } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { ControllerService } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { NodeConfig } from '../config/node-config.ts'
import { isWildcard } from '../config/setting-values.ts'
import { recoverIdentity } from './lost-state.ts'

/**
 * When another cluster claims this node as its member, the node stops only if its data directory is younger than this. An older cluster is
 * presumably in use, and a misconfigured address on other nodes must not shut it down.
 */
const NEW_DIRECTORY_AGE_MS = 24 * 60 * 60 * 1000

/** Timeout for querying the cluster id of other nodes. */
const PROBE_TIMEOUT_MS = 1500
const PROBE_INTERVAL_MS = 2000

/**
 * How long another cluster's claim on this node is reported after its last Raft message. That cluster's controllers send several messages
 * per second.
 */
const CLAIM_TTL_MS = 10_000

/** The data directory operations that this module needs. */
export interface ClaimedDirectory {
  /** Persists the address of another cluster's controller that treats this node as its member. */
  readonly noteClaim: (address: string) => Promise<void>
  /** Resets the directory so that it belongs to no cluster. */
  readonly leaveCluster: () => Promise<DataDirIdentity>
  /** Restores fields of an identity file that was lost. */
  readonly restore: (fields: Partial<DataDirIdentity>) => Promise<DataDirIdentity>
  /** True if the directory contains any partition log. */
  readonly hasLogs: () => Promise<boolean>
}

export interface OtherClusterParts {
  readonly config: NodeConfig
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly directory: ClaimedDirectory
  readonly channels: PeerChannels
  /** The address at which other nodes reach this one. */
  readonly address: PeerAddress
  /** Stops the node with a fatal error. */
  readonly fail: (error: TidemarkError) => void
}

export class OtherCluster {
  readonly #parts: OtherClusterParts
  #identity: DataDirIdentity
  /**
   * The most recent claim by another cluster that this node is its member. `by` is the address of that cluster's controller, and `atMs` is
   * monotonic.
   */
  #claim: { readonly clusterId: string; readonly by: string; readonly atMs: number } | undefined
  #isStopped = false
  #probeTimer: Timer | undefined

  constructor(identity: DataDirIdentity, parts: OtherClusterParts) {
    this.#identity = identity
    this.#parts = parts
  }

  /** The health check message if another cluster currently treats this node as its member. Otherwise undefined. */
  get conflict(): string | undefined {
    const { runtime, config } = this.#parts
    if (this.#claim === undefined || runtime.clock.monotonic() - this.#claim.atMs > CLAIM_TTL_MS) return undefined
    const { clusterId, by } = this.#claim
    return `cluster ${clusterId} also has a node ${config.nodeId} at this address, with a different data directory (reported by its controller at ${by}): remove the node from that cluster, or use a different address`
  }

  /**
   * Determines which cluster the directory belongs to, before the controller starts on `store`. Throws `DATA_DIR_INVALID` if the node
   * should join another cluster but has records of its own, or if another cluster still lists this node as a voter.
   */
  async resolveIdentity(store: RaftStore): Promise<DataDirIdentity> {
    const { join, nodeId } = this.#parts.config
    const recovered = this.#identity.clusterId === '' ? recoverIdentity(this.#identity, await store.load()) : undefined
    if (recovered !== undefined) {
      this.#identity = await this.#parts.directory.restore(recovered)
      this.#parts.runtime.log.warn('directory.identity-restored', { ...this.#identity })
    }
    if (join.length === 0) {
      if (this.#identity.claimedBy !== '') await this.#throwIfStillClaimed(this.#identity.claimedBy)
      return this.#identity
    }
    const quorum = readQuorum(await store.load())
    // If the stored quorum has other voters, this node already belongs to their cluster. Do not wait for a response from them, because they
    // may also be starting.
    if (quorum === undefined || quorum.voters.some((voter) => voter.nodeId !== nodeId)) return this.#identity
    const own = this.#identity.clusterId || quorum.image.clusterId
    const { isKnown, other } = await this.#probe(own)
    if (other !== undefined) await this.#leave(store, own, other)
    else if (!isKnown) this.#scheduleProbe(own)
    return this.#identity
  }

  /**
   * Handles a Raft message from a controller of another cluster that treats this node as its member. Logs a warning, and stops the node if
   * its data directory is new.
   */
  claimed({ clusterId, host, port }: QuorumSender): void {
    const { runtime, config, directory, fail } = this.#parts
    const by = formatAddress(host, port)
    if (this.conflict === undefined) runtime.log.warn('cluster.claimed', { nodeId: config.nodeId, clusterId, by })
    this.#claim = { clusterId, by, atMs: runtime.clock.monotonic() }
    if (this.#isStopped || runtime.clock.now() - this.#identity.madeAtMs > NEW_DIRECTORY_AGE_MS) return
    this.#isStopped = true
    const error = this.#secondClusterError(clusterId, by)
    // Persist the other controller's address, so that the next start checks for the conflict before it serves clients.
    directory.noteClaim(by).then(
      () => fail(error),
      () => fail(error),
    )
  }

  close(): void {
    this.#isStopped = true
    this.#probeTimer?.cancel()
  }

  #secondClusterError(clusterId: string, by: string): TidemarkError {
    const { nodeId, dataDir } = this.#parts.config
    return new TidemarkError(
      'DATA_DIR_INVALID',
      `node ${nodeId} belongs to cluster ${clusterId} with a different data directory, and has bootstrapped a second cluster in ${dataDir}. To rejoin, start it with --set join=${by}. Records written to the second cluster are kept; to read them, start the node at another address without join`,
    )
  }

  async #throwIfStillClaimed(by: string): Promise<void> {
    const { config, channels, address } = this.#parts
    const contact = splitAddress(by)
    if (contact === undefined) return
    // Fetch beyond the end of the log, because only the cluster id and the voters are needed from the response.
    const request = { clusterId: '', nodeId: config.nodeId, fromOffset: Number.MAX_SAFE_INTEGER, maxWaitMs: 0 }
    const result = await channels
      .call(contact, ControllerService.fetchMetadata, request, { timeoutMs: PROBE_TIMEOUT_MS })
      .catch(() => undefined)
    const { clusterId = '', voters = [] } = result?.response ?? {}
    const same = voters.find(({ nodeId }) => nodeId === config.nodeId)
    if (same === undefined || clusterId === this.#identity.clusterId || same.directoryId === this.#identity.directoryId) return
    const isHere = same.port === address.port && (same.host === address.host || isWildcard(address.host))
    if (isHere) throw this.#secondClusterError(clusterId, by)
  }

  /**
   * Queries the cluster id of the nodes in `join`. `isKnown` is true if any of them belongs to cluster `own`. Otherwise `other` is the
   * cluster that they reported, if any.
   */
  async #probe(own: string): Promise<{ readonly isKnown: boolean; readonly other: string | undefined }> {
    const { config, channels, address } = this.#parts
    const others = config.join.filter(({ host, port }) => host !== address.host || port !== address.port)
    const results = await Promise.allSettled(
      others.map((contact) => channels.call(contact, ClusterService.describeCluster, {}, { timeoutMs: PROBE_TIMEOUT_MS })),
    )
    const ids = results
      .flatMap((result) => (result.status === 'fulfilled' ? [result.value.response.clusterId] : []))
      .filter((id) => id !== '')
    return { isKnown: ids.includes(own), other: ids.includes(own) ? undefined : ids[0] }
  }

  /**
   * Polls the nodes in `join` until one responds, and stops this node if they belong to another cluster. This is needed if none responded
   * at startup, because this node may then be running its own cluster although there is one to join.
   */
  #scheduleProbe(own: string): void {
    const { runtime, fail } = this.#parts
    this.#probeTimer = runtime.timers.after(PROBE_INTERVAL_MS, () => {
      void this.#probe(own).then(({ isKnown, other }) => {
        if (this.#isStopped || isKnown) return
        if (other === undefined) this.#scheduleProbe(own)
        else
          fail(
            new TidemarkError(
              'INCONSISTENT_CLUSTER_ID',
              `this node is running its own cluster ${own}, but join refers to cluster ${other}: restart the node`,
            ),
          )
      })
    })
  }

  async #leave(store: RaftStore, own: string, other: string): Promise<void> {
    const { config, directory, runtime } = this.#parts
    if (await directory.hasLogs())
      throw new TidemarkError(
        'DATA_DIR_INVALID',
        `${config.dataDir} contains records of cluster ${own}, whose only member is node ${config.nodeId}, but join refers to cluster ${other}. To join, start with an empty data directory. To read the records, start the node at another address without join`,
      )
    await store.reset(0)
    this.#identity = await directory.leaveCluster()
    runtime.log.info('cluster.left', { clusterId: own, joins: other })
  }
}
