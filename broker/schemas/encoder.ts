/** Encodes JSON keys and values with the subjects of their topic: finds the schemas, and sends the text to the encoding thread in chunks. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { RecordContent } from '../../protocol/json/record-input.ts'
import type { EncodedPayload, PayloadInput } from '../../schemas/payload-encoding.ts'
import { type EncodedRecords, type EncoderOptions, encodeRecords, needsEncoding, requireSubjects } from '../../schemas/record-encoder.ts'
import type { Access } from '../access/access.ts'
import { READ_SCHEMA_WAIT_MS } from '../records/framed-records.ts'
import type { DecoderDeps } from './decoder.ts'
import { type FoundSchema, SchemaCache } from './schema-cache.ts'
import { TopicFramings, type TopicFramingsDeps } from './topic-framings.ts'
import { TopicSubjectCache, type TopicSubjectCacheDeps } from './topic-subject-cache.ts'

const CHUNK_INPUTS = 1000
const CHUNK_LENGTH = 128 * 1024

/** Default values can make a payload far larger than its JSON, and only the JSON counts towards the memory budget of request bodies. */
const GROWTH_BYTES_MAX = 16 * 1024 * 1024

const FLAGS = { encode: 'encode=true', unchanged: 'encode=false' }

export interface EncodeOptions extends Pick<EncoderOptions, 'topic' | 'isWanted' | 'tolerated'> {
  /** Fails unless the topic is known to have a subject. */
  readonly isStrict: boolean
  readonly access: Access
}

export class Encoder {
  readonly subjects: TopicSubjectCache
  readonly #node: DecoderDeps
  readonly #schemas: SchemaCache
  readonly #framings: TopicFramings

  constructor(node: DecoderDeps & TopicSubjectCacheDeps & TopicFramingsDeps) {
    this.subjects = new TopicSubjectCache(node)
    this.#node = node
    this.#schemas = new SchemaCache(node, 'WRITE')
    this.#framings = new TopicFramings(node)
  }

  async encode<Content extends RecordContent>(
    records: readonly Content[],
    { topic, isWanted, tolerated, isStrict, access }: EncodeOptions,
  ): Promise<EncodedRecords<Content>> {
    const subjects = await this.subjects.find(topic, isStrict)
    if (isStrict) requireSubjects(topic, subjects)
    if (!needsEncoding(records, subjects)) return { records, warnings: [] }
    let growth = 0
    const encode: EncoderOptions['encode'] = async (id, inputs) => {
      const schema = await this.#schemas.find(id, { access, waitMs: READ_SCHEMA_WAIT_MS })
      if (TidemarkError.is(schema)) throw schema
      const payloads: EncodedPayload[] = []
      while (payloads.length < inputs.length) {
        for (const payload of await this.#encodeSome(schema, inputs, payloads.length)) {
          if (typeof payload !== 'string') growth += payload.length - Buffer.byteLength(inputs[payloads.length]?.text ?? '')
          payloads.push(payload)
        }
        if (growth > GROWTH_BYTES_MAX)
          throw new TidemarkError('LIMIT_EXCEEDED', `encoding adds more than ${GROWTH_BYTES_MAX} bytes; send fewer records at a time`)
      }
      return payloads
    }
    const survivesOutage = this.subjects.survivesOutage(topic)
    const newest: EncoderOptions['newest'] = (recheck) => this.#framings.newest(topic, recheck)
    return encodeRecords(records, { topic, subjects, survivesOutage, isWanted, tolerated, flags: FLAGS, newest, encode })
  }

  /** Returns the results of one or more inputs from `start` on. */
  async #encodeSome({ digest, source, size }: FoundSchema, inputs: readonly PayloadInput[], start: number): Promise<EncodedPayload[]> {
    const threads = this.#node.schemaThreads
    let length = 0
    const chunk = inputs.slice(start, start + CHUNK_INPUTS).filter(({ text }, at) => (length += text.length) <= CHUNK_LENGTH || at === 0)
    const results = await threads.encode(digest, chunk)
    return results.length > 0 ? results : threads.encode(digest, chunk, { source, size })
  }
}
