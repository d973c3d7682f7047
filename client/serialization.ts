/** Invokes the key and value codecs of a topic, and adds the record's location to their errors. */
import { isUint8Array } from 'node:util/types'
import { type RecordPlace, TidemarkError } from '../protocol/errors.ts'
import { thrownMessage } from '../runtime/identity.ts'
import { type Codec, codecKind, looseCodec } from './topic.ts'

type Part = 'key' | 'value' | 'result'

/** Encodes a key or value. Null stays null. Throws `SERIALIZATION_FAILED`, or rejects with it if the codec is asynchronous. */
export function encodeField<T>(
  codec: Codec<unknown, T>,
  field: T | null | undefined,
  topic: string,
  part: Part,
): Buffer | null | Promise<Buffer> {
  if (field === null || field === undefined) return null
  if (isPassThrough(codec) && field instanceof Buffer) return field
  try {
    const encoded: unknown = codec.encode(isPassThrough(codec) || !isUint8Array(field) ? field : (Buffer.from(field) as T))
    if (encoded instanceof Buffer) return encoded
    return isThenable(encoded) ? mapAsync(encoded, bytesOf, encodingFailure(topic, part)) : bytesOf(encoded)
  } catch (error) {
    throw encodingFailure(topic, part)(error)
  }
}

/** Decodes a key or value of the record at `offset`. Throws `SERIALIZATION_FAILED`, or rejects with it if the codec is asynchronous. */
export function decodeField<T>(
  codec: Codec<T, never>,
  bytes: Buffer | null,
  topic: string,
  partition: number,
  offset: number,
  part: Part,
): T | null | Promise<T> {
  if (bytes === null) return null
  try {
    const decoded = codec.decode(bytes)
    return isThenable(decoded) ? mapAsync(decoded, identity, decodingFailure(placeOf(topic, partition, offset), part)) : decoded
  } catch (error) {
    throw decodingFailure(placeOf(topic, partition, offset), part)(error)
  }
}

export function placeOf(topic: string, partition: number, offset: number): RecordPlace {
  return { topic, partition, offset: BigInt(offset), nextOffset: BigInt(offset + 1) }
}

// The error mappers are created here because a closure in `encodeField` or `decodeField` would cost an allocation for every record.
function encodingFailure(topic: string, part: Part): (error: unknown) => TidemarkError {
  return (error) => serializationError(error, `a ${part} for ${topic}`)
}

function decodingFailure(record: RecordPlace, part: Part): (error: unknown) => TidemarkError {
  return (error) =>
    serializationError(error, `the ${part} of record ${record.topic}-${record.partition} at offset ${record.offset}`, record)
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

function serializationError(error: unknown, location: string, record?: RecordPlace): TidemarkError {
  const reason = thrownMessage(error)
  return new TidemarkError('SERIALIZATION_FAILED', `${location}: ${reason}`, { cause: error, outcome: 'failed', record })
}
