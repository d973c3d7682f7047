/** Loads a format and its library on first use, and checks the limits that all formats share. */
import { TidemarkError } from '../protocol/errors.ts'
import { thrownMessage } from '../runtime/identity.ts'
import { SCHEMA_BYTES_MAX, SCHEMA_DEPTH_MAX, type SchemaFormat, type SchemaSource, type SchemaType, SOURCE_BYTES_MAX } from './format.ts'

const LOADERS: Readonly<Record<SchemaType, () => Promise<SchemaFormat>>> = {
  AVRO: async () => (await import('./avro/format.ts')).avroFormat,
  JSON: async () => (await import('./json/format.ts')).jsonFormat,
  PROTOBUF: async () => (await import('./protobuf/format.ts')).protobufFormat,
}

/** The packages of each format, which are optional peer dependencies of `tidemark-client`. */
export const FORMAT_PACKAGES: Readonly<Record<SchemaType, readonly string[]>> = {
  AVRO: ['avsc'],
  JSON: ['ajv', 'ajv-draft-04'],
  PROTOBUF: ['@bufbuild/protobuf', 'protobufjs'],
}

/** How Node.js, Jest and bundles report a missing package. Not all of these errors have a code. */
const MISSING_PACKAGE = /^(?:Cannot find (?:module|package)|Dynamic require of) ['"]((?:@[\w-]+\/)?[\w-]+)/

/** Strings, comments and brackets. A missing terminator also matches, so that the scan takes linear time. */
const TOKENS = /"(?:[^"\\\n]|\\.)*"?|'(?:[^'\\\n]|\\.)*'?|\/\/.*|\/\*[\s\S]*?(?:\*\/|$)|([[{])|([\]}])/g

export function loadFormat(type: SchemaType): Promise<SchemaFormat> {
  return withPackages(type, LOADERS[type])
}

/** Runs a function that imports the code of a format. Rejects with `USAGE` if one of the format's packages is not installed. */
export async function withPackages<Result>(type: SchemaType, load: () => Promise<Result>): Promise<Result> {
  try {
    return await load()
  } catch (cause) {
    const [name, packages] = [MISSING_PACKAGE.exec(thrownMessage(cause))?.[1] ?? '', FORMAT_PACKAGES[type]]
    if (!packages.includes(name)) throw cause
    const advice = `run \`npm install ${packages.join(' ')}\``
    throw new TidemarkError('USAGE', `${type} schemas need the package ${name}, which is not installed; ${advice}`, { cause })
  }
}

export function checkLimits({ text, dependencies }: SchemaSource): void {
  let totalBytes = 0
  for (const one of [text, ...dependencies.map((dependency) => dependency.text)]) {
    const bytes = Buffer.byteLength(one)
    totalBytes += bytes
    if (bytes > SCHEMA_BYTES_MAX) refuse(`has ${bytes} bytes, which exceeds the limit of ${SCHEMA_BYTES_MAX}`)
    if (totalBytes > SOURCE_BYTES_MAX) refuse(`and its references exceed the limit of ${SOURCE_BYTES_MAX} bytes`)
    let depth = 0
    for (const [, opening, closing] of one.matchAll(TOKENS)) {
      if (closing !== undefined) depth--
      if (opening !== undefined && ++depth > SCHEMA_DEPTH_MAX) refuse(`is nested more than ${SCHEMA_DEPTH_MAX} levels deep`)
    }
  }
}

export interface DecodedPayload {
  readonly json: string
  /** The Protobuf message, unless it is the first of its schema. */
  readonly message?: string | undefined
}

export type PayloadDecoder = (payload: Buffer) => DecodedPayload

export function payloadDecoder(format: SchemaFormat, source: SchemaSource, namesBranches = false): PayloadDecoder {
  const [decode, nameOf] = [format.jsonDecoder(source, namesBranches), format.messageName?.(source)]
  return (payload) => ({ json: decode(payload), message: nameOf?.(payload) })
}

/** Classifies an error of `jsonDecoder`'s function. A record that exceeds a limit may be valid, so a filter must not skip it. */
export function decodingError(caught: unknown): TidemarkError {
  const error = TidemarkError.from(caught, 'SERIALIZATION_FAILED')
  // V8 and the Protobuf library report their limits without a code.
  const isLimit = /^Maximum call stack size|^Invalid string length|maximum recursion depth/.test(error.message)
  return isLimit ? new TidemarkError('LIMIT_EXCEEDED', `the record is too large or nested too deeply: ${error.message}`) : error
}

function refuse(problem: string): never {
  throw new TidemarkError('INVALID_SCHEMA', `the schema ${problem}`)
}
