/** Stores a group's offsets in the application's PostgreSQL database. */
import type { EventEmitter } from 'node:events'
import { TidemarkError } from '../../protocol/errors.ts'
import { type Duration, parseDuration } from '../../protocol/text/units.ts'
import type { GroupBatch, GroupMessage } from '../group/types.ts'
import { checkKnown } from '../known-options.ts'
import { Reject } from '../queue/reject.ts'
import { transact } from './claim.ts'
import { isContention, stateOf, transientCauseOf } from './postgres-errors.ts'
import {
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

/** The members that the store uses of a `Pool` from the `pg` package. */
export interface PostgresPool<Client extends PostgresClient = PostgresClient> {
  readonly totalCount: number
  readonly ending?: boolean
  /** Takes a connection from the pool. */
  connect(): Promise<Client>
  /** Never called. It mirrors the second overload in `pg`, without which TypeScript cannot infer `Client`. */
  connect(callback: never): unknown
}

/** The methods that the store uses of a `PoolClient` from the `pg` package. */
export interface PostgresClient {
  /** Runs one statement. */
  query(text: string, values?: unknown[]): Promise<{ readonly rows: readonly Record<string, unknown>[] }>
  /** Returns the connection to the pool, or closes it if `destroy` is true. */
  release(destroy?: boolean): void
  /** Adds a listener for connection errors. */
  on(event: 'error', listener: (error: Error) => void): unknown
  /** Removes a listener for connection errors. */
  off(event: 'error', listener: (error: Error) => void): unknown
}

/** The options of `postgresOffsets`. */
export interface PostgresOffsetsOptions {
  /** The name of the offsets table, which is created if it does not exist. Default `tidemark_offsets`. A dot does not select a schema. */
  readonly table?: string
  /** The schema of the table, which must exist. Default: the connection's `search_path`. */
  readonly schema?: string
  /**
   * How long a transaction may wait between two statements before PostgreSQL aborts it. This limits how long a stalled member's locks block
   * the partition's next owner. Default 30 s.
   */
  readonly idleTimeout?: Duration
}

/** An offset store in PostgreSQL. Pass it as the `offsets` option of a group consumer. */
export interface PostgresOffsetStore<Client extends PostgresClient = PostgresClient> extends DatabaseOffsetStore {
  /**
   * Calls `work` and stores the offset after the message or batch, in one database transaction. `work` must run its statements on `client`,
   * not on the pool. If it throws, the transaction is rolled back and the error is rethrown, unless a transient
   * database failure caused it.
   *
   * Resolves with true if this call is known to have committed, and with false if the records were already applied or will be redelivered.
   */
  transaction(records: GroupMessage<unknown, unknown> | GroupBatch<unknown, unknown>, work: (client: Client) => unknown): Promise<boolean>
}

/** PostgreSQL silently truncates longer identifiers. */
const NAME_BYTES_MAX = 63
const TIMEOUT_MAX_MS = 2 ** 31 - 1

/** How long a claim waits for a lock before it is retried. Longer waits behind a stalled member could occupy the whole pool. */
const CLAIM_LOCK_TIMEOUT_MS = 1000

/** The advisory lock that serializes table creation: "tidemark" in ASCII. Concurrent `CREATE TABLE IF NOT EXISTS` statements can fail. */
export const CREATION_LOCK = 0x746964656d61726bn

/** Creates an offset store on a connection pool. The application still owns the pool and ends it. */
export function postgresOffsets<Client extends PostgresClient = PostgresClient>(
  pool: PostgresPool<Client>,
  options: PostgresOffsetsOptions = {},
): PostgresOffsetStore<Client> {
  checkKnown(options, { table: true, schema: true, idleTimeout: true }, 'postgresOffsets')
  if (typeof pool?.connect !== 'function' || typeof pool.totalCount !== 'number')
    throw new TidemarkError('USAGE', 'postgresOffsets requires a Pool from the pg package, not a Client or a connection string')
  const schema = options.schema === undefined ? '' : `${quoteIdentifier(options.schema, 'schema', NAME_BYTES_MAX)}.`
  const name = schema + quoteIdentifier(options.table ?? TABLE_NAME_DEFAULT, 'table', NAME_BYTES_MAX)
  const idleTimeoutMs = Math.ceil(parseDuration(options.idleTimeout ?? '30s', 'idleTimeout'))
  if (idleTimeoutMs < 1 || idleTimeoutMs > TIMEOUT_MAX_MS) throw new TidemarkError('USAGE', 'idleTimeout must be between 1 ms and 24 days')
  const table = new PostgresTable(pool, name, idleTimeoutMs)
  return { [TABLE]: table, transaction: async (records, work) => transact(table, records, (change) => table.advance(change, work)) }
}

class PostgresTable<Client extends PostgresClient> implements OffsetTable {
  readonly #pool: PostgresPool<Client>
  readonly #name: string
  readonly #begin: string
  #created: Promise<void> | undefined

  constructor(pool: PostgresPool<Client>, name: string, idleTimeoutMs: number) {
    this.#pool = pool
    this.#name = name
    this.#begin = `BEGIN; SET LOCAL idle_in_transaction_session_timeout = ${idleTimeoutMs}`
  }

  async claim({ group, topic, topicId, partition, owner }: OffsetRow): Promise<bigint | null> {
    this.#created ??= this.#create().finally(() => (this.#created = undefined))
    await this.#created
    const { rows } = await this.#inTransaction(async (client) => {
      await client.query(`SET LOCAL lock_timeout = ${CLAIM_LOCK_TIMEOUT_MS}`)
      // The upsert waits for an open transaction of the previous owner, so it returns that transaction's outcome. Reading the offset as
      // text makes it exact, whatever type parsers the application has installed.
      return client.query(
        `INSERT INTO ${this.#name} (group_id, topic, topic_id, partition, owner) VALUES ($1, $2, $3, $4, $5)
         ON CONFLICT (group_id, topic_id, partition) DO UPDATE SET owner = excluded.owner RETURNING next_offset::text`,
        [group, topic, topicId, partition, owner],
      )
    })
    const offset = rows[0]?.['next_offset']
    return typeof offset === 'string' ? BigInt(offset) : null
  }

  advance(change: OffsetChange, work?: (client: Client) => unknown): Promise<void> {
    const { group, topicId, partition, owner, from, to } = change
    return this.#inTransaction(async (client) => {
      const { rows } = await client.query(
        `UPDATE ${this.#name} SET next_offset = $1
         WHERE group_id = $2 AND topic_id = $3 AND partition = $4 AND owner = $5 AND next_offset IS NOT DISTINCT FROM $6 RETURNING 1`,
        [String(to), group, topicId, partition, owner, from === null ? null : String(from)],
      )
      if (rows.length === 0) throw fencedError(change)
    }, work)
  }

  /** Creates the table unless it exists. The check comes first, so that a role without the CREATE privilege can use an existing table. */
  #create(): Promise<void> {
    return this.#inTransaction(async (client) => {
      const { rows } = await client.query('SELECT 1 WHERE to_regclass($1) IS NOT NULL', [this.#name])
      if (rows.length > 0) return
      await client.query(`SELECT pg_advisory_xact_lock(${CREATION_LOCK})`)
      await client.query(`CREATE TABLE IF NOT EXISTS ${this.#name} (
        group_id text NOT NULL, topic text NOT NULL, topic_id text NOT NULL, partition integer NOT NULL, next_offset bigint, owner text,
        PRIMARY KEY (group_id, topic_id, partition))`)
    })
  }

  transientErrorOf(error: unknown): StoreError | undefined {
    const cause = transientCauseOf(error)
    return cause && databaseError('PostgreSQL', cause, true)
  }

  /** Runs the store's own statements and then the application's in one transaction. */
  async #inTransaction<Result>(own: (client: Client) => Promise<Result>, work?: (client: Client) => unknown): Promise<Result> {
    const client = await this.#connect()
    const errors = new ClientErrors(client)
    let isOwnStatement = true
    try {
      await client.query(this.#begin)
      const result = await own(client)
      isOwnStatement = work === undefined
      await work?.(client)
      await commit(client, errors)
      return result
    } catch (error) {
      const transient = transientCauseOf(error) ?? transientCauseOf(errors.ofStatement)
      // Closing the connection also rolls back. ROLLBACK would wait behind a statement that has timed out only in the driver, and a
      // connection to a former primary must not return to the pool.
      if (!isContention(transient)) errors.ofConnection ??= transient
      if (errors.ofConnection === undefined) await client.query('ROLLBACK').catch((failure: unknown) => (errors.ofConnection ??= failure))
      if (error instanceof Reject) throw error
      const cause = transient ?? errors.ofConnection
      if (cause !== undefined) throw databaseError('PostgreSQL', cause, true)
      throw isOwnStatement && !(error instanceof StoreError) ? databaseError('PostgreSQL', error, false) : error
    } finally {
      client.release(errors.ofConnection !== undefined)
      errors.stop()
    }
  }

  async #connect(): Promise<Client> {
    try {
      return await this.#pool.connect()
    } catch (error) {
      throw databaseError('PostgreSQL', error, mayConnectLater(this.#pool, error))
    }
  }
}

