/** The types of the generated table of gRPC services, `../gen/client-services.ts`. */

/** One service. Methods have the lowerCamelCase names of the generated code. */
export interface ServiceEntry {
  /** The unary methods. */
  readonly calls: readonly string[]
  /** The streaming methods. */
  readonly streams: readonly string[]
  /** Imports the service's messages, and returns its gRPC definition. */
  readonly load: () => Promise<object>
}

export type DefinitionOf<Entry extends ServiceEntry> = Awaited<ReturnType<Entry['load']>>

/** The request type of a method. `Definition` can be a union of services, of which one has the method. */
export type RequestOf<Definition, Name extends string> = Definition extends Record<Name, Decoders<infer Request, unknown>> ? Request : never
export type ResponseOf<Definition, Name extends string> =
  Definition extends Record<Name, Decoders<unknown, infer Response>> ? Response : never

interface Decoders<Request, Response> {
  requestDeserialize(bytes: Buffer): Request
  responseDeserialize(bytes: Buffer): Response
}
