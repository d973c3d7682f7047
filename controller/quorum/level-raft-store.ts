/**
 * A `RaftStore` backed by LevelDB (the `level` package), with snapshots in separate files.
 *
 * ```
 * <path>/log         entries: key   = `e` and the index as 16 hexadecimal digits, so that keys sort by index
 *                             value = uint32 CRC-32C of the rest, uint32 CRC of the previous entry's value, encoded QuorumEntry
 *                    state:   key   = `state`; value = uint32 CRC-32C of the rest, JSON `StateValue`
 * <path>/log.end     key `end`: uint48 save number, uint32 CRC of that save's state value
 * <path>/<index>-<term>.snapshot    uint32 CRC-32C of the rest, encoded QuorumSnapshot
 * <path>/unfinished  exists only while the databases are being created
 * <path>.saved       the latest save number again, outside the directory; see `save-marker.ts`
 * ```
 *
 * Each save writes the entries and the state in one synced batch. LevelDB's recovery silently drops corrupt data: one flipped bit in its
 * write-ahead log discards everything after it. A voter that loses votes or acknowledged entries breaks Raft's safety, so the store detects
 * such loss itself. Each entry includes the checksum of its predecessor, the state records both ends of that chain, and a second database
 * records the latest save number before the save completes. On any mismatch the store fails to load and the node does not vote.
 *
 * On macOS, LevelDB's sync leaves data in the drive's cache. The drive is flushed between the two writes, so that a completed save is
 * durable and a power failure cannot leave the save number ahead of the state.
 *
 * A crash between the two writes leaves the state one save ahead, which is valid and is kept. A store whose whole directory was deleted
 * loads as a new one; `broker/membership/lost-state.ts` keeps the node from voting with it.
 *
 * If the disk is full, a save waits for space. LevelDB rejects all writes after a failed one, and the outcome of that write is unknown, so
 * the store reopens the databases, verifies the earlier saves and repeats the save.
 */
import type { Level } from 'level'
import { crc32c } from '../../protocol/records/crc32c.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { invariant } from '../../runtime/invariant.ts'
import { isTemporary, writeFileAtomic } from '../../runtime/atomic-file.ts'
import { isError, thrownMessage } from '../../runtime/identity.ts'
import type { Files } from '../../runtime/runtime.ts'
import type { Entry, HardState, Snapshot } from '../raft/messages.ts'
import { lostStateRemedy, type RaftChange, type RaftState, type RaftStore } from './raft-store.ts'
import { decodeEntry, encodeEntry } from './quorum-codec.ts'
import { SaveMarker } from './save-marker.ts'
import { SnapshotFiles } from './snapshot-files.ts'

const UNFINISHED = 'unfinished'
const LINK_BYTES = 8
const STATE_KEY = 'state'
const END_KEY = 'end'
const END_BYTES = 10

/** An entry's position in the checksum chain, with the CRC of its value. */
export interface Link {
  readonly index: number
  readonly term: number
  readonly crc: number
}

/** The Raft hard state and the bounds of the entry chain. */
export interface StateValue {
  /** The save number, incremented with every save. */
  readonly save: number
  readonly hardState: HardState
  /** `base` is the entry before the first stored entry, and `last` is the last one. */
  readonly base: Link
  readonly last: Link
  /** Index of the snapshot that covers the compacted entries, or 0 if there is none. */
  readonly snapshotIndex: number
  /** The quorum's generation (see `RaftState.generation`). Older versions do not write it. */
  readonly generation?: number
}

const ORIGIN: Link = { index: 0, term: 0, crc: 0 }
export const NEW_STATE: StateValue = {
  save: 0,
  hardState: { term: 0, vote: 0, commit: 0 },
  base: ORIGIN,
  last: ORIGIN,
  snapshotIndex: 0,
}

type Database = Level<string, Buffer>

interface Databases {
  readonly log: Database
  readonly end: Database
}

/** Called when a save fails because the disk is full. Resolves to retry the save, or rejects to fail it. */
export type WhenFull = (error: unknown) => Promise<void>

