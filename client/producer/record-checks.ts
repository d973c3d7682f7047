/**
 * Finds mistakes in the arguments of a write. A record may be a consumed message or have unrelated fields, so only the fields that look like
 * record options are refused.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { nearestName } from '../../protocol/naming/nearest-name.ts'
import { argumentError, isObject } from '../arguments.ts'
import type { OutgoingRecord } from '../types.ts'

/** For each optional field of a record, the names that other libraries or a guess would give it. */
const SYNONYMS: Readonly<Record<Exclude<keyof OutgoingRecord<never, never>, 'value'>, RegExp>> = {
  key: /^((partition|routing|ordering|message)?key(s|base64)?|messagegroupid)$/,
  headers: /^(headers?(base64)?|messageattributes)$/,
  timestamp: /^timestamp/,
  partition: /^partition/,
  delay: /^(delay|(deliver|run|start|send)(after|in)$)/,
  deliverAt: /^(deliver|run|send|scheduled?)at(ms)?$/,
}

/** Advice for the fields of a record that are passed as options of the call. */
export const RECORD_FIELD_HINTS: Readonly<Record<string, string>> = Object.fromEntries(
  Object.keys(SYNONYMS).map((field) => [field, `set \`${field}\` in the record`]),
)

/** Options that other job queues set for each job. */
const JOB_OPTIONS = /^(attempts|retries|backoff|priority|jobid|repeat|ttl|expiration|opts)$/

interface Suspicion {
  /** The record field that was probably meant. */
  readonly field?: string
  readonly advice: string
}

const CACHED_NAMES_MAX = 1000
/** By field name. Null for an unrelated field. */
const suspicions = new Map<string, Suspicion | null>()

interface Destination {
  readonly name: string
}

/** Checks a record or an array of records. Throws `USAGE` if one is not an object, or has a misnamed field. */
export function checkRecords(topic: Destination, records: unknown): void {
  if (!Array.isArray(records)) checkRecord(topic, records)
  else for (const record of records) checkRecord(topic, record)
}

function checkRecord(topic: Destination, record: unknown): void {
  if (!isObject(record)) throw argumentError(`a record for ${topic.name}`, record, 'an object such as { key, value }')
  const { value, headers } = record
  // Encoding rejects this record. It may be a large buffer, whose indexes must not be enumerated.
  if (value === undefined) return
  if (headers !== undefined) checkHeaders(topic.name, headers)
  // The other fields of a consumed message come from the library.
  if (record['rawKey'] !== undefined && record['toJSON'] !== undefined) return
  for (const name in record) {
    if (name === 'value' || name === 'key' || name === 'headers' || name === 'partition') continue
    const suspicion = suspicionOf(name)
    if (suspicion === null || record[name] === undefined || record[suspicion.field ?? 'rawKey'] !== undefined) continue
    const problem = `a record for ${topic.name} has the unknown field ${JSON.stringify(name)}; ${suspicion.advice}`
    throw new TidemarkError('USAGE', problem, { outcome: 'failed' })
  }
}

function checkHeaders(topic: string, headers: unknown): void {
  if (Array.isArray(headers) ? headers.every(Array.isArray) : isObject(headers) || headers === false) return
  throw argumentError(`\`headers\` of a record for ${topic}`, headers, 'an object, a Map, or an array of [name, value] pairs')
}

function suspicionOf(name: string): Suspicion | null {
  let suspicion = suspicions.get(name)
  if (suspicion === undefined) {
    if (suspicions.size >= CACHED_NAMES_MAX) suspicions.clear()
    suspicions.set(name, (suspicion = classify(name)))
  }
  return suspicion
}

function classify(name: string): Suspicion | null {
  const normalized = name.toLowerCase().replace(/[_-]/g, '')
  if (JOB_OPTIONS.test(normalized)) return { advice: 'records have no job options; see the options of queue.work and of the topic' }
  const synonym = Object.entries(SYNONYMS).find(([, names]) => names.test(normalized))?.[0]
  // Many ordinary words are within two edits of a field name, so a typo must also start like the field and have a similar length.
  const similar = Object.keys(SYNONYMS).filter(
    (field) => field.startsWith(name.slice(0, field.length > 5 ? 1 : 2)) && Math.abs(field.length - name.length) <= 1,
  )
  const field = synonym ?? nearestName(name, similar)
  return field === undefined ? null : { field, advice: `set \`${field}\` in the record` }
}
