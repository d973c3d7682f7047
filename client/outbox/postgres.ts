/** An outbox in PostgreSQL. Every operation is one request, so a frozen relay holds no lock, and a pooler may switch connections. */
import { TidemarkError } from '../../protocol/errors.ts'
import { argumentError } from '../arguments.ts'
import { checkKnown } from '../known-options.ts'
import { transientCauseOf } from '../offset-stores/postgres-errors.ts'
import { CREATION_LOCK, mayConnectLater, type PostgresClient, type PostgresPool } from '../offset-stores/postgres.ts'
import { quoteIdentifier } from '../offset-stores/table.ts'
import { outboxOf } from './outbox.ts'
import { BATCH_BYTES, databaseFailure, LISTED_ROWS_MAX, type NewRow, namesOf, type OutboxTable, type Row } from './table.ts'
import type { Outbox, OutboxOptions, OutboxStatus, RefusedRow } from './types.ts'

/**
 * The application's open transaction: a client of `pg`, or a function that runs a tagged template. The transaction of the `postgres` package
 * is such a function.
 */
export type PostgresTransaction =
  | { query(text: string, values?: unknown[]): PromiseLike<unknown> }
  | ((strings: TemplateStringsArray, ...values: string[]) => PromiseLike<unknown>)

/** The options of `postgresOutbox`. */
export interface PostgresOutboxOptions extends OutboxOptions {
  /** The schema of the tables, which must exist. Default: the connection's `search_path`. */
  readonly schema?: string | undefined
}

/** A statement without a response after this long is given up, with its connection. */
const QUERY_TIMEOUT_MS = 60_000

/** A batch whose record in the database was lost would be published again. */
const DURABLY = "CASE current_setting('synchronous_commit') WHEN 'off' THEN set_config('synchronous_commit', 'on', true) END"

/** The statistics of a table that fills and empties are always wrong. With them, the planner would scan it, and compile each poll for 0.7 s. */
const BY_INDEX = 'SET LOCAL jit = off; SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_sort = off;'

const AGE_MS = 'greatest(0, extract(epoch FROM clock_timestamp() - created_at) * 1000)::int8::text'

/** Creates an outbox on a `Pool` from the `pg` package. The application still owns the pool and ends it. */
export function postgresOutbox(pool: PostgresPool, options: PostgresOutboxOptions = {}): Outbox<PostgresTransaction, Promise<void>> {
  checkKnown(options, { table: true, schema: true, tm: true }, 'postgresOutbox')
  if (typeof pool?.connect !== 'function' || typeof pool.totalCount !== 'number')
    throw new TidemarkError('USAGE', 'postgresOutbox requires a Pool from the pg package, not a Client or a connection string')
  const table = new PostgresTable(pool, options)
  return outboxOf(table, options, async (client: PostgresTransaction, rows, written) => {
    // A row that is written through a pool, of `pg` or of `postgres`, would commit even if the application rolls back.
    if (typeof client === 'function' ? 'reserve' in client : typeof client?.query !== 'function' || 'totalCount' in client)
      throw argumentError(
        'the first argument',
        client,
        'the client of an open transaction, or a function that runs a tagged template in one',
      )
    const pending = rows()
    await table.insert(
      client,
      pending.some((row) => row instanceof Promise) ? await Promise.all(pending.map(async (row) => row)) : (pending as NewRow[]),
    )
    written()
  })
}

class PostgresTable implements OutboxTable {
  readonly name: string
  readonly #pool: PostgresPool
  readonly #relay: string
  readonly #creation: string
  #creating: Promise<void> | undefined
  #exists = false

