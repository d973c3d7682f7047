/** Invokes the key and value codecs of a topic, and adds the record's location to their errors. */
import { isUint8Array } from 'node:util/types'
import { type RecordPlace, TidemarkError } from '../protocol/errors.ts'
import { thrownMessage } from '../runtime/identity.ts'
import { type Codec, type CodecContext, codecKind, type ContextCodec, looseCodec } from './topic.ts'

type Part = CodecContext['part']

/** Other codecs never get a second argument, which a function such as `JSON.stringify` would misinterpret. */
export function usesContext<T, Written>(codec: Codec<T, Written> | undefined): codec is ContextCodec<T, Written> {
  return (codec as Partial<ContextCodec<T, Written>> | undefined)?.usesContext === true
}

/** Whether a codec could not get a schema. That is not the record's fault, so a reader must try the record again. */
export function isSchemaMissing(error: unknown): boolean {
  const code = TidemarkError.is(error) && error.code
  return code === 'UNKNOWN_SCHEMA' || code === 'REGISTRY_UNAVAILABLE' || code === 'SUBJECT_AUTHORIZATION_FAILED'
}

/** See `ContextCodec.prepare`. */
export function prepareCodec(
  codec: Codec<unknown, never> | undefined,
  client: object,
  topic: string,
  part: Part,
  group?: string,
): Promise<unknown> | undefined {
  return usesContext(codec) ? codec.prepare?.({ client, topic, part, group }) : undefined
}

/** Encodes a key or value. Null stays null. Throws `SERIALIZATION_FAILED`, or rejects with it if the codec is asynchronous. */
export function encodeField<T>(
  codec: Codec<unknown, T>,
  field: T | null | undefined,
  client: object,
  topic: string,
  part: Part,
  isReadOnly = false,
  group?: string,
): Buffer | null | Promise<Buffer> {
  if (field === null || field === undefined) return null
  return isPassThrough(codec) && field instanceof Buffer ? field : runCodec(codec, field, client, topic, part, isReadOnly, group)
}

/** Separate from `encodeField`, so that V8 can inline the common cases. */
function runCodec<T>(
  codec: Codec<unknown, T>,
  field: T,
  client: object,
  topic: string,
  part: Part,
  isReadOnly: boolean,
  group: string | undefined,
): Buffer | Promise<Buffer> {
  try {
    const own = typeof field !== 'object' || isPassThrough(codec) || !isUint8Array(field) ? field : (Buffer.from(field) as T)
    const encoded: unknown = usesContext(codec) ? codec.encode(own, { client, topic, part, isReadOnly, group }) : codec.encode(own)
    if (encoded instanceof Buffer) return encoded
    if (isPassThrough(codec) && !isUint8Array(encoded) && !isThenable(encoded))
      throw new TidemarkError('SERIALIZATION_FAILED', `got ${typeof field}, expected bytes; use a codec such as json() or 'string'`)
    return isThenable(encoded) ? mapAsync(encoded, bytesOf, encodingFailure(codec, topic, part)) : bytesOf(encoded)
  } catch (error) {
    throw encodingFailure(codec, topic, part)(error)
  }
}

/** Resolves with the encoded value if the codec can decode it, and otherwise rejects with `SERIALIZATION_FAILED`. */
export async function checkDecodable(
  codec: Codec<unknown, never>,
  encoded: Buffer | Promise<Buffer>,
  client: object,
  topic: string,
): Promise<Buffer> {
  const bytes = await encoded
  try {
    const copy = Buffer.from(bytes)
    await (usesContext(codec) ? codec.decode(copy, { client, topic, part: 'value' }) : codec.decode(copy))
    return bytes
  } catch (error) {
    throw serializationError(codec, error, `a value for ${topic} could not be read back`)
  }
}

/** Decodes a key or value of the record at `offset`. Throws `SERIALIZATION_FAILED`, or rejects with it if the codec is asynchronous. */
export function decodeField<T>(
  codec: Codec<T, never>,
  bytes: Buffer | null,
  client: object,
  topic: string,
  partition: number,
  { offset, headers }: { readonly offset: number; readonly headers?: CodecContext['headers'] },
  part: Part,
): T | null | Promise<T> {
  if (bytes === null) return null
  try {
    const decoded = usesContext(codec) ? codec.decode(bytes, { client, topic, part, headers }) : codec.decode(bytes)
    return isThenable(decoded) ? mapAsync(decoded, identity, decodingFailure(codec, placeOf(topic, partition, offset), part)) : decoded
  } catch (error) {
    throw decodingFailure(codec, placeOf(topic, partition, offset), part)(error)
  }
}

export function placeOf(topic: string, partition: number, offset: number): RecordPlace {
  return { topic, partition, offset: BigInt(offset), nextOffset: BigInt(offset + 1) }
}

// The error mappers are created here because a closure in `encodeField` or `decodeField` would cost an allocation for every record.
function encodingFailure(codec: Codec<unknown, never>, topic: string, part: Part): (error: unknown) => TidemarkError {
  return (error) => serializationError(codec, error, `a ${part} for ${topic}`)
}

function decodingFailure(codec: Codec<unknown, never>, record: RecordPlace, part: Part): (error: unknown) => TidemarkError {
  return (error) =>
    serializationError(codec, error, `the ${part} of record ${record.topic}-${record.partition} at offset ${record.offset}`, record)
}

function identity<T>(value: T): T {
  return value
}

/**
 * Whether the codec is a built-in one that returns bytes unchanged. Any other codec is given a copy of a byte array, because it might still
 * use the bytes after the application has modified them.
 */
export function isPassThrough(codec: unknown): boolean {
  return codec === looseCodec || codecKind(codec) === 'bytes'
}

function mapAsync<A, B>(promise: PromiseLike<A>, then: (value: A) => B, fail: (error: unknown) => TidemarkError): Promise<B> {
  const field = Promise.resolve(promise).then(then)
  const result = field.catch((error: unknown) => {
    throw fail(error)
  })
  // If another field of the record fails first, this promise is never awaited. Avoid an unhandled rejection.
  result.catch(() => {})
  return result
}

function bytesOf(encoded: unknown): Buffer {
  if (Buffer.isBuffer(encoded)) return encoded
  if (isUint8Array(encoded)) return Buffer.from(encoded.buffer, encoded.byteOffset, encoded.byteLength)
  throw new TidemarkError('SERIALIZATION_FAILED', `its codec returned ${encoded === null ? 'null' : typeof encoded}, expected bytes`)
}

function isThenable<T>(value: T | PromiseLike<T>): value is PromiseLike<T> {
  return typeof value === 'object' && value !== null && 'then' in value && typeof value.then === 'function'
}

function serializationError(codec: Codec<unknown, never>, error: unknown, location: string, record?: RecordPlace): TidemarkError {
  const reason = thrownMessage(error)
  const code = usesContext(codec) && TidemarkError.is(error) ? error.code : 'SERIALIZATION_FAILED'
  return new TidemarkError(code, `${location}: ${reason}`, { cause: error, outcome: 'failed', record })
}
