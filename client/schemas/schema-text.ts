/** The schema argument of the Avro and JSON Schema codecs. */
import { argumentError } from '../arguments.ts'
import { stringifyLossless } from '../lossless-json.ts'

export function schemaText(schema: string | object): string {
  if (typeof schema === 'string') return schema
  if (typeof schema === 'object' && schema !== null && !ArrayBuffer.isView(schema) && !('~standard' in schema && 'parse' in schema))
    return stringifyLossless(schema)
  throw argumentError('schema', schema, 'a schema definition or its JSON text')
}
