/**
 * The one model of the committed records, for every protocol and every cluster of a run. It follows what the clients were told, and imports
 * nothing from the product but types.
 *
 * A record is `absent` until its commit is requested, `unknown` until that is acknowledged, and then `present`. The first observation of an
 * unknown record decides it for all clusters. Only a restore of the primary and a forced promotion can take records back.
 */
import type { PromotedPartition } from '../../../../client/index.ts'
import type { Entry } from '../outcome.ts'
import type { Verdict } from '../verdict.ts'
import type { PointTimes } from './site.ts'

export const [LEDGER, TABLE] = ['ledger', 'table'] as const

/** A record as a cluster shows it. */
export type Seen = Pick<Entry, 'partition' | 'offset' | 'key' | 'value' | 'headers'>

export interface ModelRecord {
  readonly topic: string
  readonly id: string
  readonly key: string | null
  /** The size of the value, which is the padded id. Undefined for a tombstone. */
  readonly bytes: number | undefined
  readonly write: Write
  fate: 'absent' | 'unknown' | 'present'
  /** Since when it is known to be present. */
  presentMs?: number
  place?: { readonly partition: number; readonly offset: number }
  /** When a consumer of its queue acknowledged it, or its removal was checked. */
  consumedMs?: number | undefined
  /** When a consumer acknowledged its dead letter. */
  deadLetterMs?: number | undefined
}

export interface Write {
  readonly isTransaction: boolean
  /** A forced promotion, or a restore without a point, can keep a part of a transaction. */
  isAtomic: boolean
  readonly records: ModelRecord[]
  requestedMs?: number
}

export function valueOf({ id, bytes }: ModelRecord): string | null {
  return bytes === undefined ? null : id.padEnd(bytes)
}

export function titleOf({ topic, id, place }: ModelRecord): string {
  return `${id} (${topic}${place === undefined ? '' : `/${place.partition}/${place.offset}`})`
}

export class Model {
  readonly #clock: { readonly nowMs: number }
  readonly #verdict: Verdict
  /** By topic and id. A message that reaches two queues is two records with one id. */
  readonly #topics = new Map<string, Map<string, ModelRecord>>()
  #count = 0

  constructor(clock: { readonly nowMs: number }, verdict: Verdict) {
    this.#clock = clock
    this.#verdict = verdict
  }

  begin(isTransaction: boolean): Write {
    return { isTransaction, isAtomic: isTransaction, records: [] }
  }

  /** Adds a record with a new id to each of the topics, and returns the first. */
  add(write: Write, topics: readonly string[], bytes: number | undefined, key: string | null = null): ModelRecord {
    const id = `${write.isTransaction ? 'transactional' : 'plain'}-${++this.#count}`
    const records = topics.map((topic): ModelRecord => ({ topic, id, key, bytes, write, fate: 'absent' }))
    for (const record of records) this.#topics.getOrInsertComputed(record.topic, () => new Map()).set(id, record)
    write.records.push(...records)
    return records[0] as ModelRecord
  }

  requested(write: Write): void {
    write.requestedMs = this.#clock.nowMs
    for (const record of write.records) record.fate = 'unknown'
  }

  acknowledged(write: Write): void {
    for (const record of write.records) this.#keep(record)
    this.#verdict.count('records acknowledged', write.records.length)
  }

