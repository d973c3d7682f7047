/** Manages a data directory's identity file and its clean shutdown marker. */
import { isDeepStrictEqual } from 'node:util'
import { TidemarkError } from '../../protocol/errors.ts'
import { encodeUuid, isUuid } from '../../protocol/naming/ids.ts'
import { readSmallFile, writeFileAtomic } from '../../runtime/atomic-file.ts'
import { invariant } from '../../runtime/invariant.ts'
import type { Files, Runtime } from '../../runtime/runtime.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import { withStorageErrors, jsonFile, parseJsonFile, VERSION_WITH_JOURNAL, whyUnreadable } from './data-dir-files.ts'

const IDENTITY_FILE = 'meta.properties.json'
const CLEAN_SHUTDOWN_FILE = 'clean-shutdown'

export interface DataDirIdentity {
  /** The id of the directory's cluster. Empty until the node has joined one. */
  readonly clusterId: string
  readonly nodeId: number
  /** Generated randomly for a new directory, so a wiped disk gets a different id. */
  readonly directoryId: string
  /** Number of times a node has started with this directory. */
  readonly starts: number
  /** The previous directory id, if this directory was found to be an outdated copy and got a new id. Otherwise empty. */
  readonly imageOf: string
  /** Wall-clock creation time, or 0 if unknown. */
  readonly madeAtMs: number
  /**
   * The `host:port` of a controller in another cluster where this node id is registered with a different directory id. Empty if no such
   * controller is known.
   */
  readonly claimedBy: string
  /** True while the directory may have journal files. It is stored as the version of the identity file. */
  readonly hasJournal?: boolean
}

export class DirectoryOwner {
  readonly #path: string
  readonly #runtime: Pick<Runtime, 'files' | 'random' | 'clock'>
  #identity: DataDirIdentity | undefined
  /** Serializes identity updates, so that each one starts from the result of the previous one. */
  readonly #changing = new Semaphore(1)
  /** Whether the previous process shut down cleanly. */
  readonly wasCleanShutdown: boolean
  /** The node epoch at the last clean shutdown, or 0 after an unclean shutdown. */
  readonly cleanShutdownEpoch: number
  /** The current node epoch, which the next clean shutdown records. Equals `cleanShutdownEpoch` until the node registers. */
  nodeEpoch: number

  private constructor(
    path: string,
    runtime: Pick<Runtime, 'files' | 'random' | 'clock'>,
    last: { readonly identity: DataDirIdentity | undefined; readonly wasClean: boolean; readonly nodeEpoch: number },
  ) {
    this.#path = path
    this.#runtime = runtime
    this.#identity = last.identity
    this.wasCleanShutdown = last.wasClean
    this.cleanShutdownEpoch = this.nodeEpoch = last.nodeEpoch
  }

  /**
   * Reads the identity file and the clean shutdown marker, and removes the marker. Throws `DATA_DIR_INVALID`, without changing anything, if
   * the identity file is damaged.
   */
  static async open(path: string, runtime: Pick<Runtime, 'files' | 'random' | 'clock'>): Promise<DirectoryOwner> {
    const identity = await readIdentity(runtime.files, path)
    return new DirectoryOwner(path, runtime, { ...(await takeCleanShutdown(runtime.files, path)), identity })
  }

  /** The content of the identity file. Undefined in a new directory. */
  get identity(): DataDirIdentity | undefined {
    return this.#identity
  }

