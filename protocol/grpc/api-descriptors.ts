/** The gRPC API (`protocol/proto/`) as protobuf descriptors, for server reflection and JSON conversion. */
import { createFileRegistry, type DescFile, type FileRegistry, fromBinary, toBinary } from '@bufbuild/protobuf'
import { FileDescriptorProtoSchema, FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt'
import { DESCRIPTORS } from '../gen/descriptors.ts'

/** Parsed once for all nodes of a process. */
let parsed: FileRegistry | undefined

export class ApiDescriptors {
  readonly registry: FileRegistry

  constructor() {
    parsed ??= createFileRegistry(fromBinary(FileDescriptorSetSchema, Buffer.from(DESCRIPTORS, 'base64')))
    this.registry = parsed
  }

  /** Fully qualified service names. */
  get services(): readonly string[] {
    return [...this.registry].filter(({ kind }) => kind === 'service').map(({ typeName }) => typeName)
  }

  /** The encoded descriptors of the file and its transitive imports. */
  fileNamed(name: string): readonly Uint8Array[] | undefined {
    const file = this.registry.getFile(name)
    return file && encoded(file)
  }

  /**
   * The encoded descriptors of the file that declares `symbol` (a service, method, message, field, enum or enum value), and of its imports.
   */
  fileOfSymbol(symbol: string): readonly Uint8Array[] | undefined {
    const found = this.registry.get(symbol) ?? this.registry.get(symbol.slice(0, Math.max(0, symbol.lastIndexOf('.'))))
    return found && encoded(found.file)
  }
}

function encoded(file: DescFile): readonly Uint8Array[] {
  const files = new Set([file])
  // Iterating over a Set also visits the elements added during the iteration.
  for (const { dependencies } of files) for (const dependency of dependencies) files.add(dependency)
  return [...files].map(({ proto }) => toBinary(FileDescriptorProtoSchema, proto))
}