  recordsOf(topic: string): ModelRecord[] {
    return [...(this.#topics.get(topic)?.values() ?? [])]
  }

  /** Checks a record that a reader or a consumer of `where` has received. */
  received(where: string, topic: string, id: string): ModelRecord | undefined {
    const record = this.#topics.get(topic)?.get(id)
    if (record === undefined) this.#verdict.fail('altered', `${where} has ${id} in ${topic}, where it was never sent`)
    else if (record.fate === 'absent') this.#verdict.fail('uncommitted', `${where} shows ${titleOf(record)}, which is not committed`)
    else for (const one of record.write.isAtomic ? record.write.records : [record]) this.#keep(one)
    return record
  }

  /** Checks a committed record of a log. It has the same place in every cluster. Topics that no client writes to are ignored. */
  saw(where: string, topic: string, { partition, offset, key, value, headers }: Seen): ModelRecord | undefined {
    const record = this.#topics.has(topic) ? this.received(where, topic, headers['id'] ?? String(value).trimEnd()) : undefined
    if (record === undefined) return undefined
    record.place ??= { partition, offset }
    if (record.place.partition !== partition || record.place.offset !== offset)
      this.#verdict.fail('duplicate', `${where} has ${titleOf(record)} at ${partition}/${offset}`)
    if (key !== String(record.key) || value !== valueOf(record)) this.#verdict.fail('altered', `${where} has changed ${titleOf(record)}`)
    return record
  }

  /** Checks everything that a consumer reads from a topic while no write is in progress. */
  compare(where: string, topic: string, entries: readonly Seen[]): void {
    const visible = new Set(entries.flatMap((entry) => this.saw(where, topic, entry) ?? []))
    for (const record of this.recordsOf(topic)) {
      if (visible.has(record) || (topic === TABLE && visible.values().some((later) => maySupersede(later, record)))) continue
      if (record.fate === 'present') this.#verdict.fail('lost', `${where} lacks the committed record ${titleOf(record)}`)
      else record.fate = 'absent'
    }
    this.#verdict.count('records compared', visible.size)
    const removed = this.recordsOf(topic).filter((record) => record.fate === 'present' && !visible.has(record))
    this.#verdict.count('records compacted', removed.length)
  }

  /** The primary has been replaced by its restore point or, with `isLatest`, by each partition's newest archived records. */
  restored({ requestedMs, storedMs }: PointTimes, isLatest: boolean): void {
    for (const record of this.#all()) {
      record.write.isAtomic &&= !isLatest
      if (!isLatest && (record.write.requestedMs ?? 0) > storedMs) record.fate = 'absent'
      else if (record.fate === 'present' && (record.presentMs ?? 0) >= requestedMs) record.fate = 'unknown'
      if ((record.consumedMs ?? 0) > storedMs) record.consumedMs = undefined
      if ((record.deadLetterMs ?? 0) > storedMs) record.deadLetterMs = undefined
    }
  }

  /** The primary has been replaced by a copy with these ends, in which `copied` have been seen. */
  promotedByForce(ends: readonly PromotedPartition[], copied: ReadonlySet<ModelRecord>): void {
    const table = this.recordsOf(TABLE).filter(({ fate }) => fate !== 'absent')
    for (const record of this.#all()) {
      const { topic, place, write } = record
      write.isAtomic = false
      if (record.fate === 'absent' || copied.has(record)) continue
      const end = ends.find((one) => one.topic === topic && one.partition === place?.partition)
      if (place === undefined || end === undefined) record.fate = 'unknown'
      else if (place.offset >= end.endOffset) record.fate = 'absent'
      else if (write.isTransaction && end.abortedTransactions.some(({ firstOffset }) => firstOffset <= place.offset))
        record.fate = 'unknown'
      // The source may have compacted it before it was copied, in favour of a record that was never copied.
      else if (topic === TABLE && table.some((later) => maySupersede(later, record))) record.fate = 'unknown'
    }
  }

  #keep(record: ModelRecord): void {
    if (record.fate === 'absent') this.#verdict.fail('not-atomic', `${titleOf(record)} is missing from a committed write`)
    if (record.fate !== 'present') record.presentMs = this.#clock.nowMs
    record.fate = 'present'
  }

  #all(): Iterable<ModelRecord> {
    return this.#topics.values().flatMap((records) => records.values())
  }
}

function maySupersede(later: ModelRecord, record: ModelRecord): boolean {
  return later !== record && later.key === record.key && (later.place?.offset ?? Number.POSITIVE_INFINITY) > (record.place?.offset ?? -1)
}
