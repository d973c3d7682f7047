/** The reference semantics of filters, tables and compaction. They follow the manual, and share no code with the product. */
import type { Entry, TopicOutcome } from './outcome.ts'
import type { Conditions } from './plan.ts'

type Content = Pick<Entry, 'key' | 'value' | 'headers'>

/** Conditions on one field are combined with OR, and different fields with AND. */
export function matches(filter: Conditions, record: Content): boolean {
  const byField = Map.groupBy(filter, (condition) => condition.slice(0, condition.indexOf('=')))
  return [...byField].every(([field, conditions]) =>
    conditions.some((condition) => textsOf(field, record).some((text) => fits(condition.slice(field.length + 1), text))),
  )
}

export function keyConditions(filter: Conditions): Conditions {
  return filter.filter((condition) => condition.startsWith('key='))
}

/** The patterns of a plan contain no special character of regular expressions, except `.` and the wildcard. */
function fits(pattern: string, text: string): boolean {
  return new RegExp(`^${pattern.replaceAll('.', '\\.').replaceAll('*', '.*')}$`, 's').test(text)
}

function textsOf(field: string, { key, value, headers }: Content): string[] {
  if (field === 'key') return [key]
  if (field.startsWith('header.')) return [headers[field.slice('header.'.length)] ?? []].flat()
  if (value === null) return []
  if (field === 'value') return [value]
  return leavesOf('value', jsonOf(value) ?? {}).flatMap(([path, text]) => (path === field ? [text] : []))
}

/** Parses a value, which may have a five-byte schema prefix. Returns undefined if it is not a JSON object. */
function jsonOf(value: string): unknown {
  const text = value.startsWith('\0') ? value.slice(5) : value
  return text.startsWith('{') ? JSON.parse(text) : undefined
}

/** Every string, number and boolean, with the field names that lead to it. */
function leavesOf(path: string, json: unknown): [path: string, text: string][] {
  if (Array.isArray(json)) return json.flatMap((element) => leavesOf(path, element))
  if (typeof json !== 'object') return [[path, typeof json === 'string' ? json : JSON.stringify(json)]]
  return Object.entries(json ?? {}).flatMap(([name, child]) => leavesOf(`${path}.${name}`, child))
}

/** Each partition contributes its latest record of a key, unless that is a tombstone. The highest timestamp wins, then the partition. */
export function tableOf(history: readonly Entry[], filter: Conditions = []): Map<string, string> {
  const latest = new Map(history.map((entry) => [`${entry.partition} ${entry.key}`, entry]))
  const versions = [...latest.values()].filter(({ value }) => value !== null)
  versions.sort((a, b) => a.timestampMs - b.timestampMs || a.partition - b.partition)
  const winners = [...new Map(versions.map((entry) => [entry.key, entry])).values()]
  return new Map(winners.filter((entry) => matches(filter, entry)).map(({ key, value }) => [key, value as string]))
}

/** The keys that have records in several partitions. */
export function splitKeys(history: readonly Entry[]): string[] {
  const byKey = Map.groupBy(history, ({ key }) => key)
  return [...byKey].filter(([, entries]) => new Set(entries.map(({ partition }) => partition)).size > 1).map(([key]) => key)
}

/** The earliest time at which compaction can remove a record because a later one has its key. */
export function supersededMs({ compaction, history }: TopicOutcome, { partition, offset, key }: Entry): number {
  const next = history.find((other) => other.partition === partition && other.key === key && other.offset > offset)
  return compaction === 'eager' && next !== undefined ? next.visibleMs : Number.POSITIVE_INFINITY
}

/** The earliest time at which compaction can remove a tombstone because of its age. */
export function expiredMs({ compaction, deleteRetentionMs }: TopicOutcome, { value, visibleMs }: Entry): number {
  return compaction === 'eager' && value === null ? visibleMs + deleteRetentionMs : Number.POSITIVE_INFINITY
}
