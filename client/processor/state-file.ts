/**
 * The local copy of one partition's state, in SQLite. It is only a cache of the changelog, and always has a transaction open.
 *
 * In a large file, each changed entry is on a page of its own. The table `updates` therefore collects the new bytes of small entries. Once it
 * is full, each commit moves a range of its ids to `entries`, where they share pages.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite'
import { TidemarkError } from '../../protocol/errors.ts'
import { reasonOf } from '../reason.ts'

export interface SqliteFiles {
  open(path: string): DatabaseSync
  remove(path: string): void
}

export interface Entry {
  readonly id: string
  /** When the entry is passed to a handler. Null if never. */
  readonly dueMs: number | null
  readonly bytes: Buffer
}

const SCHEMA = `
  PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
  PRAGMA cache_size = -16384; PRAGMA wal_autocheckpoint = 8192; PRAGMA journal_size_limit = 67108864;
  BEGIN EXCLUSIVE;
  CREATE TABLE IF NOT EXISTS entries (id TEXT PRIMARY KEY, dueMs REAL, bytes BLOB) WITHOUT ROWID;
  CREATE INDEX IF NOT EXISTS due ON entries (dueMs) WHERE dueMs IS NOT NULL;
  CREATE TABLE IF NOT EXISTS updates (id TEXT PRIMARY KEY, bytes BLOB) WITHOUT ROWID;
  CREATE VIEW IF NOT EXISTS latest AS
    SELECT e.id, dueMs, iif(u.id IS NULL, e.bytes, u.bytes) AS bytes FROM entries e LEFT JOIN updates u ON u.id = e.id`

const STATEMENTS = {
  get: 'SELECT dueMs, bytes FROM latest WHERE id = ?',
  put: 'INSERT INTO entries VALUES (?, ?, ?) ON CONFLICT DO UPDATE SET dueMs = excluded.dueMs, bytes = excluded.bytes',
  update: 'UPDATE entries SET bytes = ? WHERE id = ?',
  delete: 'DELETE FROM entries WHERE id = ?',
  range: 'SELECT * FROM latest WHERE id >= ? AND id < ? ORDER BY id LIMIT ?',
  firstDue: 'SELECT * FROM latest WHERE dueMs IS NOT NULL ORDER BY dueMs, id LIMIT 1',
  addUpdate: 'INSERT OR IGNORE INTO updates VALUES (?, ?)',
  changeUpdate: 'UPDATE updates SET bytes = ? WHERE id = ?',
  deleteUpdate: 'DELETE FROM updates WHERE id = ?',
  countUpdates: 'SELECT count(*) AS count FROM updates',
  endOfUpdates: 'SELECT max(id) AS id FROM (SELECT id FROM updates WHERE id > ? ORDER BY id LIMIT ?)',
  // Each update has an entry. This form visits only those, and is faster than UPDATE.
  applyUpdates: `INSERT INTO entries SELECT id, NULL, bytes FROM updates WHERE id > ? AND id <= ?
    ON CONFLICT DO UPDATE SET bytes = excluded.bytes`,
  deleteUpdates: 'DELETE FROM updates WHERE id > ? AND id <= ?',
  size: 'SELECT (page_count - freelist_count) * page_size AS size FROM pragma_page_count, pragma_freelist_count, pragma_page_size',
}

/** A file collects updates if it has more bytes than `fileBytes`. It keeps `count` of them, with at most `entryBytes` each. */
const UPDATE_LIMITS = { fileBytes: 48 * 1024 * 1024, count: 400_000, entryBytes: 256 }

const [BUSY, CORRUPT, NOT_A_DATABASE] = [5, 11, 26]

export class StateFile {
  readonly #files: SqliteFiles
  readonly #path: string
  readonly #db: DatabaseSync
  readonly #statements: Record<keyof typeof STATEMENTS, StatementSync>
  readonly #limits: typeof UPDATE_LIMITS
  #updateCount: number
  /** The last id that was moved from `updates`. */
  #movedId = ''
  #isLarge: boolean

  /** Replaces a damaged file. While another process has the file, as a frozen former owner does, it uses a temporary one. */
  static open(files: SqliteFiles, path: string, limits = UPDATE_LIMITS): StateFile {
    try {
      return new StateFile(files, path, limits)
    } catch (error) {
      if (resultCodeOf(error) === BUSY) return new StateFile(files, '', limits)
      if (!isDamage(error)) throw fileError(path, error)
      files.remove(path)
      return new StateFile(files, path, limits)
    }
  }

