/** An outbox in SQLite. Its writes are synchronous, so that no other work gets into the application's transaction. */
import { TidemarkError } from '../../protocol/errors.ts'
import { checkKnown } from '../known-options.ts'
import { failureOf, rollBack, type SqliteDatabase } from '../offset-stores/sqlite.ts'
import { reasonOf } from '../reason.ts'
import { outboxOf } from './outbox.ts'
import { BATCH_BYTES, databaseFailure, LISTED_ROWS_MAX, type NewRow, namesOf, type OutboxTable, type Row } from './table.ts'
import type { Outbox, OutboxOptions, OutboxStatus, RefusedRow } from './types.ts'

interface Statement {
  run(...parameters: unknown[]): { readonly changes: number | bigint }
  all(...parameters: unknown[]): object[]
}

const NOW_MS = "CAST(unixepoch('subsec') * 1000 AS INTEGER)"

/** Creates an outbox on an open SQLite database, which the relay uses. The application still owns the handle and closes it. */
export function sqliteOutbox(db: SqliteDatabase, options: OutboxOptions = {}): Outbox<SqliteDatabase, void> {
  checkKnown(options, { table: true, tm: true }, 'sqliteOutbox')
  const table = new SqliteTable(checked(db), options)
  return outboxOf(table, options, (client: SqliteDatabase, rowsOf, written) => {
    const rows = rowsOf()
    for (const row of rows) if (row instanceof Promise) row.catch(() => {})
    if (rows.some((row) => row instanceof Promise))
      throw new TidemarkError(
        'USAGE',
        'an outbox in SQLite needs synchronous codecs; encode the value before the transaction, and pass bytes',
      )
    table.insert(checked(client), rows as NewRow[])
    written()
  })
}

function checked(db: SqliteDatabase): SqliteDatabase {
  if (typeof db?.exec === 'function' && typeof db.prepare === 'function') return db
  throw new TidemarkError('USAGE', 'an outbox in SQLite requires a DatabaseSync from node:sqlite or a better-sqlite3 Database')
}

class SqliteTable implements OutboxTable {
  readonly name: string
  readonly #db: SqliteDatabase
  readonly #relay: string
  readonly #creation: string
  readonly #statements = new WeakMap<SqliteDatabase, Map<string, Statement>>()

  constructor(db: SqliteDatabase, options: OutboxOptions) {
    const { rows, relay, waiting, refused } = namesOf(options)
    this.name = rows
    this.#db = db
    this.#relay = relay
    this.#creation = `
      CREATE TABLE IF NOT EXISTS ${relay} (
        one INTEGER PRIMARY KEY CHECK (one = 1), id TEXT NOT NULL DEFAULT (lower(hex(randomblob(6)))), owner TEXT, batch TEXT, ids TEXT) STRICT;
      CREATE TABLE IF NOT EXISTS ${rows} (
        id INTEGER PRIMARY KEY AUTOINCREMENT, kind TEXT NOT NULL DEFAULT 'record', topic TEXT NOT NULL, key BLOB, value BLOB, options TEXT,
        created_at INTEGER NOT NULL DEFAULT (${NOW_MS}), error TEXT) STRICT;
      CREATE INDEX IF NOT EXISTS ${waiting} ON ${rows} (id) WHERE error IS NULL;
      CREATE INDEX IF NOT EXISTS ${refused} ON ${rows} (topic, key) WHERE error IS NOT NULL`
  }

  insert(db: SqliteDatabase, rows: readonly NewRow[]): void {
    const insert = ({ kind, topic, key, value, options }: NewRow): unknown =>
      this.#statement(`INSERT INTO ${this.name} (kind, topic, key, value, options) VALUES (?, ?, ?, ?, ?)`, db).run(
        kind,
        topic,
        key,
        value,
        options,
      )
    for (const row of rows)
      try {
        insert(row)
      } catch (error) {
        if (!reasonOf(error).includes('no such table')) throw error
        db.exec(this.#creation)
        insert(row)
      }
  }

  async create(): Promise<void> {
    this.#inTransaction(() => this.#db.exec(this.#creation))
  }

  async identity(): Promise<string> {
    const upsert = `INSERT INTO ${this.#relay} (one) VALUES (1) ON CONFLICT DO UPDATE SET one = 1 RETURNING 'sqlite.' || id`
    return this.#inTransaction(() => this.#all(upsert)[0]?.[0] as string)
  }

  async claim(owner: string): Promise<string | undefined> {
    const [row] = this.#durably(() => this.#all(`UPDATE ${this.#relay} SET owner = ? RETURNING batch`, owner))
    if (row === undefined) throw databaseFailure(this.#relay, 'its row was deleted; restart the relay', false)
    return (row[0] as string | null) ?? undefined
  }

  async next(limit: number): Promise<Row[]> {
    const select = `SELECT CAST(id AS TEXT), kind, topic, key, value, options, max(0, ${NOW_MS} - created_at) FROM ${this.name} WHERE id IN (
      SELECT id FROM (SELECT id, sum(size) OVER (ORDER BY id) - size AS bytes FROM (
        SELECT id, coalesce(length(key), 0) + coalesce(length(value), 0) + coalesce(length(options), 0) AS size FROM ${this.name} o
        WHERE error IS NULL AND NOT EXISTS (
          SELECT 1 FROM ${this.name} r WHERE r.error IS NOT NULL AND r.topic = o.topic AND r.key = o.key AND r.id < o.id)
        ORDER BY id LIMIT ?)) WHERE bytes < ${BATCH_BYTES}) ORDER BY id`
    return this.#inTransaction(() => this.#all(select, limit), 'DEFERRED').map(([id, kind, topic, key, value, options, ageMs]) => {
      return { id, kind, topic, key: bytesOf(key), value: bytesOf(value), options, ageMs: Number(ageMs) } as Row
    })
  }

