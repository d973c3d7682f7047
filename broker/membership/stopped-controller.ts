/**
 * Offline access to the Raft state of a stopped controller. `tidemark quorum` uses it to show the state, and to make this controller the
 * only voter after a majority of the controllers is permanently lost. The data directory is locked while in use.
 */
import { openLevelRaftStore } from '../../controller/quorum/level-raft-store.ts'
import { machinesIn } from '../../controller/metadata/machines.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { PeerChannels } from '../../controller/peers/peer-channels.ts'
import type { RaftState, RaftStore } from '../../controller/quorum/raft-store.ts'
import { recoverQuorum, survivingImage } from '../../controller/quorum/recover-quorum.ts'
import { readQuorum, type StoredQuorum } from '../../controller/quorum/stored-quorum.ts'
import { lockDataDir } from '../../log/directory/data-dir.ts'
import { withStorageErrors } from '../../log/directory/data-dir-files.ts'
import { type DataDirIdentity, readIdentity } from '../../log/directory/directory-owner.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ControllerService, type VoterDescription } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { Dial } from '../../protocol/grpc/grpc-dial.ts'
import type { Runtime } from '../../runtime/runtime.ts'

/** Timeout for probing each of the other controllers. */
const PROBE_TIMEOUT_MS = 3000

export class StoppedController {
  readonly identity: DataDirIdentity
  readonly state: RaftState
  readonly quorum: StoredQuorum
  readonly #store: RaftStore

  private constructor(identity: DataDirIdentity, state: RaftState, quorum: StoredQuorum, store: RaftStore) {
    this.identity = identity
    this.state = state
    this.quorum = quorum
    this.#store = store
  }

  /**
   * Opens the Raft state and passes it to `work`. Rejects with `DATA_DIR_LOCKED` if the node is running, and with `DATA_DIR_INVALID` if
   * there is no Raft state.
   */
  static async use<Result>(
    dataDir: string,
    { files }: Pick<Runtime, 'files'>,
    work: (controller: StoppedController) => Promise<Result>,
  ): Promise<Result> {
    const identity = await readIdentity(files, dataDir)
    if (identity === undefined) throw new TidemarkError('DATA_DIR_INVALID', `${dataDir} is not the data directory of a node`)
    const lock = await withStorageErrors(dataDir, () => lockDataDir(files, dataDir))
    try {
      // Check that the Raft store exists first, because opening a missing store would create it.
      if ((await files.stat(`${dataDir}/controller/log`)) === undefined) throw noQuorumStateError(dataDir, identity)
      const store = await openLevelRaftStore(`${dataDir}/controller`, files)
      try {
        const state = await store.load()
        const quorum = readQuorum(state)
        if (quorum === undefined) throw noQuorumStateError(dataDir, identity)
        return await work(new StoppedController(identity, state, quorum, store))
      } finally {
        await store.close()
      }
    } finally {
      await lock.release()
    }
  }

  /** The other voters, at their last known addresses. */
  get others(): VoterDescription[] {
    const { voters, image } = this.quorum
    return voters.filter(({ nodeId }) => nodeId !== this.identity.nodeId).map((voter) => ({ ...voter, ...addressOf(image, voter.nodeId) }))
  }

  /**
   * Summarizes the data of this node and its additional nodes. `held` is the number of partitions with a replica on them. `behind` names
   * every partition of the cluster for which none of them is in the ISR or an eligible leader replica.
   */
  get partitions(): { readonly held: number; readonly behind: readonly string[] } {
    const isLocal = (nodeId: number): boolean => machinesIn(this.quorum.image)(nodeId) === this.identity.nodeId
    const { topics } = survivingImage(this.state, this.quorum.image, this.identity.nodeId)
    const all = [...topics.values()].flatMap(({ name, partitions }) =>
      partitions.map((partition, number) => ({ name: `${name}-${number}`, ...partition })),
    )
    const held = all.filter(({ replicas }) => replicas.some(isLocal))
    return {
      held: held.length,
      behind: all.filter(({ isr, elr }) => !isr.some(isLocal) && !elr.some(isLocal)).map(({ name }) => name),
    }
  }

  /**
   * Probes the other controllers and resolves to the ids of the reachable ones. Rejects with `INVALID_REQUEST` if they form a majority with
   * this one, because no recovery is needed then. Also rejects if a controller is running but cannot be identified because of a TLS or
   * authentication failure.
   */
  async checkLost({ clock }: Pick<Runtime, 'clock'>, dial?: Dial): Promise<number[]> {
    const channels = new PeerChannels(clock, dial)
    const request = { clusterId: '', nodeId: this.identity.nodeId, fromOffset: Number.MAX_SAFE_INTEGER, maxWaitMs: 0 }
    try {
      const results = await Promise.all(
        this.others.map(async ({ nodeId, host, port }) => {
          if (host === '') return undefined
          const call = channels.call({ host, port }, ControllerService.fetchMetadata, request, { timeoutMs: PROBE_TIMEOUT_MS })
          const { clusterId } = await call.then(
            ({ response }) => response,
            (error: TidemarkError) => {
              // A TLS or authentication failure means that the other controller is running, so it must not be counted as lost.
              if (error.code === 'TLS_REQUIRED' || error.code === 'UNAUTHENTICATED' || /certificate|SSL/.test(error.message)) throw error
              return { clusterId: undefined }
            },
          )
          return clusterId === this.identity.clusterId ? nodeId : undefined
        }),
      )
      const alive = results.filter((nodeId) => nodeId !== undefined)
      const voterCount = this.quorum.voters.length
      if (2 * (alive.length + 1) > voterCount)
        throw new TidemarkError(
          'INVALID_REQUEST',
          alive.length === 0
            ? `node ${this.identity.nodeId} is the only controller, so no recovery is needed: start it`
            : `controller ${alive.join(', ')} is reachable and forms a majority of ${voterCount} with this one. No recovery is needed: start this node`,
        )
      return alive
    } finally {
      channels.close()
    }
  }

  /** Makes this controller the only voter, effective at its next start. */
  recover(): Promise<void> {
    const { nodeId, directoryId } = this.identity
    const address = addressOf(this.quorum.image, nodeId) ?? this.quorum.voters.find((voter) => voter.nodeId === nodeId)
    const self = { nodeId, directoryId, host: address?.host ?? '', port: address?.port ?? 0 }
    return recoverQuorum(this.#store, this.state, this.quorum, self)
  }
}

function noQuorumStateError(dataDir: string, { nodeId }: DataDirIdentity): TidemarkError {
  return new TidemarkError(
    'DATA_DIR_INVALID',
    `${dataDir} has no quorum state: node ${nodeId} is not a controller or has not joined the quorum yet`,
  )
}

function addressOf({ nodes }: MetadataImage, nodeId: number): { readonly host: string; readonly port: number } | undefined {
  const node = nodes.get(nodeId)
  return node && { host: node.host, port: node.port }
}