  private constructor(files: SqliteFiles, path: string, limits: typeof UPDATE_LIMITS) {
    this.#limits = limits
    this.#files = files
    this.#path = path
    this.#db = files.open(path)
    try {
      this.#db.exec(SCHEMA)
      this.#statements = Object.fromEntries(Object.entries(STATEMENTS).map(([name, sql]) => [name, this.#db.prepare(sql)])) as never
      this.#updateCount = this.#statements.countUpdates.get()?.['count'] as number
      this.#isLarge = this.sizeBytes > limits.fileBytes
    } catch (error) {
      this.#db.close()
      throw error
    }
  }

  get sizeBytes(): number {
    return this.#statements.size.get()?.['size'] as number
  }

  get(id: string): Entry | undefined {
    const row = this.#statements.get.get(id)
    return row && { id, dueMs: row['dueMs'] as number | null, bytes: bufferOf(row['bytes']) }
  }

  /** Null deletes the entry. */
  put(id: string, dueMs: number | null, bytes: Buffer | null): void {
    this.#deleteUpdate(id)
    if (bytes === null) this.#statements.delete.run(id)
    else this.#statements.put.run(id, dueMs, bytes)
  }

  /** Cheaper than `put` for an entry that exists and keeps its due time. */
  update(id: string, bytes: Buffer): void {
    const { update, addUpdate, changeUpdate } = this.#statements
    if (!this.#isLarge || id.length + bytes.length > this.#limits.entryBytes) {
      this.#deleteUpdate(id)
      update.run(bytes, id)
    } else if (addUpdate.run(id, bytes).changes > 0) this.#updateCount++
    else changeUpdate.run(bytes, id)
  }

  /** The first entries whose ids are at least `from` and below `to`. A `limit` of -1 selects all. */
  range(from: string, to: string, limit: number): Entry[] {
    return this.#statements.range.all(from, to, limit).map(entryOf)
  }

  firstDue(): Entry | undefined {
    const row = this.#statements.firstDue.get()
    return row && entryOf(row)
  }

  clear(): void {
    this.#db.exec('DELETE FROM entries; DELETE FROM updates')
    this.#updateCount = 0
  }

  commit(): void {
    const { endOfUpdates, applyUpdates, deleteUpdates } = this.#statements
    while (this.#updateCount > this.#limits.count) {
      const end = (endOfUpdates.get(this.#movedId, this.#updateCount - this.#limits.count)?.['id'] ?? '') as string
      applyUpdates.run(this.#movedId, end)
      this.#updateCount -= Number(deleteUpdates.run(this.#movedId, end).changes)
      this.#movedId = end
    }
    this.#db.exec('COMMIT; BEGIN')
    this.#isLarge ||= this.sizeBytes > this.#limits.fileBytes
  }

  /** Discards the changes since the last commit. With an error that shows damage, it deletes the file. */
  close(error?: unknown): void {
    if (this.#db.isOpen) this.#db.close()
    if (isDamage(error) && this.#path !== '') this.#files.remove(this.#path)
  }

  #deleteUpdate(id: string): void {
    if (this.#updateCount > 0) this.#updateCount -= Number(this.#statements.deleteUpdate.run(id).changes)
  }
}

export function isDamage(error: unknown): boolean {
  return resultCodeOf(error) === CORRUPT || resultCodeOf(error) === NOT_A_DATABASE
}

function fileError(path: string, cause: unknown): TidemarkError {
  return new TidemarkError('USAGE', `the state file ${path} cannot be used: ${reasonOf(cause)}; check the option directory`, { cause })
}

function resultCodeOf(error: unknown): number {
  return Number((error as { readonly errcode?: number } | undefined)?.errcode) & 0xff
}

function entryOf({ id, dueMs, bytes }: Record<string, unknown>): Entry {
  return { id, dueMs, bytes: bufferOf(bytes) } as Entry
}

/** SQLite may store empty bytes as null. */
function bufferOf(blob: unknown): Buffer {
  const { buffer, byteOffset, byteLength } = (blob ?? new Uint8Array()) as Uint8Array
  return Buffer.from(buffer, byteOffset, byteLength)
}