  constructor(pool: PostgresPool, options: PostgresOutboxOptions) {
    const schema = options.schema === undefined ? '' : `${quoteIdentifier(options.schema, 'schema', 63)}.`
    const names = namesOf(options)
    this.#pool = pool
    this.name = schema + names.rows
    this.#relay = schema + names.relay
    // The check comes first, so that a role without the CREATE privilege can use existing tables.
    this.#creation = `IF to_regclass(${literal(this.name)}) IS NULL OR to_regclass(${literal(this.#relay)}) IS NULL THEN
      PERFORM pg_advisory_xact_lock(${CREATION_LOCK});
      CREATE TABLE IF NOT EXISTS ${this.#relay} (
        one boolean PRIMARY KEY DEFAULT true CHECK (one), id uuid NOT NULL DEFAULT gen_random_uuid(), owner text, batch text, ids bigint[]);
      BEGIN
        CREATE TABLE ${this.name} (
          id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, kind text NOT NULL DEFAULT 'record', topic text NOT NULL, key bytea,
          value bytea, options text, created_at timestamptz NOT NULL DEFAULT clock_timestamp(), error text);
        CREATE INDEX ${names.waiting} ON ${this.name} (id) WHERE error IS NULL;
        CREATE INDEX ${names.refused} ON ${this.name} (sha256(key)) WHERE error IS NOT NULL;
      EXCEPTION WHEN duplicate_table THEN END;
      END IF;`
  }

  /** The first writes create the tables in their own transaction. Waiting for another connection could deadlock a full pool. */
  async insert(client: PostgresTransaction, rows: readonly NewRow[]): Promise<void> {
    if (rows.length === 0) return
    const lists = rows.map(({ kind, topic, key, value, options }) => [
      kind,
      topic,
      key?.toString('base64'),
      value?.toString('base64'),
      options,
    ])
    const insert = `INSERT INTO ${this.name} (kind, topic, key, value, options)
      SELECT r->>0, r->>1, decode(r->>2, 'base64'), decode(r->>3, 'base64'), r->>4 FROM jsonb_array_elements(`
    const [given, order] = [JSON.stringify(lists), '::text::jsonb) WITH ORDINALITY AS given (r, n) ORDER BY n']
    if (this.#exists) await run(client, [insert, order], given)
    else {
      // With two statements, a write that is not awaited would insert its row after a rollback.
      await run(client, [block(`${this.#creation} ${insert}${literal(given)}${order};`)])
      this.create().catch(() => {})
    }
  }

  create(): Promise<void> {
    this.#creating ??= this.#query(block(this.#creation))
      .then(() => void (this.#exists = true))
      .finally(() => (this.#creating = undefined))
    return this.#creating
  }

  /** A database that was made from a template has the same id under another name. */
  async identity(): Promise<string> {
    const [row] = await this.#query(`INSERT INTO ${this.#relay} DEFAULT VALUES ON CONFLICT (one) DO UPDATE SET one = true
      RETURNING current_database() || '.' || left(id::text, 13) AS name, ${DURABLY}`)
    return row?.['name'] as string
  }

  async claim(owner: string): Promise<string | undefined> {
    const [row] = await this.#query(`UPDATE ${this.#relay} SET owner = $1 RETURNING batch, ${DURABLY}`, [owner])
    if (row === undefined) throw databaseFailure(this.#relay, 'its row was deleted; restart the relay', false)
    return row['batch'] ?? undefined
  }

  async next(limit: number): Promise<Row[]> {
    const rows = await this.#query(`${BY_INDEX}
      SELECT id::text, kind, topic, encode(key, 'base64') AS key, encode(value, 'base64') AS value, options, ${AGE_MS} AS age FROM (
        SELECT *, sum(coalesce(length(key), 0) + coalesce(length(value), 0) + coalesce(octet_length(options), 0))
          OVER (ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bytes FROM (
          SELECT * FROM ${this.name} o WHERE error IS NULL AND (NOT EXISTS (SELECT FROM ${this.name} WHERE error IS NOT NULL) OR NOT EXISTS (
            SELECT FROM ${this.name} r WHERE r.error IS NOT NULL AND sha256(r.key) = sha256(o.key) AND r.topic = o.topic AND r.id < o.id))
          ORDER BY id LIMIT ${limit}) oldest) sized
      WHERE coalesce(bytes, 0) < ${BATCH_BYTES} ORDER BY sized.id`)
    return rows.map(({ id, kind, topic, key, value, options, age }) => {
      return { id, kind, topic, key: bytesOf(key), value: bytesOf(value), options, ageMs: Number(age) } as Row
    })
  }

  async begin(owner: string, batch: string, ids: readonly string[]): Promise<boolean> {
    const update = `UPDATE ${this.#relay} SET batch = $2, ids = $3 WHERE owner = $1 AND batch IS NULL RETURNING ${DURABLY}`
    return (await this.#query(update, [owner, batch, `{${ids.join()}}`])).length > 0
  }

  /** It need not be durable, because a successor would repeat it, and the next `begin` makes it so. */
  async end(owner: string, isPublished: boolean): Promise<boolean> {
    const statement = `WITH old AS (SELECT ids FROM ${this.#relay} WHERE owner = $1 FOR UPDATE),
      published AS (DELETE FROM ${this.name} WHERE ${isPublished} AND id = ANY ((SELECT ids FROM old)::bigint[]))
      UPDATE ${this.#relay} SET batch = NULL, ids = NULL FROM old RETURNING set_config('synchronous_commit', 'off', true)`
    return (await this.#query(statement, [owner])).length > 0
  }

  async refuse(owner: string, { id, topic }: Row, error: string, wholeTopic: boolean): Promise<void> {
    const update = `UPDATE ${this.name} SET error = $2 WHERE ${wholeTopic ? 'topic' : 'id'} = $3 AND error IS NULL
      AND EXISTS (SELECT FROM ${this.#relay} WHERE owner = $1 FOR UPDATE)`
    await this.#query(update, [owner, error, wholeTopic ? topic : id])
  }

  async status(counts: boolean): Promise<OutboxStatus> {
    const from = `FROM ${this.name} WHERE error IS`
    const [row] = await this.#query(`${BY_INDEX} SELECT (SELECT count(*)::text ${from} NULL AND ${counts}) AS waiting,
      (SELECT ${AGE_MS} ${from} NULL ORDER BY id LIMIT 1) AS age, (SELECT count(*)::text ${from} NOT NULL) AS refused`)
    return { waiting: Number(row?.['waiting']), lagMs: Number(row?.['age']), refused: Number(row?.['refused']) }
  }

  async refused(): Promise<RefusedRow[]> {
    const rows = await this.#query(`SELECT id::text, kind, topic, encode(key, 'base64') AS key, error FROM ${this.name} o
      WHERE error IS NOT NULL ORDER BY o.id LIMIT ${LISTED_ROWS_MAX}`)
    return rows.map((row) => ({ ...row, key: bytesOf(row['key']) }) as RefusedRow)
  }

  async resolve(action: 'retry' | 'drop', ids: readonly string[] | undefined): Promise<number> {
    const change = action === 'retry' ? `UPDATE ${this.name} SET error = NULL` : `DELETE FROM ${this.name}`
    const statement = `WITH changed AS (${change} WHERE error IS NOT NULL AND ($1::bigint[] IS NULL OR id = ANY ($1)) RETURNING 1)
      SELECT count(*)::text FROM changed`
    return Number((await this.#query(statement, [ids ?? null]))[0]?.['count'])
  }

  /** Returns the rows of the last statement. All columns are read as text, whatever type parsers the application has installed. */
  async #query(text: string, values: unknown[] = []): Promise<Record<string, string | null>[]> {
    let client: PostgresClient
    try {
      client = await this.#pool.connect()
    } catch (error) {
      throw databaseFailure(this.name, error, mayConnectLater(this.#pool, error))
    }
    let isBroken = false
    const onError = (): void => void (isBroken = true)
    client.on('error', onError)
    try {
      const results = await client.query({ text, values, query_timeout: QUERY_TIMEOUT_MS } as never)
      return [results].flat().at(-1)?.rows as never
    } catch (error) {
      isBroken ||= transientCauseOf(error) !== undefined
      throw databaseFailure(this.name, error, isBroken)
    } finally {
      client.release(isBroken)
      client.off('error', onError)
    }
  }
}

/** Runs a statement that has a parameter between its strings, if it has two. */
function run(client: PostgresTransaction, strings: readonly string[], ...values: string[]): PromiseLike<unknown> {
  return typeof client === 'function'
    ? client(Object.assign([...strings], { raw: strings }), ...values)
    : client.query(strings.join('$1'), values)
}

function block(statements: string): string {
  return `DO ${literal(`BEGIN ${statements} END`)}`
}

function literal(text: string): string {
  return `E'${text.replaceAll(/['\\]/g, '$&$&')}'`
}

function bytesOf(base64: string | null | undefined): Buffer | null {
  return typeof base64 === 'string' ? Buffer.from(base64, 'base64') : null
}
