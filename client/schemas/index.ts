/** The entry point `tidemark/schemas`: codecs whose schemas are stored in a schema registry. */
export type { ExternalRegistry } from '../../schemas/http-transport.ts'
export type { SchemaReference } from '../../schemas/registry-api.ts'
export type { SchemaCodec, SchemaOptions } from './codec.ts'
export { type ProtobufOptions, protobuf } from './protobuf.ts'
export { type AvroOptions, avro } from './avro.ts'
export { type JsonSchemaOptions, jsonSchema } from './json-schema.ts'
