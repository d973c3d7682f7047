/** Builds Avro schemas, and encodes and reads values with them. */
import { parseAvro } from '../../../schemas/avro/parser.ts'
import { encodePayload, payloadDecoder } from '../../../schemas/avro/payload.ts'
import type { SchemaSource } from '../../../schemas/format.ts'

export const LONG_MAX = 2n ** 63n - 1n

export function source(schema: unknown, ...references: object[]): SchemaSource {
  const dependencies = references.map((each, index) => ({ name: `r${index}`, text: JSON.stringify(each) }))
  return { type: 'AVRO', text: JSON.stringify(schema).replaceAll('"LONG_MAX"', String(LONG_MAX)), dependencies }
}

export const record = (name: string, ...fields: object[]) => ({ type: 'record', name, fields })
export const field = (name: string, type: unknown, attributes = {}) => ({ name, type, ...attributes })
export const array = (items: unknown) => ({ type: 'array', items })
export const map = (values: unknown) => ({ type: 'map', values })
export const enumOf = (...symbols: string[]) => ({ type: 'enum', name: 'E', symbols })
export const logical = (type: string, logicalType: string, attributes = {}) => ({ type, logicalType, ...attributes })
export const hex = (text: string) => Buffer.from(text, 'hex')
export const encode = (schema: unknown, value: unknown) => encodePayload(parseAvro(source(schema)), value, hex(''))
export const read = (reader: unknown, writer: unknown, value: unknown) =>
  payloadDecoder(parseAvro(source(reader)), parseAvro(source(writer)))(encode(writer, value), 0)
