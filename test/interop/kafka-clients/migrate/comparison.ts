/** Compares a topic or a group on Kafka with its copy on tidemark, through Kafka's Java client. A difference throws. */
import assert from 'node:assert/strict'
import type { Environment } from './environment.ts'
import type { Partitions } from './java-client.ts'
import type { SourceGroup, SourceTopic } from './source-data.ts'

const INHERITED_SETTINGS = ['cleanup.policy', 'retention.ms', 'max.message.bytes', 'message.timestamp.before.max.ms']

/** Returns the number of records that were compared with `read_committed` and with `read_uncommitted`. */
export async function compareRecords({ source, target }: Environment, { topic, settings }: SourceTopic): Promise<number[]> {
  const counts: number[] = []
  let latest: Partitions | undefined
  for (const isolation of ['read_committed', 'read_uncommitted'] as const) {
    let [expected, actual] = [await source('read', { topic, isolation }), await target('read', { topic, isolation })]
    // The clusters compact independently, so only the latest committed record of each key is certain to be on both.
    if (settings['cleanup.policy'] === 'compact') {
      if (latest === undefined) assertSame(`${topic}, latest records`, latestPerKey(expected), latestPerKey(actual))
      latest ??= latestPerKey(expected)
      expected = atOffsetsOf(expected, actual, latest)
      actual = atOffsetsOf(actual, expected)
    }
    assertSame(`${topic}, ${isolation}`, expected, actual)
    counts.push(expected.flat().length)
  }
  return counts
}

export async function compareSettings({ source, target }: Environment, { topic, settings }: SourceTopic): Promise<void> {
  const [expected, actual] = [await source('settings', { topic }), await target('settings', { topic })]
  for (const name of [...INHERITED_SETTINGS, ...Object.keys(settings)])
    assert.equal(actual[name], expected[name], `${topic}: ${name} is ${expected[name]} on Kafka, ${actual[name]} on tidemark`)
}

/** Checks that a member on tidemark receives exactly the records from the group's `offsets` on Kafka. Returns their number. */
export async function compareGroup(
  { source, target }: Environment,
  { group, topic }: SourceGroup,
  offsets: readonly number[],
): Promise<number> {
  const all = await source('read', { topic, isolation: 'read_committed' })
  const unconsumed = all.map((records, partition) => records.filter(({ offset }) => offset >= (offsets[partition] ?? 0)))
  assertSame(`group ${group}`, unconsumed, await target('resume', { topic, group }))
  return unconsumed.flat().length
}

/** Keeps only the latest record of each key, including tombstones. */
function latestPerKey(partitions: Partitions): Partitions {
  return partitions.map((records) => {
    const latest = new Map(records.map((record) => [record.key, record]))
    return records.filter((record) => latest.get(record.key) === record)
  })
}

/** Keeps the records whose offsets are in one of `others`. */
function atOffsetsOf(partitions: Partitions, ...others: readonly Partitions[]): Partitions {
  return partitions.map((records, partition) => {
    const offsets = new Set(others.flatMap((other) => other[partition] ?? []).map(({ offset }) => offset))
    return records.filter(({ offset }) => offsets.has(offset))
  })
}

function assertSame(subject: string, source: Partitions, target: Partitions): void {
  assert.equal(target.length, source.length, `${subject}: ${source.length} partitions on Kafka, ${target.length} on tidemark`)
  for (const [partition, expected] of source.entries()) {
    const actual = target[partition] ?? []
    for (let index = 0; index < Math.max(expected.length, actual.length); index++) {
      const [kafka, tidemark] = [expected, actual].map((records) => JSON.stringify(records[index] ?? 'no record'))
      assert.ok(kafka === tidemark, `${subject}, partition ${partition}: ${kafka} on Kafka, ${tidemark} on tidemark`)
    }
  }
}
