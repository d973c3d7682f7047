/** Decodes framed keys and values for `--decode`, and for conditions on their fields. */
import { StoredMessage } from '../../client/consumer/messages.ts'
import type { Message, Tidemark } from '../../client/index.ts'
import { registryOf } from '../../client/schemas/registry.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { Filter, MALFORMED } from '../../protocol/records/filter.ts'
import { compactJson } from '../../protocol/json/json-source.ts'
import { parseExact } from '../../schemas/exact-json.ts'
import { decodingError } from '../../schemas/formats.ts'
import { frameOf, isJsonContainer, SCHEMA_ID_HEADERS, schemaNote } from '../../schemas/framing.ts'
import type { OutputFormat, Row } from '../terminal/output.ts'
import { startStatusLine } from '../terminal/progress.ts'
import type { DecodedPart, DecodedParts } from './consume-format.ts'
import { type SchemaLookup, schemaLookup } from './schema-lookups.ts'

type Bytes = Message<Buffer, Buffer>

/** A delayed record or a table entry has no offset. */
type Stored = Pick<Bytes, 'topic' | 'key' | 'value'> & Partial<Pick<Bytes, 'headers' | 'partition' | 'offset'>>

export interface DecodeOptions {
  readonly registry: string | undefined
  /** The conditions on fields of the value. */
  readonly conditions: readonly string[]
  readonly skipsMalformed?: boolean
  /** False if only the conditions need the decoded value. */
  readonly printsDecoded: boolean
}

export class RecordDecoder {
  readonly #lookUp: SchemaLookup
  readonly #filter: Filter
  readonly #skipsMalformed: boolean
  readonly #printsDecoded: boolean
  readonly #isExternal: boolean
  readonly #status = startStatusLine()

  constructor(tm: Tidemark, { registry: url, conditions, skipsMalformed = false, printsDecoded }: DecodeOptions) {
    this.#lookUp = schemaLookup(registryOf(tm, url === undefined ? undefined : { url }))
    this.#filter = new Filter(conditions)
    this.#skipsMalformed = skipsMalformed
    this.#printsDecoded = printsDecoded
    this.#isExternal = url !== undefined
  }

  /** Returns undefined if the record does not match. Rejects if that cannot be decided, so that no record is skipped by mistake. */
  async select(message: Bytes): Promise<DecodedParts | undefined> {
    const value = this.#filter.needsFields ? await this.decode(message, 'value', 'decodeForFilter') : undefined
    const content = { key: message.key, value: message.value, headers: StoredMessage.headersOf(message) }
    const verdict = this.#filter.evaluate(content, value?.json)
    const isMalformed = verdict === 'malformed' || (verdict === 'text' && value !== undefined && value.json === undefined)
    if (isMalformed && !this.#skipsMalformed) {
      const place = `offset ${message.offset} of ${message.topic}-${message.partition}`
      throw new TidemarkError('SERIALIZATION_FAILED', `cannot filter the record at ${place}: ${MALFORMED}; --skip-malformed skips it`)
    }
    if (verdict !== true) return undefined
    return this.#printsDecoded ? { key: await this.decode(message, 'key'), value: await this.decode(message, 'value') } : {}
  }

  /** The fields that replace the stored key and value in a row. Only the JSON formats can embed JSON without rounding its numbers. */
  async fieldsOf(record: Stored, format: OutputFormat): Promise<Row> {
    const fields: Record<string, unknown> = {}
    for (const part of ['key', 'value'] as const) {
      const { json, schema } = (await this.decode(record, part)) ?? {}
      if (json !== undefined) fields[part] = format.startsWith('json') ? parseExact(json) : json
      if (format === 'table') continue
      if (json !== undefined) fields[`${part}Base64`] = undefined
      fields[`${part}Schema`] = schema
    }
    return fields
  }

  async decode(message: Stored, part: 'key' | 'value', form: 'decode' | 'decodeForFilter' = 'decode'): Promise<DecodedPart | undefined> {
    const bytes = message[part]
    const frame = bytes === null ? undefined : frameOf(bytes, message.headers?.get(SCHEMA_ID_HEADERS[part]))
    if (frame === undefined) return undefined
    const { id, payload } = frame
    const decoder = await this.#lookUp(id)
    try {
      if ('decode' in decoder) {
        const decoded = decoder[form](payload)
        return { json: compactJson(decoded.json), schema: schemaNote(id, { type: decoder.type, message: decoded.message }) }
      }
      // JSON is readable without its schema, unless an external registry may have a rule for it.
      if ((this.#isExternal ? decoder.code === 'UNKNOWN_SCHEMA' : decoder.code !== 'INVALID_SCHEMA') && isJsonContainer(payload))
        return { json: compactJson(payload.toString()), schema: schemaNote(id, { type: 'JSON' }) }
      throw decoder
    } catch (caught) {
      const error = decodingError(caught)
      const { code, message: reason, retriable } = error
      const { topic, partition, offset } = message
      const position = offset === undefined ? `of a record of ${topic}` : `at offset ${offset} of ${topic}-${partition}`
      const problem = `cannot decode the ${part} ${position} with schema ${id}: ${reason}`
      const isUndecided = part === 'value' && this.#filter.needsFields && code !== 'SERIALIZATION_FAILED'
      if (retriable || isUndecided) throw new TidemarkError(code, problem, { cause: caught })
      this.#status.noteOnce(`${message.topic} ${part} ${code}`, `warning: ${problem} [${code}]; such ${part}s stay as they are stored`)
      return { schema: schemaNote(id, { error }) }
    }
  }
}