  async begin(owner: string, batch: string, ids: readonly string[]): Promise<boolean> {
    const update = `UPDATE ${this.#relay} SET batch = ?, ids = ? WHERE owner = ? AND batch IS NULL`
    return this.#durably(() => this.#run(update, batch, `[${ids.join()}]`, owner) > 0)
  }

  async end(owner: string, isPublished: boolean): Promise<boolean> {
    const ids = `SELECT j.value FROM ${this.#relay} r, json_each(r.ids) j WHERE r.owner = ?`
    return this.#inTransaction(() => {
      if (isPublished) this.#run(`DELETE FROM ${this.name} WHERE id IN (${ids})`, owner)
      return this.#run(`UPDATE ${this.#relay} SET batch = NULL, ids = NULL WHERE owner = ?`, owner) > 0
    })
  }

  async refuse(owner: string, { id, topic }: Row, error: string, wholeTopic: boolean): Promise<void> {
    const update = `UPDATE ${this.name} SET error = ? WHERE ${wholeTopic ? 'topic' : 'id'} = ? AND error IS NULL
      AND EXISTS (SELECT 1 FROM ${this.#relay} WHERE owner = ?)`
    this.#inTransaction(() => this.#run(update, error, wholeTopic ? topic : id, owner))
  }

  async status(counts: boolean): Promise<OutboxStatus> {
    const from = `FROM ${this.name} WHERE error IS`
    const select = `SELECT (SELECT count(*) ${from} NULL AND ${counts}) AS waiting,
      (SELECT max(0, ${NOW_MS} - created_at) ${from} NULL ORDER BY id LIMIT 1) AS age, (SELECT count(*) ${from} NOT NULL) AS refused`
    const [waiting, lagMs, refused] = this.#inTransaction(() => this.#all(select)[0] ?? [], 'DEFERRED').map(Number)
    return { waiting, lagMs, refused } as OutboxStatus
  }

  async refused(): Promise<RefusedRow[]> {
    const select = `SELECT CAST(id AS TEXT), kind, topic, key, error FROM ${this.name} WHERE error IS NOT NULL ORDER BY id LIMIT ?`
    const rows = this.#inTransaction(() => this.#all(select, LISTED_ROWS_MAX), 'DEFERRED')
    return rows.map(([id, kind, topic, key, error]) => ({ id, kind, topic, key: bytesOf(key), error }) as RefusedRow)
  }

  async resolve(action: 'retry' | 'drop', ids: readonly string[] | undefined): Promise<number> {
    const change = action === 'retry' ? `UPDATE ${this.name} SET error = NULL` : `DELETE FROM ${this.name}`
    const selected = ids === undefined ? '? IS NULL' : 'id IN (SELECT CAST(value AS INTEGER) FROM json_each(?))'
    return this.#inTransaction(() => this.#run(`${change} WHERE error IS NOT NULL AND ${selected}`, ids ? JSON.stringify(ids) : null))
  }

  /** With `synchronous = NORMAL`, a power cut could lose the record of a batch that was published. */
  #durably<Result>(work: () => Result): Result {
    const level = this.#inTransaction(() => Number(this.#all('PRAGMA synchronous')[0]?.[0]), 'DEFERRED')
    if (level >= 2) return this.#inTransaction(work)
    this.#db.exec('PRAGMA synchronous = FULL')
    try {
      return this.#inTransaction(work)
    } finally {
      this.#db.exec(`PRAGMA synchronous = ${level}`)
    }
  }

  /** Fails transiently while the application has a transaction open on the handle, whose rows may still be rolled back. */
  #inTransaction<Result>(work: () => Result, mode = 'IMMEDIATE'): Result {
    try {
      this.#db.exec(`BEGIN ${mode}`)
      try {
        const result = work()
        this.#db.exec('COMMIT')
        return result
      } catch (error) {
        rollBack(this.#db)
        throw error
      }
    } catch (error) {
      throw databaseFailure(this.name, error, failureOf(error)?.retriable ?? reasonOf(error).includes('within a transaction'))
    }
  }

  /** The handle may return rows as objects or as arrays. */
  #all(sql: string, ...parameters: unknown[]): unknown[][] {
    return this.#statement(sql)
      .all(...parameters)
      .map(Object.values)
  }

  #run(sql: string, ...parameters: unknown[]): number {
    return Number(this.#statement(sql).run(...parameters).changes)
  }

  #statement(sql: string, db = this.#db): Statement {
    return this.#statements.getOrInsertComputed(db, () => new Map()).getOrInsertComputed(sql, () => db.prepare(sql) as unknown as Statement)
  }
}

function bytesOf(blob: unknown): Buffer | null {
  return blob === null ? null : Buffer.from(blob as Uint8Array)
}
