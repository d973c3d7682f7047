/**
 * Bundles the client library. The implementation is CommonJS, which Jest requires, and the ES module entry points re-export it. An application
 * that uses both `import` and `require` therefore loads one copy.
 */
import { cpSync } from 'node:fs'
import { isBuiltin } from 'node:module'
import { join } from 'node:path'
import type { OutputChunk, Plugin } from 'rolldown'
import { FORMAT_PACKAGES } from '../../schemas/formats.ts'
import { bundle, compiled, output, packageOf, requireOf, writeEsModules } from './bundle.ts'
import { writeDeclarations } from './declarations.ts'
import { REAL_TIMERS, USE_REAL_TIMERS } from './real-timers.ts'

export const CLIENT = 'client/index'
export const SCHEMAS = 'client/schemas/index'
export const TESTING = 'testing/index'
/** The entry point of handler threads. It stays an ES module, because it imports the application's handler. */
export const THREAD_MAIN = 'library/thread-main.js'
export const THREAD_POOL = 'library/pool'
/** The entry point through which the server loads the library's copy of grpc-js. */
export const GRPC = 'library/grpc-js'
const VERSION_CHECK = 'runtime/node-prerequisites'
const ENTRIES = [CLIENT, SCHEMAS, TESTING]

const BUNDLED = [
  // As a dependency, grpc-js would install protobufjs, which has an install script, and add it to the application's bundle.
  '@grpc/grpc-js',
  '@js-sdsl/ordered-map',
  // The client needs only this small part of the package.
  '@bufbuild/protobuf/wire',
  // Most of this package consists of browser builds and source maps.
  'workerpool',
]

export const PORTABLE_REQUIRES: Plugin = {
  name: 'portable-requires',
  transform: {
    filter: { code: ['createRequire(', '@grpc/proto-loader'] },
    handler: (code) =>
      code
        // The bundler follows only a plain `require`. Otherwise the node would load a second copy of grpc-js.
        .replaceAll('createRequire(import.meta.url)(', 'require(')
        // grpc-js loads .proto files only for its channelz and ORCA services, which tidemark does not use.
        .replaceAll("require('@grpc/proto-loader')", '({})'),
  },
  renderChunk(code, { name, fileName }) {
    // In an application that esbuild bundles as an ES module, `require` cannot load built-in modules. Commander shadows `process`.
    const portable = code.replaceAll(/\brequire\("([^"]+)"\)/g, (call, id: string) =>
      isBuiltin(id) ? `globalThis.process.getBuiltinModule("${id}")` : call,
    )
    return ENTRIES.includes(name) ? portable.replace('"use strict";', `$&\n${requireOf(VERSION_CHECK, fileName)};`) : portable
  },
}

/** An application's bundler accepts a package that is not installed only if it is required in a `try` block. */
const OPTIONAL_REQUIRES: Plugin = {
  name: 'optional-requires',
  renderChunk: (code) =>
    code.replaceAll(/\brequire\("([^"]+)"\)/g, (call, id: string) =>
      Object.values(FORMAT_PACKAGES).flat().includes(packageOf(id))
        ? `(() => { try { return ${call} } catch (error) { throw error } })()`
        : call,
    ),
}

