/** Checks that the committed entries of each key are published, and then counted, once and in order. */
import type { Anomaly } from '../anomalies.ts'
import type { Entry } from '../history.ts'
import { sumOf, type WorkloadResult } from './counts.ts'

export function checkLedger(history: readonly Entry[]): WorkloadResult {
  const accounts = history.filter((entry) => entry.op === 'ledger')
  const anomalies = accounts.flatMap(({ key, entries, published, counted }): Anomaly[] => {
    const miscounted = counted.find(([, count], at) => count !== at + 1)
    const inputs = counted.map(([entry]) => entry)
    return [
      ...checkSequence(published, entries, `the outbox's records of ${key}`),
      ...checkSequence(inputs, entries, `the processor's records of ${key}`),
      ...(miscounted ? [{ kind: 'wrong-state', what: `entry ${miscounted[0]} of ${key} has the count ${miscounted[1]}` } as const] : []),
    ]
  })
  return { anomalies, counts: { 'entries published and counted': sumOf(accounts, ({ counted }) => counted.length) } }
}

/** Compares `numbers` with the numbers from 1 to `last`. */
function checkSequence(numbers: readonly number[], last: number, whose: string): Anomaly[] {
  const [foreign, distinct] = [numbers.find((one) => one < 1 || one > last), new Set(numbers).size]
  if (foreign !== undefined) return [{ kind: 'aborted-read', what: `${whose} have the uncommitted entry ${foreign}` }]
  if (distinct < numbers.length) return [{ kind: 'duplicate', what: `${whose} repeat ${numbers.length - distinct} entries` }]
  if (distinct < last) return [{ kind: 'lost-write', what: `${whose} lack ${last - distinct} of ${last} entries` }]
  const misplaced = numbers.find((one, at) => one !== at + 1)
  return misplaced === undefined ? [] : [{ kind: 'int-nonmonotonic-send', what: `${whose} have entry ${misplaced} out of order` }]
}
