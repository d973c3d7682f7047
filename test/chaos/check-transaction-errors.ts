/** Checks that an outage explains each error of the transaction workload, and that every writer commits again after the faults. */
import { ERRORS, type ErrorCode } from '../../protocol/errors.ts'
import type { Anomaly } from './anomalies.ts'
import type { Entry } from './history.ts'
import { NO_RESPONSE } from './http-requests.ts'
import { ON_PURPOSE } from './transfers.ts'

const RETRIABLE = Object.entries(ERRORS).flatMap(([code, { retriable }]) => (retriable ? [code] : []))
/** The coordinator aborts the transaction of a client that is paused or cut off, and a write may time out during a long outage. */
const OF_TRANSFERS: readonly ErrorCode[] = ['TRANSACTION_ABORTED', 'DELIVERY_TIMED_OUT']
/** A Kafka producer is fenced when its transaction times out, and a Kafka consumer may lose its membership. */
const OF_KAFKA_CLIENTS: readonly ErrorCode[] = [
  'INVALID_PRODUCER_EPOCH',
  'PRODUCER_FENCED',
  'REBALANCE_IN_PROGRESS',
  'ILLEGAL_GENERATION',
  'UNKNOWN_MEMBER_ID',
]
const ALLOWED: ReadonlySet<string> = new Set([...RETRIABLE, ...OF_TRANSFERS, ON_PURPOSE, NO_RESPONSE])

export function checkTransactionErrors(history: readonly Entry[]): Anomaly[] {
  const anomalies: Anomaly[] = []
  const kafkaClients = new Set<string>()
  /** The error of each process's latest transfer, if that did not commit. */
  const lastErrors = new Map<string, string>()
  for (const entry of history) {
    const { process } = entry
    const expect = (error: string, what: string): void => {
      const isAllowed = ALLOWED.has(error) || (kafkaClients.has(process) && OF_KAFKA_CLIENTS.some((code) => code === error))
      if (!isAllowed) anomalies.push({ kind: 'wrong-error', what })
    }
    if (entry.op === 'start' && 'library' in entry && entry.library !== undefined) kafkaClients.add(process)
    else if (entry.op === 'die') anomalies.push({ kind: 'wrong-error', what: `${process} ended with ${entry.error}` })
    else if (entry.op === 'break') expect(entry.error, `${process} ended with ${entry.error}`)
    else if (entry.op === 'http-error' && entry.status === 500)
      anomalies.push({ kind: 'server-error', what: `${process} got 500 ${entry.error} for ${entry.path}: ${entry.message}` })
    else if (entry.op === 'transfer' && entry.type === 'ok') lastErrors.delete(process)
    else if (entry.op === 'transfer' && entry.type !== 'invoke') {
      lastErrors.set(process, entry.error)
      expect(entry.error, `transfer ${process}:${entry.id} ended with ${entry.error}: ${entry.why}`)
    } else if (entry.op === 'stop' && lastErrors.has(process))
      anomalies.push({ kind: 'stall', what: `${process} could not commit after the faults were healed: ${lastErrors.get(process)}` })
  }
  return anomalies
}
