/**
 * The quorum state of a controller that is stopped. `tidemark quorum` shows it, and makes a new quorum of this one controller when a
 * majority of the controllers is lost for good. The data directory stays locked meanwhile.
 */
import { openLevelRaftStore } from '../../controller/level-raft-store.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { PeerChannels } from '../../controller/peer-channels.ts'
import type { RaftState, RaftStore } from '../../controller/raft-store.ts'
import { recoverQuorum } from '../../controller/recover-quorum.ts'
import { readQuorum, type StoredQuorum } from '../../controller/stored-quorum.ts'
import { lockDataDir } from '../../log/data-dir.ts'
import { guarded } from '../../log/data-dir-files.ts'
import { type DataDirIdentity, readIdentity } from '../../log/directory-owner.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ControllerService, type VoterDescription } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { Dial } from '../../protocol/grpc-dial.ts'
import type { Runtime } from '../../runtime/runtime.ts'

/** How long each of the other controllers may take to answer. */
const ANSWER_TIMEOUT_MS = 3000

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
   * Opens the quorum state for `work`. Rejects with `DATA_DIR_LOCKED` while the node runs, and with `DATA_DIR_INVALID` when there is no
   * quorum state.
   */
  static async use<Result>(
    dataDir: string,
    { files }: Pick<Runtime, 'files'>,
    work: (controller: StoppedController) => Promise<Result>,
  ): Promise<Result> {
    const identity = await readIdentity(files, dataDir)
    if (identity === undefined) throw new TidemarkError('DATA_DIR_INVALID', `${dataDir} is not the data directory of a node`)
    const lock = await guarded(dataDir, () => lockDataDir(files, dataDir))
    try {
      // Opening a store would create it.
      if ((await files.stat(`${dataDir}/controller/log`)) === undefined) throw withoutQuorum(dataDir, identity)
      const store = await openLevelRaftStore(`${dataDir}/controller`, files)
      try {
        const state = await store.load()
        const quorum = readQuorum(state)
        if (quorum === undefined) throw withoutQuorum(dataDir, identity)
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
    return voters.filter(({ nodeId }) => nodeId !== this.identity.nodeId).map((voter) => ({ ...voter, ...placeOf(image, voter.nodeId) }))
  }

  /** How many partitions have a replica on this node, and which partitions have none in sync here. */
  get partitions(): { readonly held: number; readonly behind: readonly string[] } {
    const { nodeId } = this.identity
    const all = [...this.quorum.image.topics.values()].flatMap(({ name, partitions }) =>
      partitions.map((partition, number) => ({ name: `${name}-${number}`, ...partition })),
    )
    const held = all.filter(({ replicas }) => replicas.includes(nodeId))
    return {
      held: held.length,
      behind: all.filter(({ isr, elr }) => !isr.includes(nodeId) && !elr.includes(nodeId)).map(({ name }) => name),
    }
  }

  /**
   * Asks the other controllers whether they are there. Resolves with those that are. Rejects with `INVALID_REQUEST` when together with this
   * one they are a majority: then no recovery is needed. Rejects as well when one is there that does not say who it is, because `dial` has not
   * the right certificates.
   */
  async checkLost({ clock }: Pick<Runtime, 'clock'>, dial?: Dial): Promise<number[]> {
    const channels = new PeerChannels(clock, dial)
    const request = { clusterId: '', nodeId: this.identity.nodeId, fromOffset: Number.MAX_SAFE_INTEGER, maxWaitMs: 0 }
    try {
      const answers = await Promise.all(
        this.others.map(async ({ nodeId, host, port }) => {
          if (host === '') return undefined
          const call = channels.call({ host, port }, ControllerService.fetchMetadata, request, { timeoutMs: ANSWER_TIMEOUT_MS })
          const { clusterId } = await call.then(
            ({ response }) => response,
            (error: TidemarkError) => {
              // It is there, and one of the two does not trust the other.
              if (error.code === 'TLS_REQUIRED' || error.code === 'UNAUTHENTICATED' || /certificate|SSL/.test(error.message)) throw error
              return { clusterId: undefined }
            },
          )
          return clusterId === this.identity.clusterId ? nodeId : undefined
        }),
      )
      const alive = answers.filter((nodeId) => nodeId !== undefined)
      const voterCount = this.quorum.voters.length
      if (2 * (alive.length + 1) > voterCount)
        throw new TidemarkError(
          'INVALID_REQUEST',
          alive.length === 0
            ? `node ${this.identity.nodeId} is the only controller and needs nobody: start it`
            : `controller ${alive.join(', ')} can be reached: with this one that is a majority of ${voterCount}. Start this node, and nothing is lost`,
        )
      return alive
    } finally {
      channels.close()
    }
  }

  /** Makes this controller the whole quorum, from its next start on. */
  recover(): Promise<void> {
    const { nodeId, directoryId } = this.identity
    const place = placeOf(this.quorum.image, nodeId) ?? this.quorum.voters.find((voter) => voter.nodeId === nodeId)
    const self = { nodeId, directoryId, host: place?.host ?? '', port: place?.port ?? 0 }
    return recoverQuorum(this.#store, this.state, this.quorum, self)
  }
}

function withoutQuorum(dataDir: string, { nodeId }: DataDirIdentity): TidemarkError {
  return new TidemarkError(
    'DATA_DIR_INVALID',
    `${dataDir} has no state of a quorum: node ${nodeId} is no controller, or was not let into the quorum yet`,
  )
}

function placeOf({ nodes }: MetadataImage, nodeId: number): { readonly host: string; readonly port: number } | undefined {
  const node = nodes.get(nodeId)
  return node && { host: node.host, port: node.port }
}
