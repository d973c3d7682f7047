/** The `filter` option of consumers and tables, which warns about values that it cannot decode. */
import type { RecordView } from '../protocol/records/batch-reader.ts'
import { crc32c } from '../protocol/records/crc32c.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { Filter, NOT_JSON } from '../protocol/filter.ts'
import type { Warner } from './arguments.ts'
import { decodeField, placeOf, usesContext } from './serialization.ts'
import type { ContextCodec, TopicRef } from './topic.ts'

/** Throws `INVALID_REQUEST` for an invalid filter. Repeated warnings are suppressed and counted. */
export function recordFilter(option: string | readonly string[] | undefined, warnings: Warner | undefined): Filter {
  const filter: Filter = Filter.from(option, () => warnings?.warn('TIDEMARK_FILTER_UNDECODABLE', subject, PROBLEM))
  // A pattern may be part of a record, which warnings must not contain.
  const subject = `the filter on ${[...new Set(filter.conditions.map((condition) => condition.split('=')[0]))].join(', ')}`
  return filter
}

const PROBLEM = `it skips records whose values ${NOT_JSON}, or read Avro and Protobuf with a schema codec`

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
  if (!usesContext(value)) return (partition, record) => filter.evaluate(record) ?? refuseFramed(name, partition, record)
  if (value.jsonText === undefined)
    throw new TidemarkError(
      'USAGE',
      `a filter on fields needs jsonText in the value codec of topic ${name}; forward that of the schema codec`,
    )
  const asJson = { usesContext: true, encode: value.encode, decode: value.jsonText.bind(value) } as ContextCodec<string, never>
  const others = filter.withoutFields()
  return (partition, record) => {
    const json = others.matches(record) ? decodeField(asJson, record.value, client, name, partition, record, 'value') : null
    return json instanceof Promise ? json.then((text) => filter.matches(record, text)) : json !== null && filter.matches(record, json)
  }
}

/** A value with a schema id may match, so it must not be skipped. This repeats the test of `frameOf`, which the main entry does not load. */
function refuseFramed(topic: string, partition: number, { value, headers, offset }: RecordView): false {
  const hasPrefix = value?.[0] === 0 && value.length >= 5 && value.readInt32BE(1) > 0
  if (!hasPrefix && !headers.some(([name, id]) => name === '__value_schema_id' && id !== null)) return false
  const problem = 'it has a schema id, so a filter on its fields needs a schema codec, or the condition value={* to exclude it'
  throw new TidemarkError('SERIALIZATION_FAILED', `the value of record ${topic}-${partition} at offset ${offset}: ${problem}`, {
    record: placeOf(topic, partition, offset),
  })
}
