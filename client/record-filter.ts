/** The `filter` option of consumers and tables. */
import type { RecordView } from '../protocol/records/batch-reader.ts'
import { crc32c } from '../protocol/records/crc32c.ts'
import { TidemarkError } from '../protocol/errors.ts'
import type { Filter, Verdict } from '../protocol/records/filter.ts'
import { decodeField, placeOf, usesContext } from './serialization.ts'
import type { ContextCodec, TopicRef } from './topic.ts'

/** The `filter_hash` of a group member's heartbeats. */
export function filterHash(filter: Filter | undefined): number {
  return filter === undefined ? 0 : crc32c(Buffer.from([...new Set(filter.conditions)].sort().join('\n')))
}

/** Fails like `decodeField`. */
export type SchemaFilter = (partition: number, record: RecordView) => boolean | Promise<boolean>

/** Replaces `filter.matches` if the filter tests fields, which may need a schema. Otherwise returns undefined. */
export function schemaFilter(
  client: object,
  { name, value }: TopicRef<unknown, unknown, never, never>,
  filter: Filter | undefined,
): SchemaFilter | undefined {
  if (filter?.needsFields !== true) return undefined
  if (!usesContext(value))
    return (partition, record) => {
      const verdict = filter.evaluate(record)
      if (typeof verdict !== 'boolean' && hasSchemaId(record)) throw undecidable(name, partition, record, NEEDS_CODEC)
      return isMatch(verdict, name, partition, record)
    }
  if (value.jsonText === undefined)
    throw new TidemarkError(
      'USAGE',
      `a filter on fields needs jsonText in the value codec of topic ${name}; forward that of the schema codec`,
    )
  const asJson = { usesContext: true, encode: value.encode, decode: value.jsonText.bind(value) } as ContextCodec<string, never>
  const others = filter.withoutFields()
  return (partition, record) => {
    const json = others.matches(record) ? decodeField(asJson, record.value, client, name, partition, record, 'value') : null
    const decide = (text: string): boolean => isMatch(filter.evaluate(record, text), name, partition, record)
    return json instanceof Promise ? json.then(decide) : json !== null && decide(json)
  }
}

const NEEDS_CODEC = 'it has a schema id, so a filter on its fields needs a schema codec, or the condition value={* to exclude it'

function isMatch(verdict: Verdict, topic: string, partition: number, record: RecordView): boolean {
  if (verdict === 'malformed') throw undecidable(topic, partition, record, 'it is malformed JSON, so the filter cannot test its fields')
  return verdict === true
}

/** Repeats the test of `frameOf`, which the main entry does not load. */
function hasSchemaId({ value, headers }: RecordView): boolean {
  const hasPrefix = value?.[0] === 0 && value.length >= 5 && value.readInt32BE(1) > 0
  return hasPrefix || headers.some(([name, id]) => name === '__value_schema_id' && id !== null)
}

/** The error for a record that may match, and so must not be skipped. */
function undecidable(topic: string, partition: number, { offset }: RecordView, problem: string): TidemarkError {
  return new TidemarkError('SERIALIZATION_FAILED', `the value of record ${topic}-${partition} at offset ${offset}: ${problem}`, {
    record: placeOf(topic, partition, offset),
  })
}
