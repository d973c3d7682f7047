/** The Protobuf schema format. Text and descriptors are stored as the same `.proto` text, without comments. */
import { toBinary } from '@bufbuild/protobuf'
import { reflect } from '@bufbuild/protobuf/reflect'
import { FileDescriptorProtoSchema } from '@bufbuild/protobuf/wkt'
import type { SchemaFormat, SchemaSource } from '../format.ts'
import { incompatibilities } from './compatibility.ts'
import { compile, orInvalidSchema } from './compiler.ts'
import { encodeJson } from './json-encoder.ts'
import { messageJson } from './json.ts'
import { normalize } from './normalization.ts'
import { decodeMessage, messageIndexes, messageNamed, selectMessage } from './payload.ts'
import { printProto } from './printer.ts'

export const protobufFormat: Required<SchemaFormat> & { messageName(source: SchemaSource): (payload: Buffer) => string | undefined } = {
  prepare: (source) =>
    orInvalidSchema(() => {
      const input = compile(source, 'all')
      const text = printProto(input.file.proto, input.registry)
      // A descriptor can express things that text cannot. Never store text that would be refused or read differently later.
      const { file, registry } = text === source.text ? input : compile({ ...source, text }, 'all')
      if (printProto(file.proto, registry) !== text) throw new Error('it has no equivalent .proto text')
      return { text, normalized: printProto(normalize(file.proto), registry) }
    }),

  incompatibilities: (reader, writer) => incompatibilities(compile(reader), compile(writer)),

  jsonDecoder(source) {
    const { file, registry } = compile(source)
    return (payload) => {
      const { type, bytes } = selectMessage(file, payload)
      return messageJson(reflect(type, decodeMessage(type, bytes)), registry)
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
    const { file } = compile(source)
    return (payload) => {
      const { type } = selectMessage(file, payload)
      return type === file.messages[0] ? undefined : type.typeName
    }
  },

  serialized: (source) => Buffer.from(toBinary(FileDescriptorProtoSchema, compile(source, 'declared').file.proto)).toString('base64'),
}
