/** One interface to the real SQLite and PostgreSQL, so that the same tests run on both. */
import { createRequire } from 'node:module'
import { DatabaseSync } from 'node:sqlite'
import {
  type DatabaseOffsetStore,
  type GroupBatch,
  type GroupMessage,
  type PostgresClient,
  type PostgresOffsetsOptions,
  type PostgresPool,
  postgresOffsets,
  sqliteOffsets,
} from '../../../client/index.ts'

export type Records = GroupMessage<unknown, unknown> | GroupBatch<unknown, unknown>

export interface Pool extends PostgresPool, Pick<PostgresClient, 'query' | 'on'> {
  end(): Promise<void>
}

export interface Database {
  readonly offsets: DatabaseOffsetStore
  /** Inserts a row into `applied` for each record, in a transaction of the store. `then` runs at the end of that transaction. */
  apply(records: Records, then?: () => void): Promise<boolean>
  query(sql: string): Promise<readonly Record<string, unknown>[]>
  close(): Promise<void>
}

/** It has no unique constraint, so that a record that is applied twice shows as two rows. */
export const CREATE_APPLIED = 'CREATE TABLE applied (value text)'

export function valuesOf(records: Records): string[] {
  return ('messages' in records ? records.messages : [records]).map(({ value }) => String(value))
}

export async function appliedValues(database: Pick<Database, 'query'>): Promise<string[]> {
  return (await database.query('SELECT value FROM applied')).map(({ value }) => String(value)).sort()
}

export function loadPg(): { Pool: new (options: object) => Pool; Client: new () => object } {
  return createRequire(import.meta.url)('pg')
}

export function openPool(url: string, options: object = {}): Pool {
  const pool = new (loadPg().Pool)({ connectionString: url, ...options })
  pool.on('error', () => {})
  return pool
}

/** Opens a PostgreSQL URL or an SQLite file. */
export function openDatabase(location: string, options: PostgresOffsetsOptions = {}): Database {
  return location.startsWith('postgres:') ? openPostgres(location, options) : openSqlite(location, options)
}

function openSqlite(path: string, { table }: PostgresOffsetsOptions): Database {
  const db = new DatabaseSync(path, { timeout: 200 })
  db.exec('PRAGMA synchronous = OFF')
  const offsets = sqliteOffsets(db, table === undefined ? {} : { table })
  return {
    offsets,
    apply: async (records, then) =>
      offsets.transaction(records, () => {
        for (const value of valuesOf(records)) db.prepare('INSERT INTO applied VALUES (?)').run(value)
        then?.()
      }),
    query: async (sql) => db.prepare(sql).all(),
    close: async () => db.close(),
  }
}

function openPostgres(url: string, options: PostgresOffsetsOptions): Database {
  const pool = openPool(url)
  const offsets = postgresOffsets(pool, options)
  return {
    offsets,
    apply: (records, then) =>
      offsets.transaction(records, async (client) => {
        await client.query('INSERT INTO applied SELECT unnest($1::text[])', [valuesOf(records)])
        then?.()
      }),
    query: async (sql) => (await pool.query(sql)).rows,
    close: () => pool.end(),
  }
}
