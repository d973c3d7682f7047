/** Delivery keeps up while the run goes on, not only in the end: when nothing is wrong, whatever was acknowledged some time ago has been given to every reader and every group. */
import type { Anomaly } from './anomalies.ts'
import { type Follower, Followers } from './followers.ts'
import type { Entry } from './history.ts'

/** `lagMs`: how old the newest acknowledged record may become that somebody was not given, from when all is well on. */
export function checkLag(history: readonly Entry[], lagMs: number): Anomaly[] {
  const anomalies: Anomaly[] = []
  const followers = new Followers()
  const due = new Due()
  let wholeMs = Number.POSITIVE_INFINITY
  /** Told of since all was well. */
  const told = new Set<string>()
  const judge = (t: number, { name, sinceMs, ends }: Follower): void => {
    if (t - sinceMs <= lagMs) return
    for (const [partition, end] of due.ends) {
      const reached = ends.get(partition) ?? 0
      if (reached >= end || told.has(`${name} ${partition}`)) continue
      told.add(`${name} ${partition}`)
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
      told.clear()
    } else if (entry.op === 'period' || entry.op === 'drained') wholeMs = Number.POSITIVE_INFINITY
  }
  return anomalies
}

/** Where partitions end for whoever counts only what was acknowledged before a time. */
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
