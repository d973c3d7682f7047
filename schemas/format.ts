/** The interface of a schema format. Implementations are synchronous and can be slow, so a node calls them only in a worker thread. */

export const SCHEMA_TYPES = ['AVRO', 'JSON', 'PROTOBUF'] as const
export type SchemaType = (typeof SCHEMA_TYPES)[number]

/** The maximum size of one schema. */
export const SCHEMA_BYTES_MAX: number = 1024 * 1024
/** The maximum size of a schema together with all schemas that it references, directly or indirectly. */
export const SOURCE_BYTES_MAX: number = 16 * SCHEMA_BYTES_MAX
/** The maximum number of schemas that a schema references, directly or indirectly. */
export const DEPENDENCIES_MAX = 1000
/** The maximum nesting depth of the brackets in a schema's text. */
export const SCHEMA_DEPTH_MAX = 256

export interface Dependency {
  /** The name by which it is referenced: an Avro full name, a Protobuf import path or a JSON Schema `$ref`. */
  readonly name: string
  readonly text: string
}

/** A schema and everything that is needed to parse it. */
export interface SchemaSource {
  readonly type: SchemaType
  /** Protobuf can be `.proto` text or a base64 `FileDescriptorProto`. */
  readonly text: string
  /** The direct and indirect references. Each comes after those that it references. */
  readonly dependencies: readonly Dependency[]
}

export interface PreparedSchema {
  /** The text to store. It does not depend on the white space of the input, and preparing it again does not change it. */
  readonly text: string
  /** Like `text`, but also independent of spelling and order where they have no meaning. It is a valid, equivalent schema. */
  readonly normalized: string
  /** The text to store for an import, if `text` could change the meaning of existing records. */
  readonly imported?: string
}

/** Every method throws `INVALID_SCHEMA` for a schema that cannot be parsed. */
export interface SchemaFormat {
  prepare(source: SchemaSource): PreparedSchema
  /** The reasons why `reader` cannot read data written with `writer`, each as `PATH: problem`. Empty if it can. */
  incompatibilities(reader: SchemaSource, writer: SchemaSource): string[]
  /**
   * Returns a function that converts the bytes after a record's schema id to JSON text, without rounding numbers. That function throws if
   * it cannot decode the bytes. It does not validate JSON against its schema. `namesBranches` marks the ambiguous values of Avro unions for
   * `jsonEncoder`. That can change their paths, so filters must not use it.
   */
  jsonDecoder(source: SchemaSource, namesBranches?: boolean): (payload: Buffer) => string
  /**
   * Returns the inverse of `jsonDecoder`: a function that validates JSON text and converts it to the bytes after a record's schema id. That
   * function throws with the path of a field that does not match. `message` names a Protobuf message, and defaults to the first.
   */
  jsonEncoder(source: SchemaSource): (json: string, message?: string) => Buffer
  /** Returns a function that finds the `message` with which `jsonEncoder` writes a payload again. It is undefined for the first message. */
  messageName?(source: SchemaSource): (payload: Buffer) => string | undefined
  /** The result of `format=serialized`, if it differs from the text. */
  serialized?(source: SchemaSource): string
}
