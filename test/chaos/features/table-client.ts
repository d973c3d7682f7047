/** Writes to a table, and follows it from another process. */
import { type Table, TidemarkError, topic } from '../../../client/index.ts'
import { sleep } from '../client-process.ts'
import { TABLE_END_KEYS, TABLE_TOPIC } from './topics.ts'
import { recordError, repeat, type WorkloadContext } from './workload.ts'

const KEYS = 30
const WRITE_EVERY_MS = 500
const DELETE_SHARE = 0.3
/** How long a stopping process waits for its table to reach the end of the topic. */
const CONVERGE_MS = 60_000

/** Each incarnation has its own keys, so that a late write of a killed process cannot replace a newer value. */
export async function writeTable(context: WorkloadContext): Promise<void> {
  const { history, process, chance } = context
  const table = await open(context)
  const busy = new Set<string>()
  await repeat(context, WRITE_EVERY_MS, async (id) => {
    const key = `${process}/${Math.floor(chance() * KEYS)}`
    if (busy.has(key)) return
    busy.add(key)
    const value = chance() < DELETE_SHARE ? null : `${process}:${id}`
    history.write({ op: 'table-write', type: 'invoke', key, value })
    await (value === null ? table.delete(key) : table.set(key, value)).finally(() => busy.delete(key))
    history.write({ op: 'table-write', type: 'ok', key, read: table.get(key) ?? null })
  })
}

/** Keeps a table and a copy that is built from its events. Records both when the process is stopped. */
export async function followTable(context: WorkloadContext): Promise<void> {
  const { history, stop } = context
  const table = await open(context)
  const copy = new Map(table.entries())
  table.on('change', ({ key, value }) => (value === undefined ? copy.delete(key) : copy.set(key, value)))
  while (!stop.aborted) await sleep(CONVERGE_MS, stop)
  const deadlineMs = performance.now() + CONVERGE_MS
  while (!TABLE_END_KEYS.every((key) => table.has(key)) && performance.now() < deadlineMs) await sleep(50)
  history.write({ op: 'table', source: 'table', contents: Object.fromEntries(table.entries()) })
  history.write({ op: 'table', source: 'events', contents: Object.fromEntries(copy) })
}

/** Retries the initial load, because the process may start during a long outage. */
async function open(context: WorkloadContext): Promise<Table<string, string, string, string>> {
  for (;;) {
    try {
      const table = await context.tm.table(topic(TABLE_TOPIC, { key: 'string', value: 'string' }))
      table.on('error', (error) => recordError(context, error))
      return table
    } catch (error) {
      if (context.stop.aborted || !TidemarkError.from(error).retriable) throw error
    }
  }
}
