/** Encodes the JSON keys and values that the CLI, the HTTP API and the console write to a topic with subjects. */
import { isUtf8 } from 'node:buffer'
import { TidemarkError } from '../protocol/errors.ts'
import type { PartInput, RecordContent } from '../protocol/json/record-input.ts'
import { markOf } from '../protocol/text/text-files.ts'
import { type Frame, frameOf, framePrefix, SCHEMA_ID_HEADERS, type SchemaId } from './framing.ts'
import type { EncodedPayload, PayloadInput } from './payload-encoding.ts'
import type { Subject, TopicSubjects } from './topic-subjects.ts'

export type Part = 'key' | 'value'

/** Whether the key and the value of a record have a schema id. Undefined for a null, or if there is no record. */
export type Framing = Readonly<Partial<Record<Part, boolean | undefined>>>

export interface EncoderOptions {
  readonly topic: string
  /** The error if it is unknown whether the topic has subjects. */
  readonly subjects: TopicSubjects | TidemarkError
  /** Whether a write may proceed although `subjects` is an error. False if the topic may have a schema with a rule, such as encryption. */
  readonly survivesOutage: boolean
  /** Whether the caller has asked for encoding. Otherwise it is refused for a topic whose consumers may expect plain records. */
  readonly isWanted: boolean
  /** The parts that are left unchanged with a warning if they cannot be encoded, because a user or the leader decides afterwards. */
  readonly tolerated: readonly Part[]
  /** How the caller chooses between encoding and writing unchanged. Part of error messages. */
  readonly flags: { readonly encode: string; readonly unchanged: string }
  /** The framing of the topic's newest record. A cached result must be read again unless its part `recheck` is framed. */
  readonly newest: (recheck?: Part) => Promise<Framing>
  /** Returns one result for each input. Rejects if the schema cannot be used. */
  readonly encode: (id: SchemaId, inputs: readonly PayloadInput[]) => Promise<readonly EncodedPayload[]>
}

export interface EncodingWarning extends Pick<TidemarkError, 'code' | 'message'> {
  readonly index: number
  /** False if the key or value was left unchanged. */
  readonly isEncoded: boolean
  readonly part: Part
}

export interface EncodedRecords<Content> {
  /** All records, or those before the one that was refused. */
  readonly records: readonly Content[]
  readonly refusal?: TidemarkError | undefined
  readonly warnings: readonly EncodingWarning[]
}

/** A key or value that should be encoded. It has both results if it matches only an earlier version. */
interface Field extends PartInput {
  readonly text: string | undefined
  /** The record's schema id header, which replaces the prefix. */
  readonly header: Frame | undefined
  encoded?: Buffer
  problem?: Pick<TidemarkError, 'code' | 'message'>
  /** Whether it may be written unchanged despite its problem. */
  mayPass?: boolean
}

const EMPTY = Buffer.alloc(0)

/** After any other problem, the schema may have a rule that was not applied. */
const TOLERABLE: ReadonlySet<unknown> = new Set(['SERIALIZATION_FAILED', 'SUBJECT_AUTHORIZATION_FAILED'])

export async function encodeRecords<Content extends RecordContent>(
  given: readonly Content[],
  options: EncoderOptions,
): Promise<EncodedRecords<Content>> {
  const fields = { key: await encodePart(given, 'key', options), value: await encodePart(given, 'value', options) }
  const records: Content[] = []
  const warnings: EncodingWarning[] = []
  for (const [index, record] of given.entries()) {
    for (const part of ['key', 'value'] as const) {
      const { problem, encoded, mayPass } = fields[part][index] ?? {}
      if (problem === undefined) continue
      const { code } = problem
      const message = `the ${part} ${problem.message}`
      if (encoded === undefined && mayPass !== true)
        return {
          records,
          warnings: warnings.filter((one) => one.index < index),
          refusal: new TidemarkError(code, message, { outcome: 'failed' }),
        }
      warnings.push({ index, part, code, message, isEncoded: encoded !== undefined })
    }
    records.push({ ...record, key: fields.key[index]?.encoded ?? record.key, value: fields.value[index]?.encoded ?? record.value })
  }
  return { records, warnings }
}

export function framingOf(record: Pick<RecordContent, Part | 'headers'>): Framing {
  const [key, value] = (['key', 'value'] as const).map((part) => {
    const bytes = record[part] ?? undefined
    return bytes && frameOf(bytes, schemaHeaderOf(record, part)) !== undefined
  })
  return { key, value }
}

/** False if `encodeRecords` would change nothing. */
export function needsEncoding(records: readonly RecordContent[], subjects: EncoderOptions['subjects']): boolean {
  if (TidemarkError.is(subjects) || (subjects.key ?? subjects.value) !== undefined) return true
  return records.some(({ keyInput, valueInput }) => (keyInput?.schema ?? valueInput?.schema) !== undefined)
}

/** Strict encoding without a subject means a mistyped name or a missing permission. */
export function requireSubjects(topic: string, subjects: EncoderOptions['subjects']): void {
  if (TidemarkError.is(subjects)) throw new TidemarkError(subjects.code, subjects.message, { outcome: 'failed' })
  if (needsEncoding([], subjects)) return
  const message = `cannot encode for topic ${topic}: neither ${topic}-value nor ${topic}-key is a subject that you may describe`
  throw new TidemarkError('UNKNOWN_SCHEMA', message, { outcome: 'failed' })
}

