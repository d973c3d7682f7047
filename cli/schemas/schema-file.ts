/** Reads a schema from a file, with the references that the command line gives. */
import { extname } from 'node:path'
import { TidemarkError } from '../../protocol/errors.ts'
import { decodeText } from '../../protocol/text/text-files.ts'
import { SCHEMA_BYTES_MAX, SCHEMA_TYPES, type SchemaType } from '../../schemas/format.ts'
import type { RegistrySchema, SchemaReference } from '../../schemas/registry-api.ts'
import { asUsage } from '../terminal/arguments.ts'
import { readInput } from '../terminal/file-input.ts'

export interface SchemaFileFlags {
  readonly type?: string
  readonly reference?: readonly string[]
}

const EXTENSIONS: Readonly<Record<string, SchemaType>> = { '.avsc': 'AVRO', '.proto': 'PROTOBUF', '.json': 'JSON' }

export async function readSchemaFile(path: string, { type, reference = [] }: SchemaFileFlags): Promise<RegistrySchema> {
  const name = path === '-' ? '<stdin>' : path
  const schemaType = SCHEMA_TYPES.find((one) => one === type?.toUpperCase()) ?? EXTENSIONS[extname(path).toLowerCase()]
  if (schemaType === undefined) throw new TidemarkError('USAGE', `${name} does not end with .avsc, .proto or .json; pass --type`)
  const references = reference.map(parseReference)
  // In UTF-16, a file is twice as large, and has a byte order mark.
  const bytes = await readInput(path, name, 2 * SCHEMA_BYTES_MAX + 2)
  if (bytes === undefined) throw new TidemarkError('INVALID_SCHEMA', `${name} exceeds the limit of ${SCHEMA_BYTES_MAX} bytes`)
  const schema = asUsage(() => decodeText(bytes, name))
  if (schema.trim() === '') throw new TidemarkError('INVALID_SCHEMA', `${name} is empty`)
  if (type === undefined && schemaType === 'JSON') checkIsJsonSchema(schema, name)
  return { schema, schemaType, references }
}

/** Almost any JSON object is a valid JSON Schema, so the registry would accept the wrong file. */
function checkIsJsonSchema(text: string, name: string): void {
  if (/"type"\s*:\s*"record"/.test(text))
    throw new TidemarkError('USAGE', `${name} looks like an Avro schema; pass --type avro, or --type json for JSON Schema`)
  if (!/"(\$schema|\$ref|type|properties|enum|const|(all|any|one)Of)"\s*:/.test(text))
    throw new TidemarkError('USAGE', `${name} has no keyword such as "$schema" or "type"; if it is a JSON Schema, pass --type json`)
}

/** The version -1 is the latest. */
function parseReference(text: string): SchemaReference {
  const [, name, subject, version = '-1'] = /^([^=]+)=(.+?)(?::(\d+)|:latest)?$/.exec(text) ?? []
  if (name === undefined || subject === undefined)
    throw new TidemarkError('USAGE', `--reference is ${JSON.stringify(text)}, expected NAME=SUBJECT or NAME=SUBJECT:VERSION`)
  return { name, subject, version: Number(version) }
}
