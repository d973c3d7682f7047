/** The part of a schema codec that is independent of the format: its options, the framing, and its state for each connection. */
import { TidemarkError } from '../../protocol/errors.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import { FRAME_PREFIX_BYTES, frameOf, SCHEMA_ID_HEADERS, type SchemaId } from '../../schemas/framing.ts'
import { httpTransport } from '../../schemas/http-transport.ts'
import { argumentError } from '../arguments.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import type { CodecContext, ContextCodec } from '../topic.ts'
import type { LoadingCache } from './loading-cache.ts'
import { SchemaSession, type Writer } from './session.ts'
import { snapshot } from './snapshot.ts'
import type { CodecSchema, Decoder, SchemaOptions } from './types.ts'

export type { CodecSchema, Decoder, SchemaImport, SchemaOptions, Serializer } from './types.ts'

/** A codec whose schemas are stored in a registry. */
export type SchemaCodec<T, Written = T> = ContextCodec<T, Written>

const KNOWN_OPTIONS: KnownOptions<SchemaOptions> = {
  subject: true,
  references: true,
  autoRegister: true,
  registry: true,
  ignoreRules: true,
}

/** Rejects unknown options, so a format removes its own from `options`. The codec is synchronous once the schemas are cached. */
export function schemaCodec<T, Written = T>(schema: CodecSchema<T, Written>, options: SchemaOptions = {}): SchemaCodec<T, Written> {
  checkOptions(options)
  const [usual, readOnly] = [sessionsOf(schema, options), sessionsOf(schema, { ...options, autoRegister: false })]
  const sessionOf = ({ client, isReadOnly }: CodecContext) => (isReadOnly === true ? readOnly(client) : usual(client))
  const writerOf = (context: CodecContext) => sessionOf(context).writerOf(context)
  return {
    usesContext: true,
    encode: (value, context = missingContext()) => encodeWith(writerOf(context), value),
    decode: (bytes, context = missingContext()) => decodeFrame(sessionOf(context).decodersOf(context), bytes, context),
    jsonText: (bytes, context) => decodeFrame(sessionOf(context).jsonDecoders, bytes, context),
    prepare(context) {
      const writer = writerOf(context)
      return writer instanceof Promise ? writer : undefined
    },
  }
}

/** Each connection has its own session, because the same id names different schemas in different clusters. */
function sessionsOf<T, Written>(schema: CodecSchema<T, Written>, options: SchemaOptions): (client: object) => SchemaSession<T, Written> {
  const sessions = new WeakMap<object, SchemaSession<T, Written>>()
  return (client) => {
    let session = sessions.get(client)
    if (session === undefined) {
      session = new SchemaSession(client as ClusterClient, schema, options)
      sessions.set(client, session)
    }
    return session
  }
}

function encodeWith<Written>(writer: Writer<Written> | Promise<Writer<Written>>, value: Written): Buffer | Promise<Buffer> {
  if (writer instanceof Promise) return encodeLater(writer, snapshot(value))
  try {
    return writer.serializer.encode(value, writer.prefix)
  } catch (error) {
    throw invalidData(error)
  }
}

async function encodeLater<Written>(writer: Promise<Writer<Written>>, value: Written): Promise<Buffer> {
  return encodeWith(await writer, value)
}

function decodeFrame<T>(decoders: LoadingCache<SchemaId, Decoder<T>>, bytes: Buffer, { part, headers }: CodecContext): T | Promise<T> {
  let header: Buffer | null = null
  if (headers !== undefined && part !== 'result') for (const entry of headers) if (entry[0] === SCHEMA_ID_HEADERS[part]) header = entry[1]
  // The usual case avoids `frameOf`, whose slice costs as much as decoding a small record.
  const id = header === null && bytes.length >= FRAME_PREFIX_BYTES && bytes[0] === 0 ? bytes.readInt32BE(1) : 0
  if (id > 0) return decodeWith(decoders.get(id), bytes, FRAME_PREFIX_BYTES)
  const frame = frameOf(bytes, header)
  if (frame === undefined) throw new TidemarkError('SERIALIZATION_FAILED', 'it has no schema id, either as a prefix or in a header')
  return decodeWith(decoders.get(frame.id), frame.payload, 0)
}

function decodeWith<T>(decoder: Decoder<T> | Promise<Decoder<T>>, bytes: Buffer, start: number): T | Promise<T> {
  if (typeof decoder !== 'function') return decodeLater(decoder, bytes, start)
  try {
    return decoder(bytes, start)
  } catch (error) {
    throw invalidData(error)
  }
}

async function decodeLater<T>(decoder: Promise<Decoder<T>>, bytes: Buffer, start: number): Promise<T> {
  return decodeWith(await decoder, bytes, start)
}

function invalidData(cause: unknown): TidemarkError {
  return new TidemarkError('SERIALIZATION_FAILED', thrownMessage(cause), { cause })
}

function missingContext(): never {
  const advice = 'pass it to topic(), or set usesContext in the codec that wraps it and forward the second argument'
  throw new TidemarkError('USAGE', `a schema codec was called without a context; ${advice}`)
}

function checkOptions(options: SchemaOptions): void {
  checkKnown(options, KNOWN_OPTIONS, 'a schema codec')
  const { subject, references = [], autoRegister = true, registry, ignoreRules = [] } = options
  if (subject !== undefined && (typeof subject !== 'string' || subject === '')) throw argumentError('subject', subject, 'a name')
  if (typeof autoRegister !== 'boolean') throw argumentError('autoRegister', autoRegister, 'true or false')
  const areValid =
    Array.isArray(references) &&
    references.every((one) => typeof one?.name === 'string' && typeof one.subject === 'string' && Number.isInteger(one.version))
  if (!areValid) throw argumentError('references', references, 'a list of { name, subject, version }')
  if (!Array.isArray(ignoreRules) || ignoreRules.some((name) => typeof name !== 'string'))
    throw argumentError('ignoreRules', ignoreRules, 'a list of rule names')
  if (registry === undefined) return
  if (typeof registry?.url !== 'string') throw new TidemarkError('USAGE', 'registry must be an object with a url')
  checkKnown(registry, { url: true, headers: true, timeoutMs: true }, 'an external registry')
  // Throws for an invalid URL.
  httpTransport(registry)
}
