/**
 * Bundles the library. The implementation is CommonJS, which Jest requires, and the ES module entry points re-export it. An application
 * that uses both `import` and `require` therefore loads one copy.
 */
import { writeFileSync } from 'node:fs'
import { isBuiltin } from 'node:module'
import { join } from 'node:path'
import type { OutputChunk, Plugin } from 'rolldown'
import { bundle, licensesOf, output } from './bundle.ts'
import { writeDeclarations } from './declarations.ts'
import { REAL_TIMERS, USE_REAL_TIMERS } from './real-timers.ts'

export const CLIENT = 'client/index'
const VERSION_CHECK = 'runtime/node-prerequisites'
const ENTRIES = [CLIENT, 'testing/index']

const BUNDLED = [
  // As a dependency, grpc-js would install protobufjs, which has an install script, and add it to the application's bundle.
  '@grpc/grpc-js',
  '@js-sdsl/ordered-map',
  // The client needs only this small part of the package.
  '@bufbuild/protobuf/wire',
  // This has no CommonJS build, so Jest cannot load it.
  'jose',
]

const PORTABLE_REQUIRES: Plugin = {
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
  renderChunk(code, { name }) {
    // In an application that esbuild bundles as an ES module, `require` cannot load built-in modules.
    const portable = code.replaceAll(/\brequire\("([^"]+)"\)/g, (call, id: string) =>
      isBuiltin(id) ? `process.getBuiltinModule("${id}")` : call,
    )
    return ENTRIES.includes(name) ? portable.replace('"use strict";', `$&\nrequire("../${VERSION_CHECK}.cjs");`) : portable
  },
}

/** Exports constants and functions by assignment. The bundler's getters would add 25 kB to an application's minified bundle. */
const PLAIN_EXPORTS: Plugin = {
  name: 'plain-exports',
  renderChunk(code) {
    const constants = new Set(code.match(/(?<=^(?:const|function|async function) )[\w$]+/gm))
    return code.replaceAll(
      /^Object\.defineProperty\(exports, ["']([\w$]+)["'], \{\s+enumerable: true,\s+get: function ?\(\) \{\s+return ([\w$]+);\s+\}\s+\}\);/gm,
      (getter, name: string, local: string) => (constants.has(local) ? `exports.${name} = ${local};` : getter),
    )
  },
}

/** Shortens a property and an error that every generated decoder repeats, because a minifier keeps both. */
const SHORT_NAMES: Plugin = {
  name: 'short-names',
  renderChunk(code) {
    const error = 'new globalThis.Error("protobuf decode recursion limit exceeded")'
    if (!code.includes(error)) return null
    const shortened = code.replaceAll('.__tsProtoDecodeDepth', '.$depth').replaceAll(error, 'recursionLimitError()')
    return `${shortened}\nfunction recursionLimitError() { return ${error}; }\n`
  },
}

export async function buildLibrary(): Promise<OutputChunk[]> {
  const chunks = await bundle({
    entries: [...ENTRIES, VERSION_CHECK, REAL_TIMERS],
    bundled: BUNDLED,
    directory: 'library',
    plugins: [USE_REAL_TIMERS, PORTABLE_REQUIRES, PLAIN_EXPORTS, SHORT_NAMES],
    // The server has no group, because that chunk would absorb modules that the client loads lazily.
    groups: (loadedBy) => [
      { name: 'client', priority: 2, test: loadedBy(['client/connect']) },
      { name: 'transport', priority: 1, test: loadedBy(['client/transport/grpc-transport']) },
    ],
  })
  for (const { name, exports } of chunks)
    if (ENTRIES.includes(name)) writeFileSync(join(output, `${name}.js`), `export { ${exports.join(', ')} } from './index.cjs'\n`)
  writeFileSync(join(output, 'library/licenses.txt'), licensesOf(chunks))
  writeDeclarations(ENTRIES, output)
  return chunks
}
