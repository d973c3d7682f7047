/** Checks that a table reads its own writes, that the topic keeps them, and that a table converges to the final contents of the topic. */
import type { Anomaly } from '../anomalies.ts'
import type { Entry } from '../history.ts'
import { sumOf, type WorkloadResult } from './counts.ts'
import { TABLE_END_KEYS } from './topics.ts'

type Value = string | null

/** A key may have its last acknowledged value, or that of any write with an unknown outcome, which can take effect late. */
interface KeyState {
  acknowledged: Value
  readonly unacknowledged: Value[]
}

export function checkTable(history: readonly Entry[]): WorkloadResult {
  const anomalies: Anomaly[] = []
  const keys = new Map<string, KeyState>()
  const stateOf = (key: string): KeyState => keys.get(key) ?? { acknowledged: null, unacknowledged: [] }
  const expectWritten = (kind: Anomaly['kind'], place: string, key: string, found: Value): void => {
    const { acknowledged, unacknowledged } = stateOf(key)
    if (found !== acknowledged && !unacknowledged.includes(found))
      anomalies.push({ kind, what: `${place} has ${found} for ${key}, after ${acknowledged} was acknowledged` })
  }
  for (const entry of history) {
    if (entry.op !== 'table-write') continue
    const state = stateOf(entry.key)
    keys.set(entry.key, state)
    if (entry.type === 'invoke') state.unacknowledged.push(entry.value)
    else {
      state.acknowledged = state.unacknowledged.pop() ?? null
      expectWritten('stale-table', `the table of ${entry.process}`, entry.key, entry.read)
    }
  }
  const snapshots = history.filter((entry) => entry.op === 'table')
  const log = snapshots.find(({ source }) => source === 'log')?.contents
  const tables = snapshots.filter(({ source }) => source !== 'log')
  if (log !== undefined) {
    for (const key of new Set([...keys.keys(), ...Object.keys(log)]))
      if (!TABLE_END_KEYS.includes(key)) expectWritten('lost-update', 'the topic', key, log[key] ?? null)
    for (const { process, source, contents } of tables)
      for (const key of Object.keys({ ...log, ...contents }).filter((one) => contents[one] !== log[one]))
        anomalies.push({
          kind: 'stale-table',
          what: `${key} is ${log[key]} in the topic, and ${contents[key]} in the ${source} of ${process}`,
        })
  }
  const counts = {
    'writes acknowledged': sumOf(history, (entry) => entry.op === 'table-write' && entry.type === 'ok'),
    'keys compared': sumOf(tables, ({ source, contents }) => source === 'table' && Object.keys(contents).length),
  }
  return { anomalies, counts }
}
