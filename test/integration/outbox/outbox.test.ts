/** What an outbox carries, and how it treats rows that are refused. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { sql as drizzleSql } from 'drizzle-orm'
import { drizzle } from 'drizzle-orm/node-postgres'
import { Kysely, sql as kyselySql, PostgresDialect } from 'kysely'
import { Pool } from 'pg'
import postgres from 'postgres'
import { afterAll, describe, expect, it, onTestFinished } from 'vitest'
import { json, type PostgresOutboxOptions, postgresOutbox, type PostgresTransaction, topic, workflow } from '../../../client/index.ts'
import { startPgBouncer, startPostgres } from '../../support/postgres-server.ts'
import { failureOf, fromAllNodes, newQueue, startWorker, times } from '../jobs/job-support.ts'
import { type Deployment, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { openApplication, recordsOf } from './support.ts'

const server = await startPostgres()
const directory = mkdtempSync(join(tmpdir(), 'tidemark-outbox-'))
afterAll(async () => {
  await server?.close()
  rmSync(directory, { recursive: true })
})

const POLL = { timeout: 30_000 }
let count = 0

/** Opens a new outbox, and creates a topic with the same name. */
async function open(cluster: Deployment, url: string | undefined, options: PostgresOutboxOptions = {}) {
  const name = `t${count++}`
  const app = openApplication(url ?? join(directory, name), { table: name, ...options })
  const controller = new AbortController()
  const relays: Promise<void>[] = []
  const relay = (tm = cluster.tm): Promise<void> => relays[relays.push(app.outbox.relay(tm, { signal: controller.signal })) - 1]!
  onTestFinished(async () => {
    controller.abort()
    await Promise.allSettled(relays)
    await app.close()
    const { groups } = cluster.admin.admin
    for (const { group } of await groups.list()) if (group.startsWith('outbox.')) await groups.delete(group)
  })
  await cluster.createTopic(name, { partitions: 1, configs: { 'max.message.bytes': '10000' } })
  const send = (key: string, value: string, to = name) => app.transaction((client) => app.outbox.send(client, to, { key, value }))
  const until = (records: readonly string[]) => expect.poll(() => recordsOf(cluster.tm, name), POLL).toEqual(records)
  return { ...app, name, relay, send, until }
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const shared = shareCluster(deploy)

  describe.each([['SQLite', undefined] as const, ...(server ? [['PostgreSQL', server.url] as const] : [])])('%s', (_, url) => {
    it('publishes committed records unchanged, and none that are rolled back', async () => {
      const { outbox, transaction, relay, name, until } = await open(shared(), url)
      const odd = Buffer.from([0, 255, 39, 92])
      const rolledBack = transaction(async (client) => {
        await outbox.send(client, name, { key: 'a', value: 'rolled back' })
        throw new Error('no')
      })
      await expect(rolledBack).rejects.toThrow('no')
      const headers = [['bytes', odd] as const, ['text', "'\0ü"] as const, ['none', null] as const]
      const records = [{ key: odd, value: odd, headers, timestamp: 1_700_000_000_000 }, { key: '', value: '' }, { value: null }]
      await transaction((client) => outbox.send(client, name, records))
      expect(await outbox.status()).toMatchObject({ waiting: 3, refused: 0 })
      void relay()
      await until([`${String(odd)}=${String(odd)}`, '=', 'null=null'])
      const [first] = await Array.fromAsync(shared().tm.consumer(name, { start: 'earliest', end: 'now' }))
      expect(first).toMatchObject({ key: odd, value: odd, timestamp: 1_700_000_000_000 })
      expect(first?.toJSON?.()).toMatchObject({ headers: { text: "'\0ü", none: null }, headersBase64: { bytes: odd.toString('base64') } })
      await expect.poll(() => outbox.status()).toEqual({ waiting: 0, lagMs: 0, refused: 0 })
    })

    it('carries jobs, starts and signals, and counts delays and expiry from the commit', async () => {
      const { tm } = shared()
      const { outbox, transaction, relay, name, query } = await open(shared(), url)
      const queue = await newQueue(shared(), `${name}.jobs`)
      const Order = workflow(name, { input: json<number>(), events: { paid: 'string' }, version: 2 })
      void tm.workflow(Order).work(async (input, run) => [input, (await run.waitFor('paid')).value])
      await transaction(async (client) => {
        await outbox.add(client, queue, 'due', { id: 'due', delay: '30m' })
        await outbox.add(client, queue, 'twice', { id: 'due' })
        await outbox.add(client, { topic: `${name}.jobs`, group: 'g' }, 'later', { id: 'later', delay: '3h' })
        await outbox.add(client, queue, 'stale', { id: 'stale', expires: '10m' })
        await outbox.start(client, Order, 1, { id: 'a' })
        await outbox.signal(client, Order, 'a', 'paid', 'card')
        await outbox.signal(client, Order, 'b', 'paid', 'cash', { start: { input: 2 } })
      })
      await query(`UPDATE ${name} SET created_at = created_at - ${url ? "interval '1h'" : 3_600_000}`)
      void relay()
      await expect.poll(() => outbox.status(), POLL).toEqual({ waiting: 0, lagMs: 0, refused: 0 })
      expect([await tm.workflow(Order).result('a'), await tm.workflow(Order).result('b')]).toEqual([
        [1, 'card'],
        [2, 'cash'],
      ])
      const { started } = startWorker(queue)
      const states = () => Promise.all(['due', 'later', 'stale'].map(async (id) => (await queue.status(id)).state))
      await expect.poll(states, POLL).toEqual(['completed', 'delayed', 'failed'])
      expect(started).toEqual(['due'])
    })

    it('gives records and deduplicated jobs the time of their write', async () => {
      const { outbox, transaction, relay, name, query, send, until } = await open(shared(), url)
      const queue = await newQueue(shared(), `${name}.jobs`)
      const add = (value: string) => transaction((client) => outbox.add(client, queue, value, { dedupe: 'reminder' }))
      await add('first')
      await send('k', 'old')
      await query(`UPDATE ${name} SET created_at = created_at - ${url ? "interval '1h'" : 3_600_000}`)
      for (const value of ['second', 'duplicate']) await add(value)
      void relay()
      await until(['k=old'])
      const [record] = await Array.fromAsync(shared().tm.consumer(name, { start: 'earliest', end: 'now' }))
      expect(record!.timestamp).toBeLessThan(Date.now() - 3_500_000)
      const { started } = startWorker(queue, { concurrency: 1 })
      await queue.result(await queue.add('last'))
      expect(started).toEqual(['first', 'second', 'last'])
    })

    it('sets a refused row aside, holds up only its key, and reports it until it is dropped', async () => {
      const { outbox, relay, send, until } = await open(shared(), url)
      for (const at of times(20, String)) await send(at === '7' || at === '9' ? 'held' : at, at === '7' ? 'x'.repeat(20_000) : at)
      void relay()
      const others = times(20, (at) => `${at}=${at}`).filter((_record, at) => at !== 7 && at !== 9)
      await until(others)
      expect(await outbox.refused()).toMatchObject([
        { id: '8', key: Buffer.from('held'), error: expect.stringMatching(/^RECORD_TOO_LARGE/) },
      ])
      expect(await outbox.status()).toMatchObject({ waiting: 1, refused: 1 })
      await expect.poll(() => fromAllNodes(shared(), '/metrics'), POLL).toMatch(/tidemark_outbox_refused_rows\{group="outbox.*"\} 1/)
      await expect.poll(() => fromAllNodes(shared(), '/healthz'), POLL).toContain('OUTBOX_ROWS_REFUSED')
      expect([await outbox.drop(['10']), await outbox.drop(['8'])]).toEqual([0, 1])
      await until([...others, 'held=9'])
      await expect.poll(() => fromAllNodes(shared(), '/healthz'), POLL).not.toContain('OUTBOX_ROWS_REFUSED')
    })

    it('publishes the rows of other programs, and names the fault in each invalid one', async () => {
      const { outbox, relay, name, query, until } = await open(shared(), url)
      const bytes = (text: string) => (url ? `'${text}'` : `CAST('${text}' AS BLOB)`)
      await outbox.create()
      for (const [kind, options] of [
        ['record', '{'],
        ['mail', '{}'],
        ['record', '{"deley":1}'],
        ['job', '{}'],
        ['start', '{}'],
        ['record', '{"headers":{"a":"b"}}'],
      ])
        await query(`INSERT INTO ${name} (kind, topic, value, options) VALUES ('${kind}', '${name}', ${bytes('v')}, '${options}')`)
      void relay()
      await until(['null=v'])
      expect((await outbox.refused()).map(({ error }) => error)).toEqual(
        ['not JSON', 'record, job, start or signal', 'deley', 'group', 'workflow.NAME'].map((text) => expect.stringContaining(text)),
      )
    })

    it('sets all rows of an invalid topic aside at once', async () => {
      const { outbox, relay, send, until } = await open(shared(), url)
      for (const at of '123') await send('k', at, 'no topic!')
      await send('k', 'other')
      void relay()
      await until(['k=other'])
      expect(await outbox.status()).toMatchObject({ waiting: 0, refused: 3 })
    })

    it('refuses an invalid write while the application can still roll back', async () => {
      const { outbox, transaction, name } = await open(shared(), url)
      const Order = workflow(name, { events: { go: json() } })
      const Counts = topic(name, { value: json() })
      for (const [write, message] of [
        [(client: never) => outbox.send(client, Counts, { value: new Map() }), 'Map'],
        [(client: never) => outbox.send(client, name, { value: 'v', delay: 'soon' }), 'delay'],
        [(client: never) => outbox.add(client, { topic: name, group: 'g' }, 'v', { jobId: 1 } as never), 'use id'],
        [(client: never) => outbox.signal(client, Order, 'a', 'og' as 'go', 1), 'has no event og'],
        [() => outbox.send(undefined as never, name, { value: 'v' }), url ? 'open transaction' : 'DatabaseSync'],
      ] as const)
        await expect(transaction(write)).rejects.toThrow(message)
    })

    it('ends the relay with a clear error when its table is gone', async () => {
      const { relay, name, query, send, until } = await open(shared(), url)
      const ended = failureOf(relay())
      await send('k', '1')
      await until(['k=1'])
      await query(`DROP TABLE ${name}`)
      expect(await ended).toMatch(new RegExp(`^USAGE: the outbox table "${name}" failed: .*(does not exist|no such table)`))
    })

    it.runIf(isSecured)('keeps the rows that its user may not write, or no longer, and publishes them in order after a retry', async () => {
      const { outbox, relay, name, send, until } = await open(shared(), url)
      const grants = [
        { operation: 'all', topic: 'outbox.relays' },
        { operation: 'read', group: 'outbox.*' },
      ] as const
      const { token } = await shared().createUser(name, grants)
      for (const at of '123') await send('k', at)
      void relay(await shared().connect({ auth: { token } }))
      await expect
        .poll(() => outbox.refused(), POLL)
        .toMatchObject([{ error: expect.stringMatching(/^TOPIC_AUTHORIZATION_FAILED/) }, {}, {}])
      await shared().admin.admin.rules.add([{ user: name, operation: 'write', topic: name }])
      await shared().untilInSync()
      expect(await outbox.retry('all')).toBe(3)
      await until(['k=1', 'k=2', 'k=3'])
      await shared().admin.admin.rules.remove([{ user: name, resource: { topic: name } }])
      await shared().untilInSync()
      await send('k', '4')
      await expect.poll(() => outbox.refused(), POLL).toMatchObject([{ error: expect.stringMatching(/^TOPIC_AUTHORIZATION_FAILED/) }])
      await until(['k=1', 'k=2', 'k=3'])
    })
  })

  describe.runIf(server)('only PostgreSQL', () => {
    const url = server?.url as string

    it('publishes a long transaction that commits last, and survives the loss of its connections', async () => {
      const { outbox, transaction, relay, name, query, send, until } = await open(shared(), url)
      const [written, commit] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
      await outbox.create()
      const long = transaction(async (client) => {
        await outbox.send(client, name, { key: 'long', value: '1' })
        written.resolve()
        await commit.promise
      })
      await written.promise
      void relay()
      await send('short', '2')
      await until(['short=2'])
      commit.resolve()
      await long
      await until(['short=2', 'long=1'])
      await query('SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND datname IS NOT NULL')
      await expect.poll(() => send('after', '3')).toBeUndefined()
      await until(['short=2', 'long=1', 'after=3'])
    })

    it('works in the transactions of Drizzle, Kysely and postgres through PgBouncer, with any table name', async () => {
      const bouncer = (await startPgBouncer(url, [])) ?? server!
      const table = `it's "odd" \\ $1 ${count}`
      const { relay, name, until } = await open(shared(), bouncer.url, { table, schema: 'public' })
      const [pool, plain] = [new Pool({ connectionString: bouncer.url }), postgres(bouncer.url, { prepare: false, onnotice() {} })]
      onTestFinished(async () => {
        await Promise.all([pool.end(), plain.end()])
        if (bouncer !== server) await bouncer.close()
      })
      const outbox = postgresOutbox(pool, { table })
      type Work = (client: PostgresTransaction) => Promise<void>
      const libraries = {
        drizzle: (work: Work) => drizzle(pool).transaction((tx) => work((...parts) => tx.execute(drizzleSql(...parts)))),
        kysely: (work: Work) =>
          new Kysely({ dialect: new PostgresDialect({ pool }) })
            .transaction()
            .execute((tx) => work((...parts) => kyselySql(...parts).execute(tx))),
        postgres: (work: Work) => plain.begin((tx) => work(tx)),
      }
      for (const [key, transaction] of Object.entries(libraries)) {
        const failing: Work = (client) =>
          outbox.send(client, name, { key, value: 'no' }).then(() => Promise.reject(new Error('rolled back')))
        await expect(transaction(failing)).rejects.toThrow('rolled back')
        await transaction((client) => outbox.send(client, name, { key, value: 'yes' }))
      }
      for (const outside of [pool, plain]) await expect(outbox.send(outside, name, { value: 'v' })).rejects.toThrow('open transaction')
      void relay()
      await until(['drizzle=yes', 'kysely=yes', 'postgres=yes'])
    })

    it('creates its tables in the first transactions, although they occupy the whole pool', async () => {
      const { outbox, transaction, name } = await open(shared(), url)
      await Promise.all(times(30, (at) => transaction((client) => outbox.send(client, name, { value: `${at}` }))))
      expect(await outbox.status()).toMatchObject({ waiting: 30 })
    })

    it('rolls back a first write that is not awaited, and keeps quotes in a first write as text', async () => {
      const { outbox, transaction, name, relay, until } = await open(shared(), url)
      await outbox.create()
      const pool = new Pool({ connectionString: url })
      onTestFinished(() => pool.end())
      const first = () => postgresOutbox(pool, { table: name })
      let written: unknown
      const failing = (client: never) => {
        written = first().send(client, name, { value: 'rolled back' })
        throw new Error('failed')
      }
      await expect(transaction(failing)).rejects.toThrow('failed')
      await written
      const text = `'); \\' $$ $1 "é"`
      await transaction((client) => first().send(client, name, { key: 'k', value: text, headers: { [text]: text } }))
      void relay()
      await until([`k=${text}`])
      const [message] = await Array.fromAsync(shared().tm.consumer(name, { start: 'earliest', end: 'now' }))
      expect(String(message?.headers.get(text))).toBe(text)
    })

    it('loses no new row after the database is restored to an earlier state', async () => {
      const { relay, name, query, send, until } = await open(shared(), url)
      void relay()
      await send('k', '1')
      await until(['k=1'])
      await expect.poll(async () => ((await query(`SELECT batch FROM ${name}_relay`)) as { rows: unknown }).rows).toEqual([{ batch: null }])
      await query(`BEGIN; ALTER TABLE ${name} ALTER id RESTART; INSERT INTO ${name} (topic, key, value) VALUES ('${name}', 'k', '2');
        UPDATE ${name}_relay SET owner = 'earlier', batch = 'earlier', ids = '{1}'; COMMIT`)
      await until(['k=1', 'k=2'])
    })
  })
})
