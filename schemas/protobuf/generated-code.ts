/** Converts the descriptors in code that `protoc-gen-es` generated to schemas that can be registered. */
import { type DescFile, toBinary } from '@bufbuild/protobuf'
import { FileDescriptorProtoSchema } from '@bufbuild/protobuf/wkt'
import type { Dependency } from '../format.ts'
import { builtInFile } from './built-in-files.ts'

export type { DescMessage, MessageInitShape, MessageShape } from '@bufbuild/protobuf'

export interface SerializedFile extends Dependency {
  /** Excludes the built-in files. */
  readonly imports: readonly SerializedFile[]
}

export function serializeFile(file: DescFile, converted: Map<DescFile, SerializedFile> = new Map()): SerializedFile {
  const result = converted.get(file) ?? {
    name: file.proto.name,
    text: Buffer.from(toBinary(FileDescriptorProtoSchema, file.proto)).toString('base64'),
    imports: file.dependencies.filter(({ proto }) => builtInFile(proto.name) === undefined).map((one) => serializeFile(one, converted)),
  }
  converted.set(file, result)
  return result
}
