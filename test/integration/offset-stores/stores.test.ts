/** The SQLite and PostgreSQL offset stores, with the real databases and a real node. `failures.test.ts` kills and stalls processes. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import {
  type DatabaseOffsetStore,
  type GroupConsumer,
  type GroupConsumerOptions,
  type GroupHandler,
  type PostgresClient,
  type PostgresOffsetsOptions,
  postgresOffsets,
  type RunOptions,
  sqliteOffsets,
  type Tidemark,
  type TidemarkError,
} from '../../../client/index.ts'
import { startTidemark } from '../../../testing/index.ts'
import { appliedValues, CREATE_APPLIED, type Database, loadPg, openDatabase, openPool } from './databases.ts'
import { POSTGRES_MISSING, type PostgresServer, startPostgres } from '../../support/postgres-server.ts'

type Options = Partial<Omit<GroupConsumerOptions, 'delivery' | 'offsets'>> & { readonly offsets?: DatabaseOffsetStore }

let tm: Tidemark
let postgres: PostgresServer | undefined
let directory: string
let testCount = 0
/** Each test has its own topic and group with this name, and its own SQLite file or PostgreSQL schema. */
let name: string
let location: string
let database: Database

beforeAll(async () => {
  const node = await startTidemark({ config: { groups: { heartbeatIntervalMs: 100, offsetsPartitions: 1 } } })
  tm = await node.connect()
  postgres = await startPostgres()
  directory = mkdtempSync(join(tmpdir(), 'tidemark-offsets-'))
  return async () => {
    await Promise.all([node.close(), postgres?.close()])
    rmSync(directory, { recursive: true })
  }
})

function useDatabase(kind: string): void {
  beforeEach(async (context) => {
    if (kind === 'PostgreSQL' && postgres === undefined) context.skip(POSTGRES_MISSING)
    name = `t${++testCount}`
    location = kind === 'SQLite' ? join(directory, `${name}.sqlite`) : `${postgres?.url}?options=-csearch_path%3D${name}`
    database = open()
    if (kind === 'PostgreSQL') await database.query(`CREATE SCHEMA ${name}`)
    await database.query(CREATE_APPLIED)
    await tm.admin.createTopic(name, { partitions: 1 })
  })
}

function open(options: PostgresOffsetsOptions = {}, at = location): Database {
  const opened = openDatabase(at, options)
  onTestFinished(() => opened.close())
  return opened
}

/** Sends one batch, with a record for each character. */
async function send(values: string, topic = name, partition = 0): Promise<void> {
  await tm.producer().send(
    topic,
    values.split('').map((value) => ({ key: value, value, partition })),
  )
}

function consumer(options: Options = {}, topics = [name]): GroupConsumer<Buffer, Buffer> {
  const member = tm.consumer(topics, {
    group: name,
    start: 'earliest',
    delivery: 'effectively-once',
    offsets: database.offsets,
    ...options,
  })
  onTestFinished(() => member.close())
  return member
}

const apply: GroupHandler<Buffer, Buffer> = async (message) => {
  await database.apply(message)
}

/** Runs a member in the background. `stop` rejects if it has failed. */
function start(member = consumer(), handler = apply, options: RunOptions = {}) {
  const lost: TidemarkError[] = []
  member.on('lost', ({ error }) => void lost.push(error))
  const assigned = new Promise<unknown>((resolve) => member.on('assigned', resolve))
  const running = member.run(handler, options)
  running.catch(() => {})
  return { lost, assigned: Promise.race([assigned, running]), stop: () => member.close().then(() => running) }
}

async function applied(): Promise<string> {
  return (await appliedValues(database)).join('')
}

async function untilApplied(values: string): Promise<void> {
  await expect.poll(applied, { interval: 10 }).toBe(values)
}

/** Runs a member until exactly these values are applied. */
async function runUntil(values: string, member = consumer(), handler = apply): Promise<void> {
  const { stop } = start(member, handler)
  await untilApplied(values)
  await stop()
}

async function storedOffsets(): Promise<number[]> {
  return (await database.query('SELECT next_offset FROM tidemark_offsets ORDER BY topic, partition')).map((row) =>
    Number(row['next_offset']),
  )
}

/** Runs members until one stalls with this cause. On a busy machine, a short `stallTimeout` can expire for another reason first. */
async function expectStall(cause: string, run: () => Promise<void>): Promise<void> {
  await expect
    .poll(() => run().catch((error: unknown) => error))
    .toMatchObject({ code: 'STALLED', message: expect.stringContaining(cause) })
}