/** An error without a SQLSTATE comes from the network. One with a SQLSTATE, such as a wrong password, comes from the server. */
export function mayConnectLater(pool: Pick<PostgresPool, 'ending'>, error: unknown): boolean {
  return (stateOf(error) === undefined || transientCauseOf(error) !== undefined) && pool.ending !== true
}

/** Observes the errors of a checked-out client, including those that the application catches or replaces with its own. */
class ClientErrors {
  /** Why the connection cannot be used again. */
  ofConnection: unknown
  /** The last error from the server, other than "current transaction is aborted". */
  ofStatement: unknown
  readonly stop: () => void

  constructor(client: PostgresClient & { readonly connection?: Partial<EventEmitter> }) {
    const onError = (error: unknown): void => void (this.ofConnection ??= error)
    const onErrorMessage = (error: unknown): void => {
      if (stateOf(error) !== '25P02') this.ofStatement = error
    }
    // A checked-out client emits `error` when its connection ends, which would crash the process without a listener.
    client.on('error', onError)
    client.connection?.on?.('errorMessage', onErrorMessage)
    this.stop = () => {
      client.off('error', onError)
      client.connection?.off?.('errorMessage', onErrorMessage)
    }
  }
}

/** A plain COMMIT reports success even if the transaction has failed or already ended. SAVEPOINT fails in both cases. */
async function commit(client: PostgresClient, errors: ClientErrors): Promise<void> {
  try {
    await client.query('SAVEPOINT tidemark_commit; COMMIT')
  } catch (error) {
    const state = stateOf(error)
    // Without a response, the outcome is unknown. The next claim waits for the row lock, and then reads the outcome.
    if (state === undefined) errors.ofConnection ??= error
    if (state === '25P01') throw endedTransactionError()
    if (state !== '25P02') throw error
    const advice = 'let the error propagate, or roll back to a savepoint'
    throw new StoreError(
      'USAGE',
      `the callback of \`offsets.transaction\` ignored a failed statement, which aborted the transaction; ${advice}`,
    )
  }
}
