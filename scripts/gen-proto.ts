/** Generates protocol/gen/ from protocol/proto/. With `--check`, fails if the generated code is out of date. */
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { fromBinary } from '@bufbuild/protobuf'
import { type FileDescriptorProto, FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt'
import { isForClients, serviceTables } from './service-tables.ts'

const root = dirname(dirname(fileURLToPath(import.meta.url)))
const committed = join(root, 'protocol/gen')
const fresh = mkdtempSync(join(tmpdir(), 'tidemark-gen-'))

const TS_PROTO_OPTIONS = [
  'env=node',
  'outputServices=grpc-js',
  'outputClientImpl=false',
  'esModuleInterop=true',
  'importSuffix=.ts',
  'enumsAsLiterals=true',
  'oneof=unions-value',
  'unrecognizedEnum=false',
  'useOptionals=none',
  'outputJsonMethods=false',
  'outputPartialMethods=false',
  'removeEnumPrefix=true',
  'stringEnums=false',
  'forceLong=number',
  'useMapType=false',
  'outputTypeRegistry=false',
  'annotateFilesWithVersion=false',
]

try {
  buf('generate', 'protocol/proto', '--template', JSON.stringify(template()), '--output', fresh)
  convertLongsDirectly()
  writeDescriptors()
  const files = readTidemarkFiles()
  writeComments(files)
  for (const [name, text] of Object.entries(serviceTables(files))) writeFileSync(join(fresh, name), text)
  if (process.argv.includes('--check')) compare()
  else replace()
} finally {
  rmSync(fresh, { recursive: true, force: true })
}

function buf(...args: readonly string[]): void {
  execFileSync(join(root, 'node_modules/.bin/buf'), args, { cwd: root, stdio: 'inherit' })
}

/** ts-proto converts each 64-bit field to a number by way of its digits, which takes a fifth of the time of decoding a small message. */
function convertLongsDirectly(): void {
  for (const [name, text] of generatedFiles(fresh))
    writeFileSync(join(fresh, name), text.replace('globalThis.Number(int64.toString())', 'globalThis.Number(int64)'))
}

/** Writes the descriptors for server reflection. They are embedded in a module, so that no data file has to be located at run time. */
function writeDescriptors(): void {
  const binary = join(fresh, 'descriptors.binpb')
  buf('build', 'protocol/proto', '--as-file-descriptor-set', '--exclude-source-info', '-o', binary)
  const text = readFileSync(binary).toString('base64')
  rmSync(binary)
  writeFileSync(
    join(fresh, 'descriptors.ts'),
    `/** Every file of protocol/proto/ as a google.protobuf.FileDescriptorSet, in base64. Made by scripts/gen-proto.ts. */\nexport const DESCRIPTORS: string =\n  '${text}'\n`,
  )
}

/** Returns the descriptors of tidemark's own .proto files, with their comments. */
function readTidemarkFiles(): FileDescriptorProto[] {
  const binary = join(fresh, 'tidemark.binpb')
  buf('build', 'protocol/proto', '--as-file-descriptor-set', '--path', 'protocol/proto/tidemark', '-o', binary)
  const { file } = fromBinary(FileDescriptorSetSchema, readFileSync(binary))
  rmSync(binary)
  return file
}

/** Extracts the comments of the .proto files for `/openapi.json`, because run-time descriptors have none. */
function writeComments(files: readonly FileDescriptorProto[]): void {
  const comments = Object.fromEntries(clientFiles(files).flatMap(commentsOf))
  writeFileSync(
    join(fresh, 'comments.ts'),
    `/** The comments of protocol/proto/ by what they are about. Made by scripts/gen-proto.ts. */\nexport const COMMENTS: Readonly<Record<string, string>> = ${JSON.stringify(comments, undefined, 1)}\n`,
  )
}

/** The files with a service that clients can call, and those that they import. */
function clientFiles(files: readonly FileDescriptorProto[]): FileDescriptorProto[] {
  const reached = new Set(files.filter((file) => file.package.startsWith('tidemark.') && file.service.some(isForClients)))
  for (const { dependency } of reached) for (const file of files) if (dependency.includes(file.name)) reached.add(file)
  return files.filter((file) => reached.has(file))
}

/**
 * Returns the comments of a .proto file, keyed by the full name of the message, service, field or method. The `path` of a source location
 * alternates descriptor field numbers and indexes. Field 4 is messages and 6 is services; within those, 2 is fields or methods.
 */
function commentsOf({ package: prefix, messageType, service, sourceCodeInfo }: FileDescriptorProto): [name: string, comment: string][] {
  return (sourceCodeInfo?.location ?? []).flatMap(({ path, leadingComments }): [string, string][] => {
    const [kind, at = -1, partKind, part = -1] = path
    const owner = kind === 4 ? messageType[at] : kind === 6 ? service[at] : undefined
    if (owner === undefined || leadingComments === '' || path.length > 4) return []
    const comment = leadingComments.trim().replace(/\s*\n\s*/g, ' ')
    if (path.length === 2) return [[`${prefix}.${owner.name}`, comment]]
    const parts = partKind !== 2 ? [] : 'field' in owner ? owner.field : owner.method
    return parts[part] === undefined ? [] : [[`${prefix}.${owner.name}.${parts[part].name}`, comment]]
  })
}

function template(): object {
  return {
    version: 'v2',
    plugins: [{ local: join(root, 'node_modules/.bin/protoc-gen-ts_proto'), out: '.', opt: TS_PROTO_OPTIONS }],
  }
}

function generatedFiles(directory: string): Map<string, string> {
  const files = readdirSync(directory, { recursive: true, encoding: 'utf8' }).filter((name) => name.endsWith('.ts'))
  return new Map(files.sort().map((name) => [name, readFileSync(join(directory, name), 'utf8')]))
}

function compare(): void {
  const wanted = generatedFiles(fresh)
  const present = generatedFiles(committed)
  const stale = [...new Set([...wanted.keys(), ...present.keys()])].filter((name) => wanted.get(name) !== present.get(name))
  if (stale.length === 0) return
  console.error(`protocol/gen is out of date: ${stale.join(', ')}. Run \`npm run gen\` and commit the result.`)
  process.exitCode = 1
}

function replace(): void {
  rmSync(committed, { recursive: true, force: true })
  mkdirSync(committed, { recursive: true })
  cpSync(fresh, committed, { recursive: true })
}
