/**
 * Checks that every job is finished by a worker, is never held by two workers at once, and is not redelivered after a successful
 * acknowledgement.
 */
import type { Anomaly } from './anomalies.ts'
import type { At, Entry, HttpLease } from './history.ts'

/** One delivery of a job. */
interface Delivery {
  readonly process: string
  readonly at: At
  readonly attempt: number
  readonly receivedMs: number
  readonly lease: HttpLease | undefined
  readonly isRetried: boolean
  /** Whether this delivery may have finished the job. False if the worker retried the job, or its acknowledgement definitely failed. */
  mayBeFinished: boolean
  /** When the acknowledgement succeeded. */
  doneMs: number | undefined
}

export function checkJobs(history: readonly Entry[]): Anomaly[] {
  if (!history.some((entry) => entry.op === 'start' && entry.role === 'worker')) return []
  const anomalies: Anomaly[] = []
  const byId = new Map<string, Delivery>()
  const byPlace = new Map<string, Delivery[]>()
  for (const entry of history) {
    if (entry.op === 'final') {
      for (const [offset] of entry.records) {
        const place = `${entry.partition}@${offset}`
        const deliveries = byPlace.get(place)
        if (deliveries === undefined) anomalies.push({ kind: 'lost-job', what: `no worker was given ${place}` })
        else if (!deliveries.some(({ mayBeFinished }) => mayBeFinished))
          anomalies.push({ kind: 'lost-job', what: `no worker finished ${place}, and it was not delivered again` })
      }
    }
    if (entry.op !== 'job') continue
    const id = `${entry.process} ${entry.id}`
    if (entry.type === 'invoke') {
      const { process, at, attempt, lease, isRetried = false, t: receivedMs } = entry
      const given: Delivery = { process, at, attempt, receivedMs, lease, isRetried, mayBeFinished: !isRetried, doneMs: undefined }
      const place = entry.at.join('@')
      const others = byPlace.get(place) ?? []
      anomalies.push(...others.flatMap((other) => conflictOf(other, given)))
      byId.set(id, given)
      byPlace.set(place, [...others, given])
    } else if (entry.type === 'ok') {
      const done = byId.get(id)
      if (done === undefined) throw new Error(`${id} ends a job that did not begin`)
      done.doneMs = entry.t
      const later = byPlace.get(done.at.join('@'))?.find(({ attempt }) => attempt > done.attempt)
      if (later !== undefined)
        anomalies.push({ kind: 'double-lease', what: `${nameOf(later)} had been given when ${nameOf(done)} was done` })
    } else if (entry.type === 'fail') {
      const failed = byId.get(id)
      if (failed !== undefined) failed.mayBeFinished = false
    }
  }
  return anomalies
}

function conflictOf(other: Delivery, given: Delivery): Anomaly[] {
  if (other.doneMs !== undefined && !isDelayedResponse(given, other))
    return [{ kind: 'repeated-job', what: `${nameOf(other)} was done, and then ${nameOf(given)} was given` }]
  if (other.attempt === given.attempt) return [{ kind: 'double-lease', what: `there is ${nameOf(other)} and ${nameOf(given)}` }]
  const [earlier, later] = other.attempt < given.attempt ? [other, given] : [given, other]
  const { lease, isRetried } = earlier
  if (lease === undefined || isRetried) return []
  const remainingMs = lease.requestedMs + lease.leaseMs - later.receivedMs
  if (remainingMs <= 0) return []
  return [
    {
      kind: 'double-lease',
      what: `${nameOf(later)} was delivered ${Math.ceil(remainingMs)} ms before the lease of ${nameOf(earlier)} expired`,
    },
  ]
}

/**
 * Whether a delivery is an HTTP response that the network delayed until a later attempt had finished the job. This applies only to HTTP
 * workers, because the client library discards such a job.
 */
function isDelayedResponse({ lease, attempt }: Delivery, finished: Delivery): boolean {
  return lease !== undefined && attempt < finished.attempt && lease.requestedMs < finished.receivedMs
}

function nameOf({ process, at, attempt }: Delivery): string {
  return `${at.join('@')} with ${process} (attempt ${attempt})`
}
