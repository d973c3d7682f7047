/** The JSON Schema codec. */
import { TidemarkError } from '../../protocol/errors.ts'
import { isSameNumber, parseNumbers } from '../../schemas/exact-json.ts'
import { JsonNumber, stringifyLossless } from '../lossless-json.ts'
import { isOpaque } from '../lossy-values.ts'
import { type SchemaCodec, type SchemaOptions, schemaCodec } from './codec.ts'
import { schemaText } from './schema-text.ts'

/** A double preserves every number that has at most 15 digits and a two-digit exponent. */
const MAY_ROUND = /[\d.]{16}|\d[eE][+-]?\d{3}/
const utf8 = new TextDecoder('utf-8', { fatal: true })

/**
 * Creates a codec from a JSON Schema or its text. A value that does not match this schema fails with `SERIALIZATION_FAILED` on both produce
 * and consume. An unsafe integer is decoded as a bigint, and any other number that a double would change as a `JsonNumber`.
 */
export function jsonSchema<T = unknown>(schema: string | object, options?: SchemaOptions): SchemaCodec<T> {
  return schemaCodec<T>(
    {
      type: 'JSON',
      text: schemaText(schema),
      async compile(source) {
        const validate = (await import('../../schemas/json/document.ts')).documentValidator(source)
        return {
          encode(value, prefix) {
            const text: string | undefined = stringifyLossless(value, refuseLossy)
            if (text === undefined) throw new TidemarkError('SERIALIZATION_FAILED', `JSON cannot represent a value of type ${typeof value}`)
            // Consumers validate the parsed text, in which a Date, for example, is a string.
            validate(JSON.parse(text))
            return Buffer.concat([prefix, Buffer.from(text)])
          },
          decoderOf: () => (bytes, start) => {
            const text = utf8.decode(bytes.subarray(start))
            const value: unknown = JSON.parse(text)
            validate(value)
            return (MAY_ROUND.test(text) ? parseNumbers(text, exactNumber) : value) as T
          },
        }
      },
    },
    options,
  )
}

/** Below 1e21, a large double is written as an integer, which would be read as a different bigint. */
function refuseLossy(value: unknown, name: string): void {
  if (typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER && Math.abs(value) < 1e21)
    throw new TidemarkError('SERIALIZATION_FAILED', `${JSON.stringify(name)} is not a safe integer; use a bigint or a JsonNumber`)
  if (isOpaque(value))
    throw new TidemarkError(
      'SERIALIZATION_FAILED',
      `${JSON.stringify(name)} is a ${Reflect.get(value as object, Symbol.toStringTag)}, whose contents JSON would drop`,
    )
}

function exactNumber(rounded: number, source: string): number | bigint | JsonNumber {
  if (/^-?\d+$/.test(source)) return Number.isSafeInteger(rounded) ? rounded : BigInt(source)
  return isSameNumber(rounded, source) ? rounded : new JsonNumber(source)
}