  /**
   * Assigns the directory to node `nodeId`, generating a directory id if it is new. Throws `DATA_DIR_INVALID` if it belongs to another
   * node. Durably increments the start count, so that an older copy of the directory can be detected by its lower count.
   */
  async claim(nodeId: number): Promise<DataDirIdentity> {
    return this.#change((current = this.#newIdentity(nodeId)) => {
      if (current.nodeId === nodeId) return { ...current, starts: current.starts + 1 }
      throw new TidemarkError(
        'DATA_DIR_INVALID',
        `${this.#path} belongs to node ${current.nodeId} of cluster ${current.clusterId || '(none yet)'}, not to node ${nodeId}`,
      )
    })
  }

  /** Records the cluster id. Throws `DATA_DIR_INVALID` if the directory belongs to another cluster. */
  async joinCluster(clusterId: string): Promise<void> {
    await this.#changeClaimed((current) => {
      if (current.clusterId === '' || current.clusterId === clusterId) return { ...current, clusterId }
      throw new TidemarkError('DATA_DIR_INVALID', `${this.#path} belongs to cluster ${current.clusterId}, not to cluster ${clusterId}`)
    })
  }

  /** Generates a new directory id. Used when the directory is an outdated copy that lacks data its node has acknowledged. */
  async renew(): Promise<void> {
    await this.#changeClaimed((current) => ({ ...current, directoryId: this.#newId(), imageOf: current.directoryId }))
  }

  /** Restores fields of an identity file that was lost. */
  restore(fields: Partial<DataDirIdentity>): Promise<DataDirIdentity> {
    return this.#changeClaimed((current) => ({ ...current, ...fields }))
  }

  /** Records that the controller at `address`, which belongs to another cluster, has a member with this node's id. */
  async noteClaim(address: string): Promise<void> {
    await this.#changeClaimed((current) => ({ ...current, claimedBy: address }))
  }

  /** Clears the cluster id, so that the directory can join any cluster. */
  leaveCluster(): Promise<DataDirIdentity> {
    return this.#changeClaimed((current) => ({ ...current, clusterId: '', claimedBy: '' }))
  }

  /** Records whether the directory may have journal files. Releases without a journal refuse it then, because they would lose records. */
  async setJournalInUse(isInUse: boolean): Promise<void> {
    if (this.#identity === undefined) return
    await this.#changeClaimed((current) => ((current.hasJournal ?? false) === isInUse ? current : { ...current, hasJournal: isInUse }))
  }

  /** Writes the clean shutdown marker. All data must be durable, and nothing may be written afterwards. */
  markCleanShutdown(): Promise<void> {
    return markCleanShutdown(this.#runtime.files, this.#path, this.nodeEpoch)
  }

  #newIdentity(nodeId: number): DataDirIdentity {
    const madeAtMs = this.#runtime.clock.now()
    return { clusterId: '', nodeId, directoryId: this.#newId(), starts: 0, imageOf: '', madeAtMs, claimedBy: '' }
  }

  #newId(): string {
    return encodeUuid(this.#runtime.random.bytes(16))
  }

  #changeClaimed(change: (current: DataDirIdentity) => DataDirIdentity): Promise<DataDirIdentity> {
    return this.#change((current) => {
      invariant(current !== undefined, 'a directory is claimed before its identity is updated')
      return change(current)
    })
  }

  /** Applies `change` to the identity and writes the result if it differs. If `change` throws, nothing is modified. */
  async #change(change: (current: DataDirIdentity | undefined) => DataDirIdentity): Promise<DataDirIdentity> {
    await this.#changing.acquire()
    try {
      const identity = change(this.#identity)
      if (!isDeepStrictEqual(identity, this.#identity))
        await withStorageErrors(this.#path, () => writeIdentity(this.#runtime.files, this.#path, identity))
      this.#identity = identity
      return identity
    } finally {
      this.#changing.release()
    }
  }
}

/** Reads the identity file. Returns undefined in a new directory, and throws `DATA_DIR_INVALID` if the file is damaged. */
export async function readIdentity(files: Files, directory: string): Promise<DataDirIdentity | undefined> {
  const path = `${directory}/${IDENTITY_FILE}`
  const content = await readSmallFile(files, path)
  if (content === undefined) return undefined
  const fields = parseJsonFile(content, VERSION_WITH_JOURNAL) ?? {}
  const { version, clusterId, nodeId, directoryId, starts = 0, imageOf = '', madeAtMs = 0, claimedBy = '' } = fields
  const isValid =
    typeof clusterId === 'string' &&
    (clusterId === '' || isUuid(clusterId)) &&
    typeof directoryId === 'string' &&
    typeof nodeId === 'number' &&
    typeof starts === 'number' &&
    Number.isSafeInteger(starts) &&
    typeof imageOf === 'string' &&
    typeof madeAtMs === 'number' &&
    typeof claimedBy === 'string'
  if (!isValid)
    throw new TidemarkError(
      'DATA_DIR_INVALID',
      `${path} ${whyUnreadable(content, VERSION_WITH_JOURNAL)}. Unless a newer version wrote it, move ${path} away and start the node again`,
    )
  return {
    clusterId,
    nodeId,
    directoryId,
    starts,
    imageOf,
    madeAtMs,
    claimedBy,
    ...(version === VERSION_WITH_JOURNAL && { hasJournal: true }),
  }
}

export async function writeIdentity(files: Files, directory: string, { hasJournal, ...identity }: DataDirIdentity): Promise<void> {
  await writeFileAtomic(files, directory, IDENTITY_FILE, jsonFile(identity, hasJournal === true ? VERSION_WITH_JOURNAL : undefined))
}

/**
 * Reads the clean shutdown marker and durably removes it. This must precede any write to the logs, so that a crash is never mistaken for a
 * clean shutdown.
 */
export async function takeCleanShutdown(
  files: Files,
  directory: string,
): Promise<{ readonly wasClean: boolean; readonly nodeEpoch: number }> {
  const path = `${directory}/${CLEAN_SHUTDOWN_FILE}`
  const content = await readSmallFile(files, path)
  await files.remove(path)
  await files.syncDirectory(directory)
  // An unreadable marker yields node epoch 0. The controller then treats the shutdown as unclean, and does not assume that the node's
  // replicas are complete.
  const { nodeEpoch } = (content && parseJsonFile(content)) ?? {}
  return { wasClean: content !== undefined, nodeEpoch: Number.isSafeInteger(nodeEpoch) ? (nodeEpoch as number) : 0 }
}

async function markCleanShutdown(files: Files, directory: string, nodeEpoch: number): Promise<void> {
  await writeFileAtomic(files, directory, CLEAN_SHUTDOWN_FILE, jsonFile({ nodeEpoch }))
}
