/** The JSON Schema codec. */
import { TidemarkError } from '../../protocol/errors.ts'
import { isSameNumber, withoutBom } from '../../schemas/exact-json.ts'
import type { SchemaSource } from '../../schemas/format.ts'
import { argumentError } from '../arguments.ts'
import { JsonNumber, stringifyLossless } from '../lossless-json.ts'
import { type SchemaCodec, type SchemaOptions, type Serializer, schemaCodec } from './codec.ts'
import { schemaText } from './schema-text.ts'

const utf8 = new TextDecoder('utf-8', { fatal: true })

/** The options of `jsonSchema`. */
export interface JsonSchemaOptions extends SchemaOptions {
  /** Whether OpenAPI's `nullable` allows writing null, which validators in other languages refuse. Default: false. */
  readonly nullable?: boolean | undefined
}

/**
 * Creates a codec from a JSON Schema or its text. A value that does not match this schema fails with `SERIALIZATION_FAILED` on both produce
 * and consume. An unsafe integer is decoded as a bigint, and any other number that a double would change as a `JsonNumber`.
 */
export function jsonSchema<T = unknown>(schema: string | object, { nullable = false, ...options }: JsonSchemaOptions = {}): SchemaCodec<T> {
  if (typeof nullable !== 'boolean') throw argumentError('nullable', nullable, 'true or false')
  const compile = (source: SchemaSource) => jsonSerializer<T>(source, nullable)
  return schemaCodec<T>({ type: 'JSON', text: withoutBom(schemaText(schema)), compile }, options)
}

export async function jsonSerializer<T>(source: SchemaSource, allowsNullable = false): Promise<Serializer<T>> {
  const validator = (await import('../../schemas/json/document.ts')).documentValidator(source)
  return {
    encode(value, prefix) {
      const text: string | undefined = stringifyLossless(value, refuseUnsafeInteger)
      if (text === undefined) throw new TidemarkError('SERIALIZATION_FAILED', `JSON cannot represent a value of type ${typeof value}`)
      // Consumers validate the text, in which a Date, for example, is a string.
      validator.checkWritten(text, allowsNullable)
      return Buffer.concat([prefix, Buffer.from(text)])
    },
    decoderOf: () => (bytes, start) => validator.read(utf8.decode(bytes.subarray(start)), exactNumber) as T,
  }
}

/** Below 1e21, a large double is written as an integer, which would be read as a different bigint. */
function refuseUnsafeInteger(value: unknown, name: string): void {
  if (typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER && Math.abs(value) < 1e21)
    throw new TidemarkError('SERIALIZATION_FAILED', `${JSON.stringify(name)} is not a safe integer; use a bigint or a JsonNumber`)
}

function exactNumber(rounded: number, source: string): number | bigint | JsonNumber {
  if (/^-?\d+$/.test(source)) return Number.isSafeInteger(rounded) ? rounded : BigInt(source)
  return isSameNumber(rounded, source) ? rounded : new JsonNumber(source)
}
