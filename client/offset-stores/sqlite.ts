/** Stores a group's offsets in the application's SQLite database. */
import { isPromise } from 'node:util/types'
import { TidemarkError } from '../../protocol/errors.ts'
import type { GroupBatch, GroupMessage } from '../group/types.ts'
import { checkKnown } from '../known-options.ts'
import { Reject } from '../queue/reject.ts'
import { reasonOf } from '../reason.ts'
import { transact } from './claim.ts'
import {
  causesOf,
  type DatabaseOffsetStore,
  databaseError,
  endedTransactionError,
  fencedError,
  type OffsetChange,
  type OffsetRow,
  type OffsetTable,
  quoteIdentifier,
  StoreError,
  TABLE,
  TABLE_NAME_DEFAULT,
} from './table.ts'

/** The methods that the store uses of a `DatabaseSync` from `node:sqlite`, or of a better-sqlite3 `Database`. */
export interface SqliteDatabase {
  /** Runs SQL that returns no rows. */
  exec(sql: string): unknown
  /** Compiles a statement. */
  prepare(sql: string): SqliteStatement
}

interface SqliteStatement {
  /** Runs the statement, and returns its first row. */
  get(...parameters: (string | number | bigint | null)[]): unknown
}

/** The options of `sqliteOffsets`. */
export interface SqliteOffsetsOptions {
  /** The name of the offsets table, which is created if it does not exist. Default `tidemark_offsets`. */
  readonly table?: string
}

/** Any value except a promise. */
type Synchronous = void | null | boolean | number | bigint | string | (object & { readonly then?: never })

/** An offset store in SQLite. Pass it as the `offsets` option of a group consumer. */
export interface SqliteOffsetStore extends DatabaseOffsetStore {
  /**
   * Calls `work`, which must be synchronous, and stores the offset after the message or batch, in one database transaction. If `work`
   * throws, the transaction is rolled back and the error is rethrown, unless a failure of the database caused it.
   *
   * Returns true if this call committed. Returns false if the records were already applied or will be redelivered.
   */
  transaction(records: GroupMessage<unknown, unknown> | GroupBatch<unknown, unknown>, work: () => Synchronous): boolean
}

const NAME_BYTES_MAX = 1024

/** Creates an offset store on an open SQLite database. The application still owns the handle and closes it. */
export function sqliteOffsets(db: SqliteDatabase, options: SqliteOffsetsOptions = {}): SqliteOffsetStore {
  checkKnown(options, { table: true }, 'sqliteOffsets')
  if (typeof db?.exec !== 'function' || typeof db.prepare !== 'function')
    throw new TidemarkError('USAGE', 'sqliteOffsets requires a DatabaseSync from node:sqlite or a better-sqlite3 Database')
  const table = new SqliteTable(db, quoteIdentifier(options.table ?? TABLE_NAME_DEFAULT, 'table', NAME_BYTES_MAX))
  return { [TABLE]: table, transaction: (records, work) => transact(table, records, (change) => table.advance(change, work)) as boolean }
}

class SqliteTable implements OffsetTable {
  readonly #db: SqliteDatabase
  readonly #name: string
  #update: SqliteStatement | undefined

  constructor(db: SqliteDatabase, name: string) {
    this.#db = db
    this.#name = name
  }