function usage(text: string): object {
  return { code: 'USAGE', message: expect.stringContaining(text) }
}

describe.each(['SQLite', 'PostgreSQL'])('%s', (kind) => {
  useDatabase(kind)

  it('resumes at the stored offset, whatever the group has committed', async () => {
    await send('abc')
    await runUntil('abc')
    await send('de')
    await tm.admin.groups.resetOffsets(name, 'latest')
    await runUntil('abcde')
    await tm.admin.groups.resetOffsets(name, 'earliest')
    await send('f')
    await runUntil('abcdef')
    expect(await storedOffsets()).toEqual([6])
  })

  it('applies each batch in one transaction, and nothing twice after a backward seek', async () => {
    await send('ab')
    await send('cd')
    const member = consumer()
    const results: boolean[] = []
    for await (const batch of member.batches()) {
      // The first batch joins the two sends, and the third joins all three.
      results.push(await database.apply(batch))
      if (results.length === 1) await send('ef')
      if (results.length === 2) member.seek({ topic: name, partition: 0, offset: 1n })
      if (results.length === 3) break
    }
    expect([results, await applied(), await storedOffsets()]).toEqual([[true, true, false], 'abcdef', [6]])
  })

  it('redelivers only the new records of a batch that is partly applied', async () => {
    await send('abc')
    for await (const message of consumer()) if (await database.apply(message)) break
    const member = consumer()
    const sizes: number[] = []
    for await (const batch of member.batches()) {
      if (sizes.push(batch.messages.length) === 1) member.seek({ topic: name, partition: 0, offset: 0n })
      else if (await database.apply(batch)) break
    }
    expect([sizes, await applied()]).toEqual([[2, 3, 2], 'abc'])
  })

  it('keeps groups and topics apart in one table', async () => {
    await tm.admin.createTopic(`${name}b`, { partitions: 2 })
    await Promise.all([send('ab'), send('c', `${name}b`), send('def', `${name}b`, 1)])
    const members = [name, `${name} "other"`].map((group) => start(consumer({ group }, [name, `${name}b`])))
    await untilApplied('aabbccddeeff')
    await Promise.all(members.map(({ stop }) => stop()))
    expect(await storedOffsets()).toEqual([2, 2, 1, 1, 3, 3])
  })

  it('creates a table with an unusual name when several members start at once', async () => {
    const table = 'Offsets"; DROP TABLE applied; -- ü'
    await send('a')
    const members = Array.from({ length: 5 }, (_, n) => {
      const own = open({ table })
      return start(consumer({ group: `${name}-${n}`, offsets: own.offsets }), async (message) => {
        await own.apply(message)
      })
    })
    await untilApplied('aaaaa')
    await Promise.all(members.map(({ stop }) => stop()))
    expect(await database.query(`SELECT topic FROM "${table.replace('"', '""')}"`)).toHaveLength(5)
  })

  it('rolls back and rethrows when the callback throws, and the next member retries the record', async () => {
    await send('abc')
    const failure = new Error('out of stock')
    const failing = consumer().run(async (message) => {
      await database.apply(message, () => {
        if (message.offset === 1n) throw failure
      })
    })
    await expect(failing).rejects.toBe(failure)
    expect([await applied(), await storedOffsets()]).toEqual(['a', [1]])
    await runUntil('abc')
  })

  it('stores its progress over dead-lettered records', async () => {
    await send('ab')
    const handler: typeof apply = async (message) => {
      await database.apply(message, () => {
        if (message.offset === 1n) throw new Error('out of stock')
      })
    }
    const { stop } = start(consumer(), handler, { onFailure: 'dead-letter' })
    await expect.poll(() => tm.admin.groups.offsets(name)).toMatchObject([{ offset: 2n }])
    await stop()
    expect([await applied(), await storedOffsets()]).toEqual(['a', [2]])
  })

  it('stores its progress over filtered records, so that retention does not pass it', async () => {
    await send('xay')
    const { stop } = start(consumer({ filter: 'key=a' }))
    await send('xyz')
    await expect.poll(() => tm.admin.groups.offsets(name)).toMatchObject([{ offset: 6n }])
    await stop()
    await tm.admin.deleteRecords(name, 0, 'all')
    await send('a')
    await runUntil('aa', consumer({ filter: 'key=a' }))
  })

  it('stores its progress over records without a transaction while it runs', async () => {
    await send('xy')
    // The short stall timeout also shortens the checkpoint interval. If it expires on a busy machine, another member takes over.
    let running: Promise<unknown> | undefined
    const progress = (): Promise<number[]> => {
      running ??= consumer({ stallTimeout: 200 })
        .run(() => {})
        .catch(() => (running = undefined))
      return storedOffsets()
    }
    await expect.poll(progress).toEqual([2])
  })

  it("stores the start offset, so that start: 'latest' skips nothing after a restart", async () => {
    await send('x')
    const { assigned, stop } = start(consumer({ start: 'latest' }))
    await assigned
    expect(await storedOffsets()).toEqual([1])
    await stop()
    await send('a')
    await runUntil('a', consumer({ start: 'latest' }))
  })

  it("adopts the offsets of an existing group with start: 'committed'", async () => {
    await send('x')
    await tm.admin.groups.resetOffsets(name, 'latest', { topics: [{ topic: name }] })
    await send('a')
    await runUntil('a', consumer({ start: 'committed' }))
  })

  it('reads added partitions and a recreated topic from their beginning', async () => {
    const { assigned, stop } = start(consumer({ start: 'latest' }))
    await assigned
    await send('ab')
    await tm.admin.growTopic(name, 2)
    await send('c', name, 1)
    await untilApplied('abc')
    await tm.admin.deleteTopic(name)
    await tm.admin.createTopic(name, { partitions: 1 })
    await tm.producer({}).send(name, { value: 'd' })
    await untilApplied('abcd')
    await stop()
  })

  it('continues after the group was deleted, which restarts its epochs', async () => {
    for (const values of ['a', 'ab', 'abc']) await send(values.slice(-1)).then(() => runUntil(values))
    await tm.admin.groups.delete(name)
    await send('d')
    await runUntil('abcd')
  })

  it('fails if retention has passed the stored offset, unless onOutOfRange allows the gap', async () => {
    await send('a')
    await runUntil('a')
    await send('xb')
    await tm.admin.deleteRecords(name, 0, 2n)
    await expect(consumer().run(apply)).rejects.toMatchObject({ code: 'OFFSET_OUT_OF_RANGE' })
    await runUntil('ab', consumer({ onOutOfRange: 'earliest' }))
  })

  it.for(['9007199254740993', '-1'])('reports the invalid stored offset %s exactly', async (offset) => {
    await send('a')
    await runUntil('a')
    await database.query(`UPDATE tidemark_offsets SET next_offset = ${offset}`)
    await expect(consumer().run(apply)).rejects.toMatchObject({ code: 'OFFSET_OUT_OF_RANGE', message: expect.stringContaining(offset) })
  })

  it.for(['UPDATE tidemark_offsets SET next_offset = 0', 'DELETE FROM tidemark_offsets'])('rewinds a running member: %s', async (sql) => {
    await send('ab')
    const { stop } = start()
    await untilApplied('ab')
    // The member notices at its next record, or at once if the group's offsets are reset too.
    await database.query(sql)
    await send('c')
    await untilApplied('aabbc')
    await database.query(sql)
    await tm.admin.groups.resetOffsets(name, 'earliest')
    await untilApplied('aaabbbcc')
    await stop()
  })

  it('reclaims a partition after a delayed claim of its previous owner', async () => {
    await send('a')
    const { lost, stop } = start()
    await untilApplied('a')
    await database.query("UPDATE tidemark_offsets SET owner = 'zombie/1'")
    await send('bc')
    await untilApplied('abc')
    await stop()
    expect(lost).toMatchObject([{ code: 'STALE_MEMBER_EPOCH' }])
  })

  it("rejects ordering: 'key' before it applies or dead-letters anything", async () => {
    await send('abc')
    const running = consumer().run(apply, { ordering: 'key', concurrency: 3, onFailure: 'dead-letter' })
    await expect(running).rejects.toMatchObject(usage("requires ordering: 'partition'"))
    expect([await applied(), await storedOffsets()]).toEqual(['', [0]])
    await expect(tm.admin.describeTopic(`${name}.${name}.dead`)).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' })
  })

  it('rejects a second transaction, a late one, another store and a copied message', async () => {
    await send('abcd')
    const fails = (text: string, handler: typeof apply) => expect(consumer().run(handler)).rejects.toMatchObject(usage(text))
    await fails('twice', async (message) => {
      await database.apply(message)
      await database.apply(message)
    })
    await fails("not the consumer's", async (message) => {
      await open().apply(message)
    })
    await fails('requires a message', async ({ offset }) => {
      await database.apply({ offset } as never)
    })
    expect([await applied(), await storedOffsets()]).toEqual(['a', [1]])
    await fails('already committed', async (message) => {
      await message.commit()
      await database.apply(message)
    })
  })

  it('fails instead of dead-lettering records when its table is dropped', async () => {
    await send('a')
    const handler: typeof apply = async (message) => {
      await database.query('DROP TABLE tidemark_offsets')
      await database.apply(message)
    }
    await expect(consumer().run(handler, { onFailure: 'dead-letter' })).rejects.toMatchObject(usage(`the ${kind} offset store failed`))
  })
})

