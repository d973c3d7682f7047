/**
 * Measures an outbox in PostgreSQL with fsync, on one node. Exits with status 1 if a goal is missed.
 *
 *   node scripts/run.mjs scripts/bench/outbox.ts
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { Pool } from 'pg'
import { postgresOutbox, type Tidemark } from '../../client/index.ts'
import { POSTGRES_MISSING, startPostgres } from '../../test/support/postgres-server.ts'
import { percentile, reportGoal, timed, withNode } from './harness.ts'

const ROWS = 500_000
const COMMITS_PER_SECOND = 1000
const SECONDS = 15

const server = await startPostgres(['fsync=on'])
if (server === undefined) throw new Error(POSTGRES_MISSING)
const pool = new Pool({ connectionString: server.url })
const outbox = postgresOutbox(pool)
try {
  await withNode(async (tm) => {
    for (const name of ['backlog', 'live']) await tm.admin.createTopic(name, { partitions: 4 })
    await outbox.create()
    await drain(tm, ROWS / 10)
    const rate = Math.round(ROWS / ((await drain(tm, ROWS)) / 1000))
    reportGoal(`the relay drains ${rate} rows of 200 bytes a second`, rate >= 20_000)
    await latency(tm)
  })
} finally {
  await pool.end()
  await server.close()
}

async function drain(tm: Tidemark, count: number): Promise<number> {
  await pool.query(`INSERT INTO tidemark_outbox (topic, key, value)
    SELECT 'backlog', (n % 1000)::text::bytea, repeat('x', 200)::bytea FROM generate_series(1, ${count}) n`)
  const stop = new AbortController()
  const relayed = outbox.relay(tm, { signal: stop.signal })
  const ms = await timed(async () => {
    while ((await pool.query('SELECT id FROM tidemark_outbox ORDER BY id DESC LIMIT 1')).rowCount !== 0) await sleep(50)
  })
  stop.abort()
  await relayed
  return ms
}

/** Each row is its own transaction. The first third is a warm-up. */
async function latency(tm: Tidemark): Promise<void> {
  const stop = new AbortController()
  const relayed = outbox.relay(tm, { signal: stop.signal })
  const count = COMMITS_PER_SECOND * SECONDS
  const [committedMs, receivedMs] = [new Map<string, number>(), new Map<string, number>()]
  const read = (async () => {
    for await (const { key } of tm.consumer('live', { start: 'earliest' }))
      if (receivedMs.set(String(key), performance.now()).size === count) break
  })()
  const commit = async (key: string): Promise<void> => {
    await outbox.send({ query: (text, values) => pool.query(text, values) }, 'live', { key, value: 'x'.repeat(200) })
    committedMs.set(key, performance.now())
  }
  const commits: Promise<void>[] = []
  for (const startMs = performance.now(); commits.length < count; await sleep(1))
    while (commits.length < Math.min(count, ((performance.now() - startMs) * COMMITS_PER_SECOND) / 1000))
      commits.push(commit(`${commits.length}`))
  await Promise.all([...commits, read])
  stop.abort()
  await relayed
  const delays = [...committedMs]
    .slice(count / 3)
    .map(([key, ms]) => (receivedMs.get(key) as number) - ms)
    .sort((a, b) => a - b)
  const [p50, p99] = [50, 99].map((rank) => Math.round(percentile(delays, rank))) as [number, number]
  reportGoal(`at ${COMMITS_PER_SECOND} commits a second, a row reaches a consumer after ${p50} ms, and ${p99} ms at p99`, p99 < 50)
}
