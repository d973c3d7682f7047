/** Transient failures of PostgreSQL, PgBouncer and SQLite: a healthy record is applied once, and is not dead-lettered. */
import { createRequire } from 'node:module'
import { DatabaseSync } from 'node:sqlite'
import { beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import {
  type DatabaseOffsetStore,
  type GroupMessage,
  type PostgresClient,
  postgresOffsets,
  Reject,
  sqliteOffsets,
  type Tidemark,
} from '../../../client/index.ts'
import { startTidemark } from '../../../testing/index.ts'
import { TcpProxy } from '../tcp-proxy.ts'
import { openPool, type Pool } from './databases.ts'
import { PGBOUNCER_MISSING, POSTGRES_MISSING, type PostgresServer, startPgBouncer, startPostgres } from '../../support/postgres-server.ts'

type Query = (text: string) => Promise<unknown>

// Drizzle's type declarations require those of every driver that it supports.
const { drizzle } = createRequire(import.meta.url)('drizzle-orm/node-postgres') as { drizzle: (client: object) => { execute: Query } }

const DRIVERS = {
  pg: (client: PostgresClient, text: string) => client.query(text),
  Drizzle: async (client: PostgresClient, text: string) => drizzle(client).execute(text),
}

let tm: Tidemark
let postgres: PostgresServer | undefined
let testCount = 0
/** The name of the test's topic, group and table. The topic has the records `a` and `b`. */
let name: string
/** The messages of process warnings and `lost` events. */
let reports: string[]

beforeAll(async () => {
  const node = await startTidemark({ config: { groups: { heartbeatIntervalMs: 100, offsetsPartitions: 1 } } })
  tm = await node.connect()
  postgres = await startPostgres()
  return () => Promise.all([node.close(), postgres?.close()])
})

beforeEach(async () => {
  name = `t${++testCount}`
  reports = []
  await tm.admin.createTopic(name, { partitions: 1 })
  await tm.producer().send(name, [{ value: 'a' }, { value: 'b' }])
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation((warning) => void reports.push(String(warning)))
  return () => warn.mockRestore()
})

function consume(offsets: DatabaseOffsetStore, handler: (message: GroupMessage<Buffer, Buffer>) => unknown, stallTimeout = 900_000) {
  const member = tm.consumer(name, { group: name, start: 'earliest', delivery: 'effectively-once', offsets, stallTimeout })
  member.on('lost', ({ error }) => void reports.push(error.message))
  onTestFinished(() => member.close())
  const running = member.run(
    async (message) => {
      await handler(message)
    },
    { onFailure: 'dead-letter' },
  )
  running.catch(() => {})
  return running
}

async function untilReported(text: string): Promise<void> {
  await expect.poll(() => reports.join('\n')).toContain(text)
}

async function deadLetters(): Promise<string> {
  const topic = `${name}.${name}.dead`
  if (!(await tm.admin.listTopics()).some((other) => other.name === topic)) return ''
  return (await Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }), ({ value }) => String(value))).join('')
}

