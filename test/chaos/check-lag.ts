/**
 * Checks delivery lag during the run: while the cluster is healthy, every reader and group must receive each acknowledged record within a
 * time limit.
 */
import type { Anomaly } from './anomalies.ts'
import { type Follower, Followers } from './followers.ts'
import type { Entry } from './history.ts'

/** Reports records that were delivered more than `lagMs` after their acknowledgement or the cluster's recovery, whichever is later. */
export function checkLag(history: readonly Entry[], lagMs: number): Anomaly[] {
  const anomalies: Anomaly[] = []
  const followers = new Followers()
  const due = new Due()
  let wholeMs = Number.POSITIVE_INFINITY
  /** Pairs of consumer and partition whose lag has already been reported since the cluster last recovered. */
  const reported = new Set<string>()
  const judge = (t: number, { name, sinceMs, ends }: Follower): void => {
    if (t - sinceMs <= lagMs) return
    for (const [partition, end] of due.ends) {
      const reached = ends.get(partition) ?? 0
      if (reached >= end || reported.has(`${name} ${partition}`)) continue
      reported.add(`${name} ${partition}`)
      anomalies.push({
        kind: 'realtime-lag',
        what: `${name} was given partition ${partition} up to ${reached}, when ${end - 1} had been acknowledged for ${lagMs} ms and all was well for as long`,
      })
    }
  }
  for (const entry of history) {
    const { t } = entry
    if (t - wholeMs > lagMs) {
      due.advance(t - lagMs)
      for (const follower of followers.all) judge(t, follower)
    }
    followers.take(entry)
    due.take(entry)
    if (entry.op === 'whole') {
      wholeMs = t
      reported.clear()
    } else if (entry.op === 'period' || entry.op === 'drained') wholeMs = Number.POSITIVE_INFINITY
  }
  return anomalies
}

/** The end offsets of the partitions, counting only records acknowledged before a given time. */
class Due {
  readonly ends = new Map<number, number>()
  readonly #acknowledged: { readonly t: number; readonly partition: number; readonly end: number }[] = []
  #count = 0

  take(entry: Entry): void {
    if (entry.op !== 'send' || entry.type !== 'ok' || entry.at === undefined) return
    const [partition, offset] = entry.at
    this.#acknowledged.push({ t: entry.t, partition, end: offset + 1 })
  }

  advance(beforeMs: number): void {
    for (let one = this.#acknowledged[this.#count]; one !== undefined && one.t < beforeMs; one = this.#acknowledged[++this.#count])
      this.ends.set(one.partition, Math.max(one.end, this.ends.get(one.partition) ?? 0))
  }
}