  claim({ group, topic, topicId, partition, owner }: OffsetRow): bigint | null {
    const row = this.#inTransaction(() => {
      this.#db.exec(`CREATE TABLE IF NOT EXISTS ${this.#name} (
        group_id TEXT NOT NULL, topic TEXT NOT NULL, topic_id TEXT NOT NULL, partition INTEGER NOT NULL, next_offset INTEGER, owner TEXT,
        PRIMARY KEY (group_id, topic_id, partition)) STRICT`)
      // Reading the offset as text makes it exact, whatever the integer settings of the handle.
      const upsert = this.#db.prepare(`INSERT INTO ${this.#name} (group_id, topic, topic_id, partition, owner) VALUES (?, ?, ?, ?, ?)
        ON CONFLICT (group_id, topic_id, partition) DO UPDATE SET owner = excluded.owner RETURNING CAST(next_offset AS TEXT)`)
      return upsert.get(group, topic, topicId, partition, owner) as Record<string, string | null>
    })
    // The handle may return rows as objects or as arrays.
    const [offset = null] = Object.values(row)
    return offset === null ? null : BigInt(offset)
  }

  advance(change: OffsetChange, work?: () => unknown): void {
    const { group, topicId, partition, owner, from, to } = change
    if (Object.prototype.toString.call(work) === '[object AsyncFunction]') throw asynchronousError()
    this.#inTransaction(() => {
      this.#update ??= this.#db.prepare(`UPDATE ${this.#name} SET next_offset = ?
        WHERE group_id = ? AND topic_id = ? AND partition = ? AND owner = ? AND next_offset IS ? RETURNING 1`)
      if (this.#update.get(to, group, topicId, partition, owner, from) === undefined) throw fencedError(change)
    }, work)
  }

  transientErrorOf(error: unknown): StoreError | undefined {
    const failure = failureOf(error)
    return failure?.retriable === true ? failure : undefined
  }

  /** Runs the store's own statements and then the application's in one transaction. */
  #inTransaction<Result>(own: () => Result, work?: () => unknown): Result {
    this.#begin(work !== undefined)
    let isOwnStatement = true
    try {
      const result = own()
      isOwnStatement = work === undefined
      rejectPromise(work?.())
      this.#db.exec('COMMIT')
      return result
    } catch (error) {
      rollBack(this.#db)
      if (error instanceof StoreError || error instanceof Reject) throw error
      if (reasonOf(error).includes('no transaction is active')) throw endedTransactionError()
      throw failureOf(error) ?? (isOwnStatement ? databaseError('SQLite', error, false) : error)
    }
  }

  #begin(isFromHandler: boolean): void {
    try {
      this.#db.exec('BEGIN IMMEDIATE')
    } catch (error) {
      const isNested = reasonOf(error).includes('within a transaction')
      if (isNested && isFromHandler)
        throw new StoreError('USAGE', '`offsets.transaction` was called while the SQLite handle had an open transaction')
      // A claim or checkpoint can run at any time, so it must wait for the application's own transaction to end.
      throw failureOf(error) ?? databaseError('SQLite', error, isNested)
    }
  }
}

export function rollBack(db: SqliteDatabase): void {
  try {
    db.exec('ROLLBACK')
  } catch {
    // Some errors roll the transaction back automatically.
  }
}

function rejectPromise(result: unknown): void {
  if (typeof (result as Partial<PromiseLike<unknown>> | null | undefined)?.then !== 'function') return
  // The usage error is reported instead. A later rejection must not crash the process.
  if (isPromise(result)) result.catch(() => {})
  throw asynchronousError()
}

function asynchronousError(): StoreError {
  const advice = 'await other work before the transaction'
  return new StoreError('USAGE', `the callback of \`offsets.transaction\` must be synchronous with SQLite; ${advice}`)
}

/** SQLite's result codes for failures of the database, as opposed to those of a statement. */
const FAILURES = [
  { number: 5, name: 'BUSY', isTransient: true },
  { number: 6, name: 'LOCKED', isTransient: true },
  { number: 7, name: 'NOMEM', isTransient: true },
  { number: 8, name: 'READONLY', isTransient: false },
  { number: 10, name: 'IOERR', isTransient: false },
  { number: 11, name: 'CORRUPT', isTransient: false },
  { number: 13, name: 'FULL', isTransient: true },
  { number: 14, name: 'CANTOPEN', isTransient: true },
  { number: 15, name: 'PROTOCOL', isTransient: true },
]

/** Finds a failure of the database in an error or its causes. `node:sqlite` reports result codes as numbers, and better-sqlite3 as names. */
export function failureOf(error: unknown): StoreError | undefined {
  for (const cause of causesOf(error)) {
    const { code, errcode } = cause
    const failure =
      code === 'ERR_SQLITE_ERROR'
        ? FAILURES.find(({ number }) => number === (Number(errcode) & 0xff))
        : FAILURES.find(({ name }) => typeof code === 'string' && code.startsWith(`SQLITE_${name}`))
    if (failure !== undefined) return databaseError('SQLite', cause, failure.isTransient)
  }
  return undefined
}
