/** Checks the history of the HTTP clients and the webhook. Records, order and jobs go through the same checks as those of the other clients. */
import type { Anomaly } from './anomalies.ts'
import { checkHttpWrites } from './check-http-writes.ts'
import { checkJobs } from './check-jobs.ts'
import { checkOrder } from './check-order.ts'
import { checkDrained } from './check-progress.ts'
import { checkRecords } from './check-records.ts'
import { checkWebhook } from './check-webhook.ts'
import type { Entry } from './history.ts'
import { type Send, sendsOf } from './sends.ts'
import { HTTP_TOPIC } from './topics.ts'

/** Errors that the HTTP clients cause on purpose, with a stale `if-match` header and with an acknowledgement after the lease expired. */
const CONFLICTS = ['UNEXPECTED_OFFSET', 'INVALID_RECORD_STATE']

export interface HttpCounts {
  readonly acknowledged: number
  readonly failed: number
  readonly indeterminate: number
  /** Acknowledged records of conditional writes. */
  readonly conditional: number
  /** Number of partitions that contain records at the end of the run. */
  readonly partitions: number
  /** Records that readers received. */
  readonly delivered: number
  /** Acknowledged jobs. */
  readonly jobs: number
  /** Deliveries that the webhook receiver accepted. */
  readonly webhooks: number
  readonly errorResponses: number
}

export function checkHttp(history: readonly Entry[]): { readonly anomalies: readonly Anomaly[]; readonly counts: HttpCounts } {
  const sends = sendsOf(history)
  const anomalies = [
    ...checkRecords(history, sends).anomalies,
    ...checkOrder(history, sends),
    ...checkHttpWrites(history, sends),
    ...checkJobs(history),
    ...checkWebhook(history),
    ...checkDrained(history),
    ...history.flatMap(checkError),
  ]
  const sent = (outcome: Send['outcome']): readonly Send[] => sends.all.filter((send) => send.outcome === outcome)
  return {
    anomalies: anomalies.map(({ kind, what }) => ({ kind, what: `${HTTP_TOPIC}: ${what}` })),
    counts: {
      acknowledged: sent('ok').length,
      failed: sent('fail').length,
      indeterminate: sent('info').length,
      conditional: sent('ok').filter(({ ifMatch }) => ifMatch !== undefined).length,
      partitions: new Set(history.flatMap((entry) => (entry.op === 'final' ? [entry.partition] : []))).size,
      delivered: history.reduce((sum, entry) => sum + (entry.op === 'poll' ? entry.records.length : 0), 0),
      jobs: history.filter((entry) => entry.op === 'job' && entry.type === 'ok').length,
      webhooks: history.filter(({ op }) => op === 'webhook').length,
      errorResponses: history.filter(({ op }) => op === 'http-error').length,
    },
  }
}

/**
 * Reports unexpected HTTP errors and client crashes. The clients send only valid requests, so an error response must be retriable or an
 * expected conflict, and its status must not be 500.
 */
function checkError(entry: Entry): Anomaly[] {
  if (entry.op === 'die') return [{ kind: 'wrong-error', what: `${entry.process} ended with ${entry.error}` }]
  if (entry.op !== 'http-error') return []
  const { process, path, status, error, message, retriable } = entry
  const what = `${process} got ${status} ${error} for ${path}: ${message}`
  if (status === 500) return [{ kind: 'server-error', what }]
  return retriable || (status === 409 && CONFLICTS.includes(error)) ? [] : [{ kind: 'wrong-error', what }]
}