describe('SQLite only', () => {
  useDatabase('SQLite')

  function openSqlite(options = {}) {
    const db = new DatabaseSync(location, options)
    onTestFinished(() => db.close())
    return { db, offsets: sqliteOffsets(db), insert: () => db.exec("INSERT INTO applied VALUES ('a')") }
  }

  it('rejects an asynchronous callback, and one that ends or nests the transaction', async () => {
    await send('a')
    const { db, offsets, insert } = openSqlite()
    const fails = (text: string, work: () => unknown, before = '') =>
      expect(
        consumer({ offsets }).run((message) => {
          db.exec(before)
          offsets.transaction(message, work as () => void)
        }),
      ).rejects.toMatchObject(usage(text))
    await fails('must be synchronous', async () => {
      await Promise.resolve()
      insert()
    })
    await fails('must be synchronous', () => Promise.reject(new Error(String(insert()))))
    await fails('must not end the transaction', () => db.exec('ROLLBACK'))
    await fails('had an open transaction', insert, 'BEGIN')
    expect([await applied(), await storedOffsets()]).toEqual(['', [0]])
  })

  it('retries while the file is locked, and works with any result settings of the handle', async () => {
    const { offsets, insert } = openSqlite({ readBigInts: true, returnArrays: true })
    const { assigned, lost, stop } = start(consumer({ offsets }), (message) => void offsets.transaction(message, insert))
    await assigned
    await database.query('BEGIN IMMEDIATE')
    await send('aa')
    await expect.poll(() => lost).toMatchObject([{ code: 'UNAVAILABLE', message: expect.stringContaining('database is locked') }])
    await database.query('COMMIT')
    await untilApplied('aa')
    await stop()
  })

  it('warns if the file is locked when the consumer starts, and starts once it is free', async () => {
    const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
    onTestFinished(() => warn.mockRestore())
    await database.query('BEGIN IMMEDIATE')
    const { assigned, stop } = start(consumer({ offsets: openSqlite().offsets }), () => {})
    await expect
      .poll(() => warn.mock.calls)
      .toEqual([[expect.stringMatching(/cannot start.*database is locked/), 'TidemarkWarning', 'TIDEMARK_GROUP_CANNOT_START']])
    await database.query('COMMIT')
    await assigned
    await stop()
  })

  it('fails with STALLED and the cause if the file stays locked', async () => {
    await database.query('BEGIN IMMEDIATE')
    await expectStall('database is locked', () => consumer({ offsets: openSqlite().offsets, stallTimeout: 200 }).run(() => {}))
  })
})

