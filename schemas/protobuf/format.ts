/** The Protobuf schema format. Text and descriptors are stored as the same `.proto` text, without comments. */
import { toBinary } from '@bufbuild/protobuf'
import { reflect } from '@bufbuild/protobuf/reflect'
import { FileDescriptorProtoSchema } from '@bufbuild/protobuf/wkt'
import type { SchemaFormat } from '../format.ts'
import { incompatibilities } from './compatibility.ts'
import { compile, orInvalidSchema } from './compiler.ts'
import { encodeJson } from './json-encoder.ts'
import { messageJson } from './json.ts'
import { normalize } from './normalization.ts'
import { decodeMessage, messageIndexes, messageNamed, selectMessage } from './payload.ts'
import { withPlaceholders } from './placeholders.ts'
import { printProto } from './printer.ts'

export const protobufFormat: Required<SchemaFormat> = {
  prepare: (source) =>
    orInvalidSchema(() => {
      const input = compile(source, 'all')
      const plain = printProto(input.file.proto, input.registry)
      const padded = withPlaceholders(input.file.proto)
      const text = padded === input.file.proto ? plain : printProto(padded, input.registry)
      // A descriptor can express things that text cannot. Never store text that would be refused or read differently later.
      const { file, registry } = text === source.text ? input : compile({ ...source, text }, 'all')
      if (printProto(file.proto, registry) !== plain) throw new Error('it has no equivalent .proto text')
      // Java skips map entries when it normalizes, and has written an imported schema's records for the declarations of that text.
      return { text, normalized: printProto(normalize(file.proto), registry), imported: input.indexesEntries ? text : plain }
    }),

  incompatibilities: (reader, writer) => incompatibilities(compile(reader), compile(writer)),

  jsonDecoder(source) {
    const schema = compile(source)
    return (payload) => {
      const { type, bytes } = selectMessage(schema, payload)
      return messageJson(reflect(type, decodeMessage(type, bytes)), schema.registry)
    }
  },

  jsonEncoder(source) {
    const { file, registry } = compile(source)
    return (json, message) => {
      const type = messageNamed(file, message)
      return Buffer.concat([messageIndexes(type), encodeJson(type, json, registry)])
    }
  },

  messageName(source) {
    const schema = compile(source)
    return (payload) => {
      const { type } = selectMessage(schema, payload)
      return type === schema.file.messages[0] ? undefined : type.typeName
    }
  },

  serialized: (source) => Buffer.from(toBinary(FileDescriptorProtoSchema, compile(source, 'declared').file.proto)).toString('base64'),
}