/** Exports constants and functions by assignment. The bundler's getters would add 25 kB to an application's minified bundle. */
export const PLAIN_EXPORTS: Plugin = {
  name: 'plain-exports',
  renderChunk(code) {
    const constants = new Set(code.match(/(?<=^(?:const|function|async function) )[\w$]+/gm))
    return code.replaceAll(
      /^Object\.defineProperty\(exports, ["']([\w$]+)["'], \{\s+enumerable: true,\s+get: function ?\(\) \{\s+return ([\w$]+);\s+\}\s+\}\);/gm,
      (getter, name: string, local: string) => (constants.has(local) ? `exports.${name} = ${local};` : getter),
    )
  },
}

const DECODER_PROLOGUE =
  /const reader = input instanceof (\S+) \? input : new \1\(input\);\s+const previousRecursionDepth = reader\.\$depth \?\? 0;\s+if \(previousRecursionDepth >= 100\) throw [^;]+;\s+reader\.\$depth = previousRecursionDepth \+ 1;/g

const DECODER_HELPERS = `
function enterMessage(input, Reader) {
  const reader = input instanceof Reader ? input : new Reader(input);
  const depth = reader.$depth ?? 0;
  if (depth >= 100) throw new Error("protobuf decode recursion limit exceeded");
  reader.$depth = depth + 1;
  return reader;
}
function endOfMessage(reader, length) {
  return length === undefined ? reader.len : reader.pos + length;
}
function skipField(reader, tag) {
  if ((tag & 7) === 4 || tag === 0) return false;
  reader.skip(tag & 7);
  return true;
}
`

/** Moves the lines that all of the 300 generated decoders repeat into functions, because a minifier keeps every copy. */
const SHARED_DECODER_LINES: Plugin = {
  name: 'shared-decoder-lines',
  renderChunk(code) {
    if (!code.includes('.__tsProtoDecodeDepth')) return null
    const shared = code
      .replaceAll('.__tsProtoDecodeDepth', () => '.$depth')
      .replaceAll(DECODER_PROLOGUE, 'const reader = enterMessage(input, $1);')
      .replaceAll('length === void 0 ? reader.len : reader.pos + length', 'endOfMessage(reader, length)')
      .replaceAll(/if \(\(tag & 7\) === 4 \|\| tag === 0\) break;\s+reader\.skip\(tag & 7\);/g, 'if (!skipField(reader, tag)) break;')
    if (shared.includes('const previousRecursionDepth')) throw new Error('the generated decoders no longer match DECODER_PROLOGUE')
    return shared.replaceAll('.$depth = previousRecursionDepth;', () => '.$depth--;') + DECODER_HELPERS
  },
}

const UNARY_METHOD =
  /\{\s+path: ("[^"]+"),\s+requestStream: false,\s+responseStream: false,\s+requestSerialize: \(value\) => Buffer\.from\((\S+)\.encode\(value\)\.finish\(\)\),\s+requestDeserialize: \(value\) => \2\.decode\(value\),\s+responseSerialize: \(value\) => Buffer\.from\((\S+)\.encode\(value\)\.finish\(\)\),\s+responseDeserialize: \(value\) => \3\.decode\(value\)\s+\}/g

const METHOD_HELPER = `
function unaryMethodOf(path, Request, Response) {
  return {
    path,
    requestStream: false,
    responseStream: false,
    requestSerialize: (value) => Buffer.from(Request.encode(value).finish()),
    requestDeserialize: (value) => Request.decode(value),
    responseSerialize: (value) => Buffer.from(Response.encode(value).finish()),
    responseDeserialize: (value) => Response.decode(value),
  };
}
`

/** Does the same for the generated definitions of unary methods. */
const SHARED_METHOD_LINES: Plugin = {
  name: 'shared-method-lines',
  renderChunk(code) {
    const shared = code.replaceAll(UNARY_METHOD, 'unaryMethodOf($1, $2, $3)')
    return shared === code ? null : shared + METHOD_HELPER
  },
}

const FIELD_CASE = /case \d+: \{\s+if \(tag !== (\d+)\) \{\s+break;\s+\}/g
/** A repeated number has two tags: one for a single value, and one with wire type 2 for packed values. */
const PACKED_FIELD_CASE = /case (\d+):(?= \{\s+if \(tag === (\d+)\))/g

/** Makes the generated decoders switch on the whole tag. Switching on the field number needs a check of the wire type in every case. */
const SWITCH_ON_TAG: Plugin = {
  name: 'switch-on-tag',
  transform: {
    filter: { id: /protocol\/gen\/tidemark\// },
    handler(code, id) {
      const count = (pattern: RegExp): number => code.match(pattern)?.length ?? 0
      if (count(FIELD_CASE) + count(PACKED_FIELD_CASE) !== count(/case \d+:/g)) throw new Error(`${id} no longer matches FIELD_CASE`)
      return code
        .replaceAll('switch (tag >>> 3)', 'switch (tag)')
        .replaceAll(PACKED_FIELD_CASE, (_case, field: string, tag: string) => `case ${tag}: case ${Number(field) * 8 + 2}:`)
        .replaceAll(FIELD_CASE, 'case $1: {')
    },
  },
}

export async function buildLibrary(): Promise<OutputChunk[]> {
  const chunks = await bundle({
    entries: [CLIENT, SCHEMAS, VERSION_CHECK, REAL_TIMERS],
    renamed: { [GRPC]: '@grpc/grpc-js', [THREAD_POOL]: './client/queue/threads/pool.js' },
    bundled: BUNDLED,
    directory: 'library',
    plugins: [
      USE_REAL_TIMERS,
      PORTABLE_REQUIRES,
      OPTIONAL_REQUIRES,
      PLAIN_EXPORTS,
      SHARED_DECODER_LINES,
      SHARED_METHOD_LINES,
      SWITCH_ON_TAG,
    ],
    groups: (loadedBy) => [
      { name: 'grpc', priority: 3, test: /node_modules[\\/]@grpc/ },
      { name: 'client', priority: 2, test: loadedBy(['client/connect']) },
      { name: 'transport', priority: 1, test: loadedBy(['client/transport/grpc-transport']) },
    ],
  })
  writeEsModules([CLIENT, SCHEMAS, THREAD_POOL], chunks)
  cpSync(join(compiled, 'client/queue/threads/thread-main.js'), join(output, THREAD_MAIN))
  cpSync(join(compiled, 'client/queue/threads/copies.js'), join(output, 'library/copies.js'))
  writeDeclarations(ENTRIES, output)
  return chunks
}
