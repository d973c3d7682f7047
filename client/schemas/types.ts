/** The options of the schema codecs, and the interface that each format implements for them. */
import type { SchemaSource, SchemaType } from '../../schemas/format.ts'
import type { ExternalRegistry } from '../../schemas/http-transport.ts'
import type { SchemaReference } from '../../schemas/registry-api.ts'

/** The options that all schema codecs accept. */
export interface SchemaOptions {
  /** Default: `TOPIC-key`, `TOPIC-value`, or `TOPIC-result` and `TOPIC-result-GROUP` for the results of jobs. */
  readonly subject?: string | undefined
  /** The registered schemas that this schema uses. */
  readonly references?: readonly SchemaReference[] | undefined
  /** Whether the first write registers the schema, which for a key must be the subject's first. Default: true. */
  readonly autoRegister?: boolean | undefined
  /** Default: the registry of the cluster. */
  readonly registry?: ExternalRegistry | undefined
  /** The names of an external registry's rules to proceed without. Ignoring an encryption rule writes plain text and reads ciphertext. */
  readonly ignoreRules?: readonly string[] | undefined
}

/** A schema that the application supplies together with the one that uses it. Its name is also its subject. */
export interface SchemaImport {
  readonly name: string
  readonly text: string
  readonly imports: readonly SchemaImport[]
}

export interface SchemaFiles {
  /** The text to register. */
  readonly text: string
  /** The direct imports. An entry of `references` with the same name replaces one. */
  readonly imports?: readonly SchemaImport[]
}

/** A schema has `load` if getting its text needs an optional package. */
export type CodecSchema<T, Written = T> = (SchemaFiles | { load(): Promise<SchemaFiles> }) & {
  readonly type: SchemaType
  /** Called on first use with each connection. `source` includes the imports and references. An error becomes `INVALID_SCHEMA`. */
  compile(source: SchemaSource): Serializer<T, Written> | Promise<Serializer<T, Written>>
}

/** Decodes the bytes from `start` to the end. They follow the schema id, and include the message indexes of Protobuf. */
export type Decoder<T> = (bytes: Buffer, start: number) => T

/** Any error of these functions, or of a decoder, becomes `SERIALIZATION_FAILED`. */
export interface Serializer<T, Written = T> {
  /** Returns new bytes: `prefix` followed by the payload. */
  encode(value: Written, prefix: Buffer): Buffer
  /** Called once per schema id, with a schema of the same type. Throws if data of that schema cannot be read. */
  decoderOf(writer: SchemaSource): Decoder<T>
}