/** Opens or creates the store of a node's data directory, with its save marker. Throws like `openLevelRaftStore`. */
export async function openControllerStore(dataDir: string, files: Files, whenFull?: WhenFull): Promise<RaftStore> {
  const marker = await SaveMarker.open(`${dataDir}/controller.saved`, files)
  try {
    return await openLevelRaftStore(`${dataDir}/controller`, files, whenFull, marker)
  } catch (error) {
    await marker.close()
    throw error
  }
}

/**
 * Opens or creates the store. Throws `DATA_DIR_LOCKED`, `CORRUPT_LOG`, `DISK_FULL` or `DATA_DIR_INVALID`. Without `whenFull`, a save fails
 * if the disk is full.
 */
export async function openLevelRaftStore(
  path: string,
  files: Files,
  whenFull: WhenFull = rethrow,
  marker?: SaveMarker,
): Promise<RaftStore> {
  await files.makeDirectory(path)
  const isNew = await prepareIfNew(path, files)
  const databases = await openDatabases(path, files)
  if (isNew) await files.flushDrive?.(path)
  if (isNew) await files.remove(`${path}/${UNFINISHED}`)
  for (const directory of [path, path.slice(0, path.lastIndexOf('/'))]) await files.syncDirectory(directory || '/')
  return new LevelRaftStore(path, files, databases, whenFull, marker)
}

async function rethrow(error: unknown): Promise<never> {
  throw error
}

async function openDatabases(path: string, files: Files): Promise<Databases> {
  // Open both concurrently, because each takes several fsyncs. If one fails, the other is closed again.
  const opened = await Promise.allSettled([openDatabase(path, 'log'), openDatabase(path, 'log.end')])
  const [log, end] = opened
  if (log.status === 'fulfilled' && end.status === 'fulfilled') {
    // LevelDB syncs file contents but not directory entries. A crash could otherwise make the store look new, or bring back the previous
    // manifest, which in a new database was never synced.
    await Promise.all([`${path}/log`, `${path}/log.end`].map((directory) => files.syncDirectory(directory)))
    return { log: log.value, end: end.value }
  }
  for (const result of opened) if (result.status === 'fulfilled') await result.value.close()
  throw log.status === 'rejected' ? log.reason : (end as PromiseRejectedResult).reason
}

/**
 * Returns whether the store is new. LevelDB does not sync its first manifest, so a crash during creation can leave a database that cannot
 * be opened. A durable marker file, removed after creation, distinguishes such a database, which holds no data, from a corrupt one.
 */
async function prepareIfNew(path: string, files: Files): Promise<boolean> {
  const names = (await files.list(path)).filter((name) => !isTemporary(name))
  if (names.includes(UNFINISHED)) {
    for (const database of ['log', 'log.end']) await files.removeTree(`${path}/${database}`)
    return true
  }
  if (names.length > 0) return false
  await writeFileAtomic(files, path, UNFINISHED, Buffer.alloc(0))
  return true
}

class LevelRaftStore implements RaftStore {
  readonly #path: string
  readonly #files: Files
  readonly #snapshots: SnapshotFiles
  readonly #whenFull: WhenFull
  readonly #marker: SaveMarker | undefined
  #databases: Databases
  #state: StateValue = NEW_STATE
  /** The index, term and CRC of each stored entry, in order. */
  #links: Link[] = []

  constructor(path: string, files: Files, databases: Databases, whenFull: WhenFull, marker: SaveMarker | undefined) {
    this.#path = path
    this.#files = files
    this.#snapshots = new SnapshotFiles(path, files)
    this.#databases = databases
    this.#whenFull = whenFull
    this.#marker = marker
  }