describe('PostgreSQL', () => {
  let admin: Pool
  let url: string

  beforeEach(async (context) => {
    url = postgres?.url ?? context.skip(POSTGRES_MISSING)
    admin = poolOf()
    await admin.query(`CREATE TABLE ${name} (value text)`)
  })

  function poolOf(at = url, options = {}): Pool {
    const pool = openPool(at, options)
    onTestFinished(() => pool.end())
    return pool
  }

  async function proxied(options = {}) {
    const at = new URL(url)
    const proxy = await TcpProxy.start(Number(at.port))
    onTestFinished(() => proxy.close())
    at.port = String(proxy.port)
    return { proxy, pool: poolOf(at.href, options) }
  }

  /** Runs the statement in a transaction, and returns a function that closes its connection. */
  async function hold(statement: string, pool = admin): Promise<() => void> {
    const client = await pool.connect()
    const released = Promise.withResolvers<void>()
    void released.promise.then(() => client.release(true))
    onTestFinished(() => released.resolve())
    await client.query(`BEGIN; ${statement}`)
    return released.resolve
  }

  /** Consumes the topic. Each transaction inserts the value and calls `then` with the number of transactions so far. */
  function start(pool: Pool, then: (query: Query, count: number) => unknown = () => {}, driver: keyof typeof DRIVERS = 'pg') {
    const offsets = postgresOffsets(pool)
    let count = 0
    return consume(offsets, (message) =>
      offsets.transaction(message, async (client) => {
        const query: Query = (text) => DRIVERS[driver](client, text)
        await query(`INSERT INTO ${name} VALUES ('${String(message.value)}')`)
        await then(query, ++count)
      }),
    )
  }

  async function applied(): Promise<string> {
    return (await admin.query(`SELECT value FROM ${name} ORDER BY value`)).rows.map(({ value }) => String(value)).join('')
  }

  async function expectResult(values = 'ab', dead = ''): Promise<void> {
    await expect.poll(applied).toContain('b')
    expect([await applied(), await deadLetters()]).toEqual([values, dead])
  }

  const TIME_OUT = 'SET LOCAL statement_timeout = 10; SELECT pg_sleep(600)'

  describe.each(['pg', 'Drizzle'] as const)('with %s', (driver) => {
    it('retries after statement_timeout, and reports the cause without the statement', async () => {
      void start(poolOf(), (query, count) => count === 1 && query(TIME_OUT), driver)
      await expectResult()
      expect(reports).toContain('the PostgreSQL offset store failed: canceling statement due to statement timeout')
    })

    it('retries after query_timeout, even if the statement then succeeds', async () => {
      const release = await hold('SELECT pg_advisory_xact_lock(1)')
      void start(poolOf(url, { query_timeout: 500 }), (query) => query('SELECT pg_advisory_xact_lock(1)').finally(release), driver)
      await expectResult()
      await untilReported('Query read timeout')
    })

    it('retries the loser of a deadlock', async () => {
      const other = await admin.connect()
      onTestFinished(() => other.release(true))
      await other.query("BEGIN; SET LOCAL deadlock_timeout = '1h'; SELECT pg_advisory_xact_lock(2)")
      const deadlock = async (query: Query): Promise<void> => {
        const waiting = other.query(`LOCK TABLE ${name}; COMMIT`)
        const waiters = `SELECT 1 FROM pg_locks WHERE relation = '${name}'::regclass AND NOT granted`
        await expect.poll(async () => (await admin.query(waiters)).rows).not.toEqual([])
        await Promise.all([query('SELECT pg_advisory_xact_lock(2)'), waiting])
      }
      void start(poolOf(), (query, count) => count === 1 && deadlock(query), driver)
      await expectResult()
      await untilReported('deadlock detected')
    })

    it('dead-letters a record that violates a constraint, only once although the next record is retried', async () => {
      await admin.query(`ALTER TABLE ${name} ADD CHECK (value <> 'a')`)
      void start(poolOf(), (query, count) => count === 1 && query(TIME_OUT), driver)
      await expectResult('b', 'a')
    })

    it.for(['request', 'response'])('resumes at the stored offset when the %s of a COMMIT is lost', async (lost) => {
      const { proxy, pool } = await proxied()
      const lose = () => (lost === 'request' ? proxy.cutAfter(1) : proxy.swallowAnswers((request) => request.includes('COMMIT')))
      const then = vi.fn<() => unknown>().mockImplementationOnce(lose)
      void start(pool, then, driver)
      if (lost === 'response') {
        await expect.poll(applied).toBe('a')
        proxy.cut()
      }
      await expectResult()
      expect(then).toHaveBeenCalledTimes(lost === 'request' ? 3 : 2)
      await untilReported('the PostgreSQL offset store failed')
    })
  })

  it.for(['commits', 'fails'])('waits for a COMMIT that %s after query_timeout', async (outcome) => {
    await admin.query(`CREATE SEQUENCE ${name}_calls; CREATE FUNCTION ${name}_wait() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
        PERFORM pg_advisory_xact_lock(3); ASSERT ${outcome === 'commits'} OR nextval('${name}_calls') > 1; RETURN NULL; END$$;
      CREATE CONSTRAINT TRIGGER wait AFTER INSERT ON ${name} INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION ${name}_wait()`)
    const release = await hold('SELECT pg_advisory_xact_lock(3)')
    void start(poolOf(url, { query_timeout: 500 }))
    await untilReported('keeps trying')
    release()
    await expectResult()
  })

  it.for([
    { action: 'ignores the error', onError: async () => {} },
    { action: 'throws an error without a cause', onError: () => Promise.reject(new Error('could not save')) },
  ])('retries a timeout if the callback $action', async ({ onError }) => {
    void start(poolOf(), (query, count) => count === 1 && query(TIME_OUT).catch(onError))
    await expectResult()
  })

  it('dead-letters a record after a timeout if the callback throws a Reject', async () => {
    const reject = (cause: unknown) => Promise.reject(new Reject('too slow', { cause }))
    void start(poolOf(), (query, count) => count === 1 && query(TIME_OUT).catch(reject))
    await expectResult('b', 'a')
  })

  it('does not retry the 08P01 with which PostgreSQL reports a missing parameter', async () => {
    void start(poolOf(), (query, count) => count === 1 && query({ text: 'SELECT $1::text, $2::text', values: ['x'] } as never))
    await expectResult('b', 'a')
  })

  it('replaces a connection that is read-only, and one with an outdated prepared statement', async () => {
    const pool = poolOf(url, { max: 1 })
    await pool.query('SET default_transaction_read_only = on')
    void start(pool, async (query, count) => {
      await query({ name: 'all', text: `SELECT * FROM ${name}` } as never)
      if (count === 1) await query(`ALTER TABLE ${name} ADD note text`)
    })
    await expectResult()
    await untilReported('cached plan')
  })

  it('retries while the offsets table is locked for longer than statement_timeout', async () => {
    const offsets = postgresOffsets(poolOf(url, { statement_timeout: 200 }))
    let locked: Promise<() => void> | undefined
    void consume(offsets, async (message) => {
      await (locked ??= hold('LOCK TABLE tidemark_offsets'))
      await offsets.transaction(message, (client) => client.query(`INSERT INTO ${name} VALUES ($1)`, [String(message.value)]))
    })
    await expect.poll(() => locked !== undefined).toBe(true)
    await untilReported('keeps trying')
    await locked?.then((release) => release())
    await expectResult()
  })

  it.for(['times out', 'finds the server unreachable'])('retries if a statement before the transaction %s', async (failure) => {
    const { proxy, pool } = await proxied()
    const offsets = postgresOffsets(pool)
    const lookUp = vi.fn<() => unknown>().mockImplementationOnce(async () => {
      if (failure === 'times out') return drizzle(pool).execute(TIME_OUT)
      proxy.cutAfter(1)
      throw new Error('read ECONNRESET')
    })
    void consume(offsets, async (message) => {
      await lookUp()
      await offsets.transaction(message, (client) => client.query(`INSERT INTO ${name} VALUES ($1)`, [String(message.value)]))
    })
    await expectResult()
  })

  it('fails with STALLED and the cause if every attempt times out', async () => {
    const offsets = postgresOffsets(poolOf())
    const run = () => consume(offsets, (message) => offsets.transaction(message, (client) => client.query(TIME_OUT)), 300)
    // On a busy machine, the short `stallTimeout` can expire for another reason first.
    await expect
      .poll(() => run().catch((error: unknown) => error))
      .toMatchObject({ code: 'STALLED', message: expect.stringContaining('statement timeout') })
    expect(await deadLetters()).toBe('')
  })

  it.for([
    { limit: 'max_client_conn', settings: ['max_client_conn = 1'] },
    { limit: 'query_wait_timeout', settings: ['default_pool_size = 1', 'query_wait_timeout = 0.3'] },
  ])('warns and retries while PgBouncer is full: $limit', async ({ limit, settings }, context) => {
    const bouncer = (await startPgBouncer(url, settings)) ?? context.skip(PGBOUNCER_MISSING)
    onTestFinished(() => bouncer.close())
    const other = poolOf(bouncer.url)
    // The first connection to the server can itself exceed `query_wait_timeout`.
    await expect.poll(() => other.query('SELECT 1')).toBeDefined()
    const release = await hold('SELECT 1', other)
    void start(poolOf(bouncer.url), undefined, 'Drizzle')
    await untilReported(limit)
    release()
    await expectResult()
  })

  it('fails at once if PgBouncer rejects the password or the database name', async (context) => {
    const bouncer = (await startPgBouncer(url, [])) ?? context.skip(PGBOUNCER_MISSING)
    onTestFinished(() => bouncer.close())
    for (const wrong of [{ password: 'wrong' }, { pathname: '/missing' }])
      await expect(start(poolOf(Object.assign<URL, object>(new URL(bouncer.url), wrong).href))).rejects.toMatchObject({ code: 'USAGE' })
  })
})

