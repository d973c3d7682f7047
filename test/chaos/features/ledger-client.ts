/** Publishes numbered entries through an outbox in SQLite, and counts them in a processor. Both clients run a relay and a member. */
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { json, sqliteOutbox, topic } from '../../../client/index.ts'
import { COUNTED_TOPIC, LEDGER_TOPIC } from './topics.ts'
import { repeat, type WorkloadContext } from './workload.ts'

const WRITE_EVERY_MS = 200
const KEYS = 5
const SESSION_TIMEOUT = '10s'
const SQLITE_BUSY = 5

const Ledger = topic(LEDGER_TOPIC, { key: 'string', value: json<number>() })
const Counted = topic(COUNTED_TOPIC, { key: 'string', value: json<readonly [entry: number, count: number]>() })

/** Opens the database that the clients of a run share. */
export function openLedger(histories: string): DatabaseSync {
  return new DatabaseSync(join(histories, '../ledger.db'))
}

export function createLedger(histories: string): void {
  using db = openLedger(histories)
  db.exec('PRAGMA journal_mode = WAL; CREATE TABLE accounts (key TEXT PRIMARY KEY, entries INTEGER NOT NULL)')
}

/** The entries of a key are numbered from 1. A fifth are rolled back, and have the number 0. */
export async function writeLedger(context: WorkloadContext): Promise<void> {
  const { settings, chance } = context
  using db = openLedger(settings.history)
  const outbox = sqliteOutbox(db)
  await repeat(context, WRITE_EVERY_MS, async (id) => {
    const [key, commits] = [`k${id % KEYS}`, chance() >= 0.2]
    try {
      db.exec('BEGIN IMMEDIATE')
    } catch (error) {
      // A relay has the lock, and may be frozen.
      if (((error as { errcode: number }).errcode & 0xff) === SQLITE_BUSY) return
      throw error
    }
    const upsert = 'INSERT INTO accounts VALUES (?, 1) ON CONFLICT DO UPDATE SET entries = entries + 1 RETURNING entries'
    const entries = Number(db.prepare(upsert).get(key)?.['entries'])
    outbox.send(db, Ledger, { key, value: commits ? entries : 0 })
    db.exec(commits ? 'COMMIT' : 'ROLLBACK')
  })
}

/** It is not restarted, because it must outlast every fault by itself. The same holds for the processor. */
export async function relayLedger({ tm, settings, stop }: WorkloadContext): Promise<void> {
  using db = openLedger(settings.history)
  await sqliteOutbox(db).relay(tm, { signal: stop, sessionTimeout: SESSION_TIMEOUT })
}

export async function countLedger({ tm, settings, stop }: WorkloadContext): Promise<void> {
  const directory = join(settings.history, '../state', settings.name)
  await tm.processor([Ledger], { group: LEDGER_TOPIC, state: json<number>(), directory, sessionTimeout: SESSION_TIMEOUT }).run(
    {
      async record({ key, value }, { state, tx }) {
        const count = (state.get() ?? 0) + 1
        state.set(count)
        await tx.send(Counted, { key, value: [value, count] })
      },
    },
    { signal: stop },
  )
}
