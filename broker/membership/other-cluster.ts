/**
 * Finds out that a node has begun a cluster of its own although it belongs to another one. That happens when its disk was lost and it was
 * started like the first node of a new cluster, or when it was started before anyone told it which cluster to join.
 *
 * Two clusters at one address would each get a part of the records, so such a node must not go on. If it has no records yet, it joins the
 * other cluster. Otherwise it ends, and says what to do.
 */
import type { PeerAddress, PeerChannels } from '../../controller/peer-channels.ts'
import type { QuorumSender } from '../../controller/quorum-transport.ts'
import type { RaftStore } from '../../controller/raft-store.ts'
import { readQuorum } from '../../controller/stored-quorum.ts'
import type { DataDirIdentity } from '../../log/directory-owner.ts'
import { formatAddress, splitAddress } from '../../protocol/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ClusterService } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { ControllerService } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { NodeConfig } from '../config/config.ts'
import { isWildcard } from '../config/setting-values.ts'

/** An older data directory holds a cluster that somebody relies on. A wrong address in other nodes must not end it. */
const YOUNG_MS = 24 * 60 * 60 * 1000

/** How long a start waits for other nodes to say which cluster they belong to. */
const ASK_TIMEOUT_MS = 1500
const ASK_EVERY_MS = 2000

/** How long a claim counts. The controllers of the other cluster repeat it several times a second. */
const CLAIM_LASTS_MS = 10_000

/** What this file needs of the data directory. */
export interface ClaimedDirectory {
  /** Remembers the address of a controller that claims this node. */
  readonly noteClaim: (address: string) => Promise<void>
  /** Makes the directory part of no cluster, as when it was new. */
  readonly leaveCluster: () => Promise<DataDirIdentity>
  /** True when the directory has the log of a partition. */
  readonly hasLogs: () => Promise<boolean>
}

export interface OtherClusterParts {
  readonly config: NodeConfig
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly directory: ClaimedDirectory
  readonly channels: () => Promise<PeerChannels>
  /** The address at which other nodes reach this one. */
  readonly address: PeerAddress
  /** Called when the node must not go on. */
  readonly fail: (error: TidemarkError) => void
}

export class OtherCluster {
  readonly #parts: OtherClusterParts
  #identity: DataDirIdentity
  /** The last claim of a controller of another cluster. `atMs` is monotonic. */
  #claim: { readonly clusterId: string; readonly by: string; readonly atMs: number } | undefined
  #isOver = false
  #nextAsk: Timer | undefined

  constructor(identity: DataDirIdentity, parts: OtherClusterParts) {
    this.#identity = identity
    this.#parts = parts
  }