describe('SQLite', () => {
  it.for([
    { wrapper: 'nothing', wrap: (cause: unknown) => cause },
    { wrapper: 'two errors', wrap: (cause: unknown) => new Error('outer', { cause: new Error('inner', { cause }) }) },
    { wrapper: 'an AggregateError', wrap: (cause: unknown) => new AggregateError([null, cause]) },
  ])('retries while the database is full, with the error wrapped in $wrapper', async ({ wrap }) => {
    const db = new DatabaseSync(':memory:')
    onTestFinished(() => db.close())
    db.exec('CREATE TABLE applied (value TEXT, padding BLOB); PRAGMA max_page_count = 10')
    const offsets = sqliteOffsets(db)
    void consume(offsets, (message) =>
      offsets.transaction(message, () => {
        try {
          db.prepare('INSERT INTO applied VALUES (?, zeroblob(100000))').run(String(message.value))
        } catch (error) {
          throw wrap(error)
        }
      }),
    )
    await untilReported('the SQLite offset store failed: database or disk is full')
    db.exec('PRAGMA max_page_count = 1000')
    await expect.poll(() => db.prepare('SELECT value FROM applied').all()).toEqual([{ value: 'a' }, { value: 'b' }])
    expect(await deadLetters()).toBe('')
  })

  it('dead-letters records whose error is its own cause', async () => {
    const db = new DatabaseSync(':memory:')
    onTestFinished(() => db.close())
    const error = new Error('invalid')
    void consume(sqliteOffsets(db), () => Promise.reject(Object.assign(error, { cause: error })))
    await expect.poll(deadLetters).toBe('ab')
  })
})