describe('PostgreSQL only', () => {
  useDatabase('PostgreSQL')

  function openStore(options: PostgresOffsetsOptions = {}, url = location) {
    const pool = openPool(url)
    onTestFinished(() => (pool.ending === true ? undefined : pool.end()))
    const offsets = postgresOffsets(pool, options)
    /** A handler that applies the record and then calls `then` in the same transaction. */
    const handlerOf =
      (then: (client: PostgresClient, value: string) => unknown = () => {}): typeof apply =>
      async (message) => {
        await offsets.transaction(message, async (client) => {
          await client.query('INSERT INTO applied VALUES ($1)', [String(message.value)])
          await then(client, String(message.value))
        })
      }
    return { pool, offsets, handlerOf }
  }

  it('retries a record whose connection is terminated during its transaction', async () => {
    await send('ab')
    const { offsets, handlerOf } = openStore()
    let count = 0
    const handler = handlerOf((client) => ++count === 2 && client.query('SELECT pg_terminate_backend(pg_backend_pid())'))
    await runUntil('ab', consumer({ offsets }), handler)
    expect(count).toBe(3)
  })

  it('retries the loser of a deadlock between partitions', async () => {
    await tm.admin.growTopic(name, 2)
    await Promise.all([send('1'), send('2', name, 1)])
    const { offsets, handlerOf } = openStore()
    const bothLocked = Promise.withResolvers<void>()
    let count = 0
    const handler = handlerOf(async (client, value) => {
      await client.query('SELECT pg_advisory_xact_lock($1)', [value])
      if (++count === 2) bothLocked.resolve()
      await bothLocked.promise
      await client.query('SELECT pg_advisory_xact_lock($1)', [3 - Number(value)])
    })
    const { lost, stop } = start(consumer({ offsets }), handler, { concurrency: 2 })
    await untilApplied('12')
    await stop()
    expect(lost).toMatchObject([{ message: expect.stringContaining('deadlock') }])
  })

  it('fails with STALLED and the cause if every attempt exceeds idleTimeout', async () => {
    await send('a')
    const { offsets, handlerOf } = openStore({ idleTimeout: 100 })
    const handler = handlerOf((client) => new Promise((resolve) => client.on('error', resolve)))
    await expectStall('idle-in-transaction timeout', () => consumer({ offsets, stallTimeout: 300 }).run(handler))
    expect(await applied()).toBe('')
  })

  it('rejects a callback that ignores a failed statement or ends the transaction, and a transaction that is not awaited', async () => {
    await send('ab')
    const { offsets, handlerOf } = openStore()
    const fails = (text: string, handler: typeof apply) => expect(consumer({ offsets }).run(handler)).rejects.toMatchObject(usage(text))
    await fails(
      'ignored a failed statement',
      handlerOf((client) => client.query('SELECT 1 / 0').catch(() => {})),
    )
    await fails(
      'must not end the transaction',
      handlerOf((client) => client.query('ROLLBACK')),
    )
    expect([await applied(), await storedOffsets()]).toEqual(['', [0]])
    await fails('await each transaction', (message, context) => void Promise.resolve(handlerOf()(message, context)).catch(() => {}))
    await runUntil('ab')
  })

  it('uses an existing table in another schema without the CREATE privilege', async () => {
    const schema = `${name} Offsets`
    await database.query(`CREATE SCHEMA "${schema}"`)
    await send('a')
    const owner = openStore({ schema })
    await runUntil('a', consumer({ offsets: owner.offsets }), owner.handlerOf())
    await database.query(`CREATE ROLE ${name}; GRANT USAGE ON SCHEMA ${name}, "${schema}" TO ${name}; GRANT INSERT ON applied TO ${name};
      GRANT SELECT, INSERT, UPDATE ON "${schema}".tidemark_offsets TO ${name}`)
    await send('b')
    const limited = openStore({ schema }, `${location}%20-crole%3D${name}`)
    await runUntil('ab', consumer({ offsets: limited.offsets }), limited.handlerOf())
  })

  it('fails at once with a wrong password or an ended pool', async () => {
    const url = new URL(location)
    url.password = 'wrong'
    await expect(consumer({ offsets: openStore({}, url.href).offsets }).run(apply)).rejects.toMatchObject(usage('password authentication'))
    const { pool, offsets } = openStore()
    await pool.end()
    await expect(consumer({ offsets }).run(apply)).rejects.toMatchObject(usage('after calling end'))
  })
})

it('rejects invalid handles and options', async () => {
  using db = new DatabaseSync(':memory:')
  const { Pool, Client } = loadPg()
  const pool = new Pool({})
  expect(() => sqliteOffsets('app.sqlite' as never)).toThrow('requires a DatabaseSync')
  expect(() => sqliteOffsets(db, { tabel: 'a' } as never)).toThrow('did you mean table?')
  for (const table of ['', 'a\0b', '\ud800']) expect(() => sqliteOffsets(db, { table })).toThrow('table must be a name')
  expect(() => postgresOffsets(new Client() as never)).toThrow('requires a Pool')
  expect(() => postgresOffsets(pool, { table: 'ü'.repeat(32) })).toThrow('1 to 63 bytes')
  for (const idleTimeout of [0, '25d'] as const) expect(() => postgresOffsets(pool, { idleTimeout })).toThrow('idleTimeout must be')
  const options = { group: 'g', start: 'earliest', delivery: 'effectively-once' } as const
  for (const offsets of [db, null])
    expect(() => tm.consumer('t', { ...options, offsets: offsets as never })).toThrow('must be sqliteOffsets(db)')
  await pool.end()
})