async function encodePart(records: readonly RecordContent[], part: Part, options: EncoderOptions): Promise<(Field | undefined)[]> {
  const { topic, subjects } = options
  const subject = TidemarkError.is(subjects) ? subjects : subjects[part]
  const fields = records.map((record) => fieldOf(record, part, subject !== undefined))
  const unnamed = fields.filter((field): field is Field => field !== undefined && field.schema === undefined)
  const isTolerated = options.tolerated.includes(part)
  if (unnamed.length > 0 && !options.isWanted && !TidemarkError.is(subject) && (await options.newest(part))[part] === false) {
    const { encode, unchanged } = options.flags
    const doubt = `has the subject ${topic}-${part}, but the ${part} of the topic's newest record has no schema id`
    const message = `${doubt}; pass ${encode} to encode it, or ${unchanged} to write it unchanged`
    for (const field of unnamed) field.problem = { code: 'SERIALIZATION_FAILED', message }
    return fields
  }
  const present = fields.filter((field) => field !== undefined)
  let failure = TidemarkError.is(subject) ? subject : undefined
  for (const [id, group] of Map.groupBy(present, ({ header, schema }) => header?.id ?? schema?.id)) {
    // Stop at the first failure, because every record can name another id.
    failure ??= await encodeGroup(group, id, subject as Subject | undefined, options).catch((error: unknown) => TidemarkError.from(error))
    if (failure === undefined) continue
    const cause = failure === subject ? `was not checked for a subject ${topic}-${part}` : `cannot be encoded for ${topic}-${part}`
    const problem = { code: failure.code, message: `${cause}: ${failure.message}` }
    for (const field of group) if (field.encoded === undefined) field.problem = problem
  }
  const outagePasses = TidemarkError.is(subject) && unnamed.length > 0 && (await passesOutage(part, options))
  for (const field of unnamed) field.mayPass = TidemarkError.is(subject) ? outagePasses : isTolerated && TOLERABLE.has(field.problem?.code)
  return fields
}

/** Most topics do not need the registry, so they stay writable unless their newest record has a schema. */
async function passesOutage(part: Part, { survivesOutage, tolerated, newest }: EncoderOptions): Promise<boolean> {
  return survivesOutage && (tolerated.includes(part) || (await newest().catch((): Framing => ({})))[part] !== true)
}

function schemaHeaderOf({ headers }: Pick<RecordContent, 'headers'>, part: Part): Buffer | null | undefined {
  return headers?.findLast(([name]) => name === SCHEMA_ID_HEADERS[part])?.[1]
}

function fieldOf(record: RecordContent, part: Part, hasSubject: boolean): Field | undefined {
  const bytes = record[part] ?? undefined
  const { form = 'text', schema } = record[`${part}Input`] ?? {}
  if (bytes === undefined || (schema === undefined && !hasSubject)) return undefined
  const header = frameOf(EMPTY, schemaHeaderOf(record, part))
  if (frameOf(bytes) !== undefined || (header !== undefined && schema === undefined)) return undefined
  return { form, schema, header, text: form === 'bytes' ? undefined : textOf(bytes, form) }
}

function textOf(bytes: Buffer, form: PartInput['form']): string | undefined {
  const [encoding] = markOf(bytes) ?? []
  if (encoding === undefined || form !== 'text') return isUtf8(bytes) ? bytes.toString() : undefined
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes)
  } catch {
    return undefined
  }
}

/** Encodes fields that name the same schema, or none. An id outside the subject is ignored, because it may be from another registry. */
async function encodeGroup(
  fields: readonly Field[],
  id: SchemaId | undefined,
  subject: Subject | undefined,
  options: EncoderOptions,
): Promise<undefined> {
  const isForeign = typeof id === 'number' && (await subject?.versions.load())?.every((one) => one.id !== id) === true
  if (id !== undefined && !isForeign) {
    await encodeFields(fields, id, `schema ${id}`, options)
    return
  }
  if (subject === undefined) throw new TidemarkError('UNKNOWN_SCHEMA', 'the subject does not exist')
  const latest = await subject.latest.load()
  let rest = await encodeFields(fields, latest.id, `version ${latest.version} of subject ${subject.name}`, options)
  for (const { id: earlier, version } of rest.length === 0 ? [] : await subject.versions.load()) {
    if (version >= latest.version) continue
    rest = await encodeFields(rest, earlier, `version ${version}`, options).catch((error: unknown) => {
      if (TidemarkError.from(error).code === 'INVALID_SCHEMA') return rest
      throw error
    })
  }
}

/** Returns the fields that another version could match. A field keeps its first problem. */
async function encodeFields(fields: readonly Field[], id: SchemaId, schemaName: string, { encode }: EncoderOptions): Promise<Field[]> {
  const inputs = fields.flatMap(({ text, form, schema }) => (text === undefined ? [] : { text, form, message: schema?.message }))
  const payloads = (inputs.length === 0 ? [] : await encode(id, inputs)).values()
  for (const field of fields) {
    const { text, form, header, problem } = field
    const unreadable = form === 'bytes' ? 'it is given as bytes without a schema id' : 'it is not UTF-8 text'
    const payload = text === undefined ? unreadable : (payloads.next().value as EncodedPayload)
    const result = typeof payload === 'string' ? payload : framed(id, payload, header)
    if (typeof result === 'string') field.problem ??= { code: 'SERIALIZATION_FAILED', message: `does not match ${schemaName}: ${result}` }
    else {
      field.encoded = result
      if (problem !== undefined) field.problem = { ...problem, message: `is encoded with ${schemaName}, because it ${problem.message}` }
    }
  }
  return fields.filter(({ text, encoded }) => text !== undefined && encoded === undefined)
}

function framed(id: SchemaId, payload: Uint8Array, header: Frame | undefined): Buffer | string {
  if (header === undefined) return Buffer.concat([framePrefix(id as number), payload])
  // The header also holds the message indexes of Protobuf.
  const { length } = header.payload
  if (header.id === id && header.payload.equals(payload.subarray(0, length))) return Buffer.from(payload.subarray(length))
  return 'its schema id header names another schema or message; remove that header'
}
