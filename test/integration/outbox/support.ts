/** One interface to an outbox in the real SQLite and PostgreSQL. */
import { DatabaseSync } from 'node:sqlite'
import { Pool } from 'pg'
import { type Outbox, postgresOutbox, type PostgresOutboxOptions, sqliteOutbox, type Tidemark } from '../../../client/index.ts'

export interface Application {
  readonly outbox: Outbox<never, unknown>
  /** Commits what `work` writes, unless it throws. */
  transaction(work: (client: never) => unknown): Promise<void>
  query(sql: string): Promise<unknown>
  close(): Promise<void>
}

/** Opens a PostgreSQL URL or an SQLite file. */
export function openApplication(place: string, options: PostgresOutboxOptions = {}): Application {
  if (!place.startsWith('postgres:')) {
    const db = new DatabaseSync(place, { timeout: 1000 })
    db.exec('PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF')
    const query = async (sql: string) => db.exec(sql)
    const transaction = (work: (client: never) => unknown) => inTransaction(query, () => work(db as never))
    return { outbox: sqliteOutbox(db, options), transaction, query, close: async () => db.close() }
  }
  const pool = new Pool({ connectionString: place }).on('error', () => {})
  const transaction: Application['transaction'] = async (work) => {
    const client = await pool.connect()
    await inTransaction(client.query.bind(client), () => work(client as never)).finally(() => client.release())
  }
  return { outbox: postgresOutbox(pool, options), transaction, query: (sql) => pool.query(sql), close: () => pool.end() }
}

async function inTransaction(query: (sql: string) => Promise<unknown>, work: () => unknown): Promise<void> {
  await query('BEGIN')
  try {
    await work()
    await query('COMMIT')
  } catch (error) {
    await query('ROLLBACK')
    throw error
  }
}

/** The committed records of a topic, as `KEY=VALUE`. */
export function recordsOf(tm: Tidemark, name: string): Promise<string[]> {
  return Array.fromAsync(tm.consumer(name, { start: 'earliest', end: 'now' }), ({ key, value }) => `${String(key)}=${String(value)}`)
}
