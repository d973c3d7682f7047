/** Invokes the key and value codecs of a topic, and adds the record's location to their errors. */
import { type RecordPlace, TidemarkError } from '../protocol/errors.ts'
import { bytesCodec, type Codec, looseCodec } from './topic.ts'

type Part = 'key' | 'value'

/** Encodes a key or value. Null stays null. Throws `SERIALIZATION_FAILED`, or rejects with it if the codec is asynchronous. */
export function encodeField<T>(
  codec: Codec<unknown, T>,
  field: T | null | undefined,
  topic: string,
  part: Part,
): Buffer | null | Promise<Buffer> {
  if (field === null || field === undefined) return null
  const fail = (error: unknown): TidemarkError => serializationError(error, `a ${part} for ${topic}`)
  try {
    const encoded: unknown = codec.encode(isPassThrough(codec) || !(field instanceof Uint8Array) ? field : (Buffer.from(field) as T))
    return isThenable(encoded) ? mapAsync(encoded, bytesOf, fail) : bytesOf(encoded)
  } catch (error) {
    throw fail(error)
  }
}

/** Decodes a key or value. `where` returns the record's location, and is called only on failure. */
export function decodeField<T>(codec: Codec<T, never>, bytes: Buffer | null, where: () => RecordPlace, part: Part): T | null | Promise<T> {
  if (bytes === null) return null
  const fail = (error: unknown): TidemarkError => {
    const record = where()
    return serializationError(error, `the ${part} of record ${record.topic}-${record.partition} at offset ${record.offset}`, record)
  }
  try {
    const decoded = codec.decode(bytes)
    return isThenable(decoded) ? mapAsync(decoded, (value) => value, fail) : decoded
  } catch (error) {
    throw fail(error)
  }
}

/**
 * Whether the codec is a built-in one that returns bytes unchanged. Any other codec is given a copy of a byte array, because it might still
 * use the bytes after the application has modified them.
 */
function isPassThrough(codec: unknown): boolean {
  return codec === bytesCodec || codec === looseCodec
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
  if (encoded instanceof Uint8Array) return Buffer.from(encoded.buffer, encoded.byteOffset, encoded.byteLength)
  throw new TidemarkError('SERIALIZATION_FAILED', `its codec returned ${encoded === null ? 'null' : typeof encoded}, expected bytes`)
}

function isThenable<T>(value: T | PromiseLike<T>): value is PromiseLike<T> {
  return typeof value === 'object' && value !== null && 'then' in value && typeof value.then === 'function'
}

function serializationError(error: unknown, location: string, record?: RecordPlace): TidemarkError {
  const reason = error instanceof Error ? error.message : String(error)
  return new TidemarkError('SERIALIZATION_FAILED', `${location}: ${reason}`, { cause: error, outcome: 'failed', record })
}
