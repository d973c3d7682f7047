/** The Avro codec. */
import { withoutComments } from '../../schemas/avro/comments.ts'
import { argumentError } from '../arguments.ts'
import { type Decoder, type SchemaCodec, type SchemaOptions, schemaCodec } from './codec.ts'
import { schemaText } from './schema-text.ts'

/** The options of `avro`. */
export interface AvroOptions extends SchemaOptions {
  /** How a `long` is decoded: with `auto`, as a number if it is a safe integer and otherwise as a bigint. Default: `auto`. */
  readonly longs?: 'auto' | 'bigint' | undefined
  /**
   * Decodes `date` and `timestamp-millis` as a `Date`, `duration` as an object, and decimals, UUIDs and the other times as strings. The codec
   * always accepts these forms when it encodes. Default: true. False decodes a logical type as its underlying type.
   */
  readonly logicalTypes?: boolean | undefined
}

/**
 * Creates an Avro codec from a schema definition, its JSON text or a type name. Records of other versions are resolved to this schema. An
 * invalid value or an undeclared field fails with `SERIALIZATION_FAILED`. `Written` can make the fields that have defaults optional.
 *
 * The value of a union is `{ [branchName]: value }` only if two branches are the same kind of JavaScript value, such as two records.
 *
 * In the name of a union branch, `-` becomes `_`. References may define a type several times if the definitions are equal.
 */
export function avro<T = unknown, Written = T>(schema: string | object, options: AvroOptions = {}): SchemaCodec<T, Written> {
  const { longs = 'auto', logicalTypes = true, ...common } = options
  if (longs !== 'auto' && longs !== 'bigint') throw argumentError('longs', longs, "'auto' or 'bigint'")
  if (typeof logicalTypes !== 'boolean') throw argumentError('logicalTypes', logicalTypes, 'true or false')
  return schemaCodec<T, Written>(
    {
      type: 'AVRO',
      text: withoutComments(schemaText(schema)).replace(/^[\p{L}\p{Nd}_.$-]+$/u, '"$&"'),
      async compile(source) {
        const { parseAvro } = await import('../../schemas/avro/parser.ts')
        const { encodePayload, payloadDecoder } = await import('../../schemas/avro/payload.ts')
        const type = parseAvro(source, { bigints: longs === 'bigint', logicalTypes })
        return {
          encode: (value, prefix) => encodePayload(type, value, prefix),
          decoderOf: (writer) => payloadDecoder(type, parseAvro(writer)) as Decoder<T>,
        }
      },
    },
    common,
  )
}
