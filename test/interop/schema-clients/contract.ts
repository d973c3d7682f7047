/**
 * The contract of a client's test program. It reads one `Request` per line of standard input, and prints one `Response` for each, as JSON.
 * It only serializes and deserializes; the caller writes the bytes to a topic and reads them back.
 *
 * Its environment has REGISTRY_URL, REGISTRY_USER, REGISTRY_PASSWORD, CA_FILE, and DESCRIPTORS: the path of a `FileDescriptorSet` of the
 * `.proto` files, which stands in for generated code.
 */
import type { SchemaType } from '../../../schemas/format.ts'
import type { Installable } from '../kafka-clients/install.ts'

export interface SchemaClient extends Installable {
  program(directory: string): string[]
}

export interface Case {
  readonly name: string
  readonly type: SchemaType
  readonly schema: string
  /** The schema that `schema` references. A writer registers it with its name as the subject. */
  readonly reference: { readonly name: string; readonly schema: string }
  /** The Protobuf message, without its package `shop`. */
  readonly message?: string
  readonly value: object
}

export interface Request extends Omit<Case, 'value'> {
  readonly topic: string
  /** If present, the program registers the schemas and serializes this value. */
  readonly value?: object | undefined
  /** If present, the program deserializes these bytes, in base64. */
  readonly bytes?: string
}

export interface Response {
  /** The bytes in base64, or the value. */
  readonly result?: unknown
  readonly error?: string
}