  async load(): Promise<RaftState> {
    this.#state = await this.#readState()
    const entries = await this.#readEntries()
    const { hardState, base, snapshotIndex, generation = 0 } = this.#state
    const snapshot = await this.#snapshots.read(snapshotIndex)
    if (snapshotIndex > 0 && snapshot === undefined)
      throw this.#corruptError(`the snapshot of entry ${snapshotIndex} is missing or damaged`)
    if (base.index > snapshotIndex) throw this.#corruptError(`entries up to ${base.index} were removed, but no snapshot covers them`)
    return { hardState, snapshot, entries, compacted: { index: base.index, term: base.term }, generation }
  }

  async save({ hardState, entries, generation = this.#state.generation ?? 0 }: RaftChange): Promise<void> {
    const kept = this.#linksBefore(entries[0]?.index)
    let last = kept.at(-1) ?? this.#state.base
    const puts = entries.map((entry) => {
      invariant(entry.index === last.index + 1, `entry ${entry.index} directly follows entry ${last.index}`)
      const value = chained(encodeEntry(entry), last.crc)
      last = { index: entry.index, term: entry.term, crc: value.readUInt32BE(0) }
      kept.push(last)
      return { type: 'put' as const, key: keyOf(entry.index), value }
    })
    const stale = this.#links.slice(kept.length).map(({ index }) => ({ type: 'del' as const, key: keyOf(index) }))
    await this.#commit({ ...this.#state, hardState, last, ...(generation > 0 && { generation }) }, [...puts, ...stale])
    this.#links = kept
  }

  async saveSnapshot(
    snapshot: Snapshot,
    { compactTo, isForeign }: { readonly compactTo: number; readonly isForeign: boolean },
  ): Promise<void> {
    const { index, term } = snapshot.meta
    await this.#retryWhileFull(() => this.#snapshots.write(snapshot))
    const base = isForeign ? { index, term, crc: 0 } : (this.#links.find((link) => link.index === compactTo) ?? this.#state.base)
    const kept = isForeign ? [] : this.#links.filter((link) => link.index > base.index)
    const deletions = this.#links
      .slice(0, this.#links.length - kept.length)
      .map((link) => ({ type: 'del' as const, key: keyOf(link.index) }))
    await this.#commit({ ...this.#state, base, last: kept.at(-1) ?? base, snapshotIndex: index }, deletions)
    this.#links = kept
    await this.#snapshots.removeOthers(index)
  }

  async reset(generation: number): Promise<void> {
    const deletions = this.#links.map(({ index }) => ({ type: 'del' as const, key: keyOf(index) }))
    await this.#commit({ ...NEW_STATE, generation }, deletions)
    this.#links = []
    await this.#snapshots.removeOthers(NEW_STATE.snapshotIndex)
  }

  async close(): Promise<void> {
    await Promise.all([this.#closeDatabases(), this.#marker?.close()])
  }

  async #closeDatabases(): Promise<void> {
    const { log, end } = this.#databases
    await Promise.all([log.close(), end.close()])
  }

  /** Runs `work`, which must be idempotent, and retries it while the disk is full. */
  async #retryWhileFull(work: () => Promise<void>): Promise<void> {
    for (;;) {
      try {
        return await work()
      } catch (error) {
        if (!isFull(error)) throw error
        await this.#whenFull(error)
      }
    }
  }

  async #commit(
    change: StateValue,
    operations: readonly (
      | { readonly type: 'put'; readonly key: string; readonly value: Buffer }
      | { readonly type: 'del'; readonly key: string }
    )[],
  ): Promise<void> {
    const state = { ...change, save: this.#state.save + 1 }
    const value = withCrc(encodeState(state))
    let mustReopen = false
    await this.#retryWhileFull(async () => {
      if (mustReopen) await this.#reopen()
      mustReopen = true
      await this.#databases.log.batch([...operations, { type: 'put', key: STATE_KEY, value }], { sync: true })
      await this.#files.flushDrive?.(this.#path)
      const end = this.#databases.end.put(END_KEY, endOf(state.save, value.readUInt32BE(0)), { sync: true })
      for (const result of await Promise.allSettled([end, this.#marker?.write(state.save)]))
        if (result.status === 'rejected') throw result.reason
    })
    this.#state = state
  }

  /**
   * Reopens the databases after a failed write and verifies that all completed saves are present. The failed save may be either complete or
   * absent.
   */
  async #reopen(): Promise<void> {
    await this.#closeDatabases()
    this.#databases = await openDatabases(this.#path, this.#files)
    const [state, links] = [this.#state, this.#links]
    this.#state = await this.#readState()
    if (this.#state.save < state.save) throw this.#corruptError(`it has reverted to save ${this.#state.save} of ${state.save}`)
    await this.#readEntries()
    this.#state = state
    this.#links = links
  }

  /**
   * Returns the links of the entries before `index`, or of all entries. The array is a copy, so that a failed save leaves `#links`
   * unchanged.
   */
  #linksBefore(index: number | undefined): Link[] {
    return index === undefined ? [...this.#links] : this.#links.slice(0, Math.max(0, index - this.#state.base.index - 1))
  }

  async #readState(): Promise<StateValue> {
    const [end, marked = 0] = await Promise.all([this.#readEnd(), this.#marker?.read()])
    const value = await this.#get(this.#databases.log, STATE_KEY)
    if (value === undefined) {
      if (end !== undefined) throw this.#corruptError(`its state is missing after ${end.save} saves`)
      // Continue the numbering of a lost store, so that its copies stay recognizable as older.
      return { ...NEW_STATE, save: marked }
    }
    const state = hasValidCrc(value) ? decodeState(value.subarray(4)) : undefined
    if (state === undefined) throw this.#corruptError('the state is damaged')
    const isBehind = end !== undefined && (state.save < end.save || (state.save === end.save && value.readUInt32BE(0) !== end.crc))
    if (isBehind) throw this.#corruptError(`it has reverted to save ${state.save} of ${end.save}`)
    if (state.save < marked) {
      const { message } = this.#corruptError(`it is an older copy, with save ${state.save} of ${marked}`)
      throw new TidemarkError('CORRUPT_LOG', `${message}, and delete ${this.#marker?.path} to accept the loss of later metadata changes`)
    }
    return state
  }

  async #readEntries(): Promise<Entry[]> {
    const { base, last } = this.#state
    const entries: Entry[] = []
    const links: Link[] = []
    try {
      let before = base
      for await (const [key, value] of this.#databases.log.iterator({ gt: keyOf(base.index), lte: keyOf(last.index) })) {
        const index = before.index + 1
        if (key !== keyOf(index)) throw this.#corruptError(`entry ${index} is missing`)
        const isValid = value.length >= LINK_BYTES && hasValidCrc(value) && value.readUInt32BE(4) === before.crc
        if (!isValid) throw this.#corruptError(`entry ${index} is damaged`)
        const entry = decodeEntry(value.subarray(LINK_BYTES))
        before = { index, term: entry.term, crc: value.readUInt32BE(0) }
        links.push(before)
        entries.push(entry)
      }
      if (before.index !== last.index || before.crc !== last.crc)
        throw this.#corruptError(`it ends at entry ${before.index}, ${last.index} were written`)
    } catch (error) {
      throw TidemarkError.is(error) ? error : this.#corruptError(`entry ${base.index + entries.length + 1} cannot be read`, error)
    }
    this.#links = links
    return entries
  }

  async #readEnd(): Promise<{ readonly save: number; readonly crc: number } | undefined> {
    const value = await this.#get(this.#databases.end, END_KEY)
    if (value === undefined) return undefined
    if (value.length !== END_BYTES) throw this.#corruptError('its end marker (log.end) is damaged')
    return { save: value.readUIntBE(0, 6), crc: value.readUInt32BE(6) }
  }

  async #get(database: Database, key: string): Promise<Buffer | undefined> {
    try {
      return await database.get(key)
    } catch (error) {
      throw this.#corruptError(`\`${key}\` cannot be read`, error)
    }
  }

  #corruptError(detail: string, cause?: unknown): TidemarkError {
    return new TidemarkError(
      'CORRUPT_LOG',
      `the quorum state in ${this.#path} cannot be trusted: ${detail}. This node must not vote with it. ${lostStateRemedy(this.#path)}`,
      { cause },
    )
  }
}

async function openDatabase(store: string, name: string): Promise<Database> {
  const path = `${store}/${name}`
  // Imported here, so that a node in memory loads no native code.
  const { Level } = await import('level')
  const database: Database = new Level(path, { keyEncoding: 'utf8', valueEncoding: 'buffer' })
  try {
    await database.open()
    return database
  } catch (error) {
    const cause = isError(error) && isError(error.cause) ? error.cause : error
    const message = thrownMessage(cause)
    const code = codeOf(cause)
    const remedy = code === 'CORRUPT_LOG' ? `. ${lostStateRemedy(store)}` : ''
    throw new TidemarkError(code, `the quorum state in ${path} cannot be opened: ${message}${remedy}`, { cause: error })
  }
}

function codeOf(error: unknown): ErrorCode {
  const code = isError(error) && 'code' in error ? error.code : undefined
  if (code === 'LEVEL_LOCKED') return 'DATA_DIR_LOCKED'
  // Report a full disk as such, so that the node is not mistaken for a corrupt one and replaced.
  if (isFull(error)) return 'DISK_FULL'
  // LevelDB reports a missing manifest as an I/O error.
  const isFileMissing = isError(error) && error.message.includes('No such file or directory')
  return code === 'LEVEL_CORRUPTION' || isFileMissing ? 'CORRUPT_LOG' : 'DATA_DIR_INVALID'
}

/** LevelDB has no error code for a full disk, so match the message. */
function isFull(error: unknown): boolean {
  if (!isError(error)) return false
  return /No space left on device|Disk quota exceeded|ENOSPC|EDQUOT/.test(error.message) || isFull(error.cause)
}

function keyOf(index: number): string {
  return `e${index.toString(16).padStart(16, '0')}`
}

/** Prefixes `content` with its CRC. */
function withCrc(content: Buffer): Buffer {
  const value = Buffer.allocUnsafe(4 + content.length)
  content.copy(value, 4)
  value.writeUInt32BE(crc32c(value, 4), 0)
  return value
}

function hasValidCrc(value: Buffer): boolean {
  return value.length >= 4 && crc32c(value, 4) === value.readUInt32BE(0)
}

function chained(content: Buffer, previousCrc: number): Buffer {
  const linked = Buffer.allocUnsafe(4 + content.length)
  linked.writeUInt32BE(previousCrc, 0)
  content.copy(linked, 4)
  return withCrc(linked)
}

function endOf(save: number, crc: number): Buffer {
  const value = Buffer.allocUnsafe(END_BYTES)
  value.writeUIntBE(save, 0, 6)
  value.writeUInt32BE(crc, 6)
  return value
}

export function encodeState(state: StateValue): Buffer {
  return Buffer.from(JSON.stringify(state))
}

/** Parses the stored state. Returns undefined if `bytes` is not a valid state of any version. */
export function decodeState(bytes: Buffer): StateValue | undefined {
  let value: unknown
  try {
    value = JSON.parse(bytes.toString('utf8'))
  } catch {
    return undefined
  }
  const { save, hardState, base, last, snapshotIndex, generation = 0 } = fieldsOf(value)
  const { term, vote, commit } = fieldsOf(hardState)
  const isValid =
    [save, term, vote, commit, snapshotIndex, generation].every(isCount) && isLink(base) && isLink(last) && base.index <= last.index
  return isValid ? (value as StateValue) : undefined
}

function isLink(value: unknown): value is Link {
  const { index, term, crc } = fieldsOf(value)
  return [index, term, crc].every(isCount)
}

function fieldsOf(value: unknown): Record<string, unknown> {
  return typeof value === 'object' && value !== null ? (value as Record<string, unknown>) : {}
}

function isCount(value: unknown): boolean {
  return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0
}
