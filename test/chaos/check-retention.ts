/** Checks compaction and retention: the latest value of each key must survive, and a partition must retain at least the configured size. */
import type { Anomaly } from './anomalies.ts'
import type { At, Entry } from './history.ts'
import { KEPT_RECORD_BYTES_MAX, RECENT_BYTES } from './topics.ts'

type Kept = Extract<Entry, { readonly op: 'kept' }>

interface Put {
  readonly key: string
  readonly value: string
  at?: At
  hasFailed?: boolean
}

/** A record of the final compacted log: the latest of its key, or an older one that has not been compacted yet. */
interface Standing {
  readonly key: string
  readonly partition: number
  readonly offset: number
  readonly value: string
}

export interface KeptChecked {
  readonly anomalies: readonly Anomaly[]
  /** The number of records acknowledged on the compacted topic, and the number remaining at the end. */
  readonly puts: number
  readonly left: number
}

export function checkKept(history: readonly Entry[]): KeptChecked {
  const puts = putsOf(history)
  const standing = standingOf(history)
  const acknowledged = [...puts.values()].filter(({ at }) => at !== undefined)
  return { anomalies: [...checkLatest(puts, standing), ...checkRecent(history)], puts: acknowledged.length, left: standing.length }
}

function putsOf(history: readonly Entry[]): ReadonlyMap<string, Put> {
  const puts = new Map<string, Put>()
  const open = new Map<string, Put>()
  for (const entry of history) {
    if (entry.op !== 'put') continue
    const name = `${entry.process} ${entry.id}`
    if (entry.type === 'invoke') {
      const put = { key: entry.key, value: entry.value }
      puts.set(entry.value, put)
      open.set(name, put)
      continue
    }
    const put = open.get(name)
    if (put === undefined) throw new Error(`${name} ends a put that did not begin`)
    if (entry.type === 'ok') put.at = entry.at
    else put.hasFailed = entry.type === 'fail'
  }
  return puts
}

function standingOf(history: readonly Entry[]): readonly Standing[] {
  const standing = new Map<string, Standing>()
  for (const entry of history) {
    if (entry.op !== 'latest') continue
    const { partition } = entry
    for (const [offset, key, value] of entry.records) standing.set(`${partition}@${offset}`, { key, partition, offset, value })
  }
  return [...standing.values()]
}

/**
 * Checks the final contents of the compacted topic. Each record must have been sent, must not have definitely failed, and must not be a
 * duplicate. The latest record of each key must be no older than the key's last acknowledged write.
 */
function checkLatest(puts: ReadonlyMap<string, Put>, standing: readonly Standing[]): Anomaly[] {
  const anomalies: Anomaly[] = []
  const say = (kind: Anomaly['kind'], what: string): number => anomalies.push({ kind, what })
  const newest = new Map<string, Standing>()
  /**
   * The first position of each value. The producer is idempotent, so any other position is a duplicate. An acknowledged position counts
   * even if compaction has removed the record from it.
   */
  const places = new Map<string, string>()
  for (const { value, at } of puts.values()) if (at !== undefined) places.set(value, at.join('@'))
  for (const one of standing) {
    const { key, partition, offset, value } = one
    const put = puts.get(value)
    const at = `${partition}@${offset}`
    const place = `of ${key} there is ${value}, at ${at}`
    const first = places.get(value) ?? at
    places.set(value, first)
    if (put === undefined || put.key !== key) say('phantom', `${place}, which nobody put there`)
    else if (put.hasFailed === true) say('aborted-read', `${place}, which failed`)
    else if (first !== at) say('duplicate', `${place}, and it was written at ${first}`)
    if (offset >= (newest.get(key)?.offset ?? 0)) newest.set(key, one)
  }
  for (const [key, { at, value }] of newestAcknowledged(puts)) {
    const last = newest.get(key)
    if (last !== undefined && (last.offset > at[1] || (last.offset === at[1] && last.value === value))) continue
    const instead = last === undefined ? 'nothing' : `${last.value}, at ${last.partition}@${last.offset},`
    say('lost-update', `${value} was acknowledged at ${at.join('@')} for ${key}, and in the end ${instead} is there`)
  }
  return anomalies
}

function newestAcknowledged(puts: ReadonlyMap<string, Put>): ReadonlyMap<string, { readonly at: At; readonly value: string }> {
  const newest = new Map<string, { readonly at: At; readonly value: string }>()
  for (const { key, value, at } of puts.values())
    if (at !== undefined && at[1] > (newest.get(key)?.at[1] ?? -1)) newest.set(key, { at, value })
  return newest
}

/**
 * Checks size-based retention. Once the log start offset has advanced, the partition must retain at least the configured size. The log may
 * have grown since the deletion, so this check can miss a violation but reports no false ones.
 *
 * A client must never see the end offset decrease. The start offset may decrease after a failover, because each replica applies size-based
 * retention independently.
 */
function checkRecent(history: readonly Entry[]): Anomaly[] {
  const anomalies: Anomaly[] = []
  const seen = new Map<string, Kept>()
  for (const entry of history) {
    if (entry.op !== 'kept') continue
    const who = `${entry.process} ${entry.partition}`
    const before = seen.get(who)
    if (before !== undefined && entry.end < before.end)
      anomalies.push({
        kind: 'offset-regress',
        what: `${entry.process} saw partition ${entry.partition} end at ${before.end}, and then at ${entry.end}`,
      })
    seen.set(who, entry)
    if (entry.start === 0) continue
    const bytesMax = (entry.end - entry.start) * KEPT_RECORD_BYTES_MAX
    if (bytesMax < RECENT_BYTES)
      anomalies.push({
        kind: 'early-deletion',
        what: `partition ${entry.partition} is kept from ${entry.start} to ${entry.end}: ${bytesMax} bytes at most, of ${RECENT_BYTES}`,
      })
  }
  return anomalies
}
