/** Compares a topic or a group on Kafka with its copy on tidemark. Each difference is one sentence. */
import type { Partitions, Settings, StoredRecord } from './java-client.ts'

/** Serializes the parts of a record that a migration preserves. The offset is omitted, because it changes. */
function contentOf(record: StoredRecord | undefined): string {
  if (record === undefined) return 'no record'
  const { key, value, headers, timestamp } = record
  return JSON.stringify({ key, value, headers, timestamp })
}

/**
 * Keeps only the latest record of each key, including tombstones. The clusters compact at different times, so only these records are
 * certain to be on both.
 */
export function latestPerKey(partitions: Partitions): Partitions {
  return partitions.map((records) => {
    const latest = new Map(records.map((record) => [record.key, record]))
    return records.filter((record) => latest.get(record.key) === record)
  })
}

/** Reports the first difference in each partition. */
export function compareRecords(source: Partitions, target: Partitions): string[] {
  if (source.length !== target.length) return [`${source.length} partitions on Kafka, ${target.length} on tidemark`]
  return source.flatMap((expected, partition) => {
    const actual = target[partition] ?? []
    for (let index = 0; index < Math.max(expected.length, actual.length); index++) {
      const [kafka, tidemark] = [contentOf(expected[index]), contentOf(actual[index])]
      if (kafka !== tidemark) return [`partition ${partition}, record ${index}: ${kafka} on Kafka, ${tidemark} on tidemark`]
    }
    return []
  })
}

export interface DifferingDefault {
  readonly name: string
  readonly kafka: string
  readonly tidemark: string
}

/**
 * Compares the effective settings of a topic on the two clusters. A setting may differ only if the topic inherits it and the migration
 * guide documents both defaults.
 */
export function compareSettings(source: Settings, target: Settings, documented: readonly DifferingDefault[]): string[] {
  return Object.entries(source).flatMap(([name, { value, isInherited }]) => {
    const actual = target[name]?.value
    const isDocumented = isInherited && documented.some((row) => row.name === name && row.kafka === value && row.tidemark === actual)
    return actual === value || isDocumented ? [] : [`${name} is ${value} on Kafka, ${actual ?? 'missing'} on tidemark`]
  })
}

export interface Resumption {
  /** Records that the group had not consumed on Kafka. */
  readonly unconsumed: number
  /** Unconsumed records that the group did not receive from tidemark. */
  readonly skipped: number
  /** Records that the group had consumed on Kafka and received again. */
  readonly redelivered: number
}

/**
 * Counts the records that a group skipped or received again after the migration. `committed` has the group's offsets on Kafka by partition,
 * and `received` the records that it then read from tidemark.
 */
export function compareResumption(source: Partitions, committed: readonly number[], received: Partitions): Resumption {
  const total = { unconsumed: 0, skipped: 0, redelivered: 0 }
  for (const [partition, records] of source.entries()) {
    const contents = new Set(received[partition]?.map(contentOf))
    for (const record of records) {
      const isConsumed = record.offset < (committed[partition] ?? 0)
      const isReceived = contents.has(contentOf(record))
      if (!isConsumed) total.unconsumed++
      if (!isConsumed && !isReceived) total.skipped++
      if (isConsumed && isReceived) total.redelivered++
    }
  }
  return total
}