  /** Describes the claim of another cluster. Undefined: there is none. */
  get trouble(): string | undefined {
    const { runtime, config } = this.#parts
    if (this.#claim === undefined || runtime.clock.monotonic() - this.#claim.atMs > CLAIM_LASTS_MS) return undefined
    const { clusterId, by } = this.#claim
    return `cluster ${clusterId} has a node ${config.nodeId} at this address too, on another disk, says its controller at ${by}: remove it there, or give it its own address`
  }

  /**
   * Decides, before the controller runs on `store`, which cluster the directory belongs to. Throws `DATA_DIR_INVALID` when the node is to
   * join another cluster but has records of its own, or when another cluster still has this node.
   */
  async settle(store: RaftStore): Promise<DataDirIdentity> {
    const { join, nodeId } = this.#parts.config
    if (join.length === 0) {
      if (this.#identity.claimedBy !== '') await this.#refuseWhileClaimed(this.#identity.claimedBy)
      return this.#identity
    }
    const quorum = readQuorum(await store.load())
    // A node with other voters belongs to their cluster. It must not wait for them here, because they may be starting as well.
    if (quorum === undefined || quorum.voters.some((voter) => voter.nodeId !== nodeId)) return this.#identity
    const own = this.#identity.clusterId || quorum.image.clusterId
    const { isKnown, other } = await this.#ask(own)
    if (other !== undefined) await this.#leave(store, own, other)
    else if (!isKnown) this.#askLater(own)
    return this.#identity
  }

  /** A controller of another cluster takes this node for one of its own. */
  claimed({ clusterId, host, port }: QuorumSender): void {
    const { runtime, config, directory, fail } = this.#parts
    const by = formatAddress(host, port)
    if (this.trouble === undefined) runtime.log.warn('cluster.claimed', { nodeId: config.nodeId, clusterId, by })
    this.#claim = { clusterId, by, atMs: runtime.clock.monotonic() }
    if (this.#isOver || runtime.clock.now() - this.#identity.madeAtMs > YOUNG_MS) return
    this.#isOver = true
    const error = this.#refusal(clusterId, by)
    // The next start has to know before it serves anyone.
    directory.noteClaim(by).then(
      () => fail(error),
      () => fail(error),
    )
  }

  close(): void {
    this.#isOver = true
    this.#nextAsk?.cancel()
  }

  #refusal(clusterId: string, by: string): TidemarkError {
    const { nodeId, dataDir } = this.#parts.config
    return new TidemarkError(
      'DATA_DIR_INVALID',
      `node ${nodeId} belongs to cluster ${clusterId} with another data directory, and has begun a second cluster in ${dataDir}. To bring it back, start it with --set join=${by}. What was written to the second cluster stays where it is: started at another address, without join, it can be read`,
    )
  }

  async #refuseWhileClaimed(by: string): Promise<void> {
    const { config, channels, address } = this.#parts
    const contact = splitAddress(by)
    if (contact === undefined) return
    // An offset behind the end, because only the cluster id and the voters in the answer matter here, not the metadata.
    const request = { clusterId: '', nodeId: config.nodeId, fromOffset: Number.MAX_SAFE_INTEGER, maxWaitMs: 0 }
    const answer = await (await channels())
      .call(contact, ControllerService.fetchMetadata, request, { timeoutMs: ASK_TIMEOUT_MS })
      .catch(() => undefined)
    const { clusterId = '', voters = [] } = answer?.response ?? {}
    const same = voters.find(({ nodeId }) => nodeId === config.nodeId)
    if (same === undefined || clusterId === this.#identity.clusterId || same.directoryId === this.#identity.directoryId) return
    const isHere = same.port === address.port && (same.host === address.host || isWildcard(address.host))
    if (isHere) throw this.#refusal(clusterId, by)
  }

  /**
   * Asks the nodes in `join` for their cluster. `isKnown`: one of them belongs to cluster `own`. `other`: the cluster that is there
   * instead.
   */
  async #ask(own: string): Promise<{ readonly isKnown: boolean; readonly other: string | undefined }> {
    const { config, channels, address } = this.#parts
    const others = config.join.filter(({ host, port }) => host !== address.host || port !== address.port)
    const peers = await channels()
    const answers = await Promise.allSettled(
      others.map((contact) => peers.call(contact, ClusterService.describeCluster, {}, { timeoutMs: ASK_TIMEOUT_MS })),
    )
    const ids = answers
      .flatMap((answer) => (answer.status === 'fulfilled' ? [answer.value.response.clusterId] : []))
      .filter((id) => id !== '')
    return { isKnown: ids.includes(own), other: ids.includes(own) ? undefined : ids[0] }
  }

  /** Asks again until somebody answers. When the node started nobody did, so it may have begun a cluster although there is one to join. */
  #askLater(own: string): void {
    const { runtime, fail } = this.#parts
    this.#nextAsk = runtime.timers.after(ASK_EVERY_MS, () => {
      void this.#ask(own).then(({ isKnown, other }) => {
        if (this.#isOver || isKnown) return
        if (other === undefined) this.#askLater(own)
        else
          fail(
            new TidemarkError(
              'INCONSISTENT_CLUSTER_ID',
              `this node is a cluster of its own, ${own}, and is to join ${other}: start it again`,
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
        `${config.dataDir} has records of cluster ${own}, which node ${config.nodeId} is alone in, and join names cluster ${other}. Start with an empty data directory to join; started at another address, without join, this one can be read`,
      )
    await store.reset(0)
    this.#identity = await directory.leaveCluster()
    runtime.log.info('cluster.left', { clusterId: own, joins: other })
  }
}
