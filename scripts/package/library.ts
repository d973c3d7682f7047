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
import { DEFER_FACTORIES, DEFERRED_ENTRIES } from './deferred.ts'
import { REAL_TIMERS, USE_REAL_TIMERS } from './real-timers.ts'

export const CLIENT = 'client/index'
export const SCHEMAS = 'client/schemas/index'
export const STREAMS = 'client/streams/index'
export const TESTING = 'testing/index'
/** The entry point of handler threads. It stays an ES module, because it imports the application's handler. */
export const THREAD_MAIN = 'library/thread-main.js'
/** The entry point through which the server loads the library's copy of grpc-js. */
export const GRPC = 'library/grpc-js'
const VERSION_CHECK = 'runtime/node-prerequisites'
const ENTRIES = [CLIENT, SCHEMAS, STREAMS, TESTING]

export const PORTABLE_REQUIRES: Plugin = {
  name: 'portable-requires',
  // grpc-js loads .proto files only for its channelz and ORCA services, which tidemark does not use.
  transform: { filter: { code: '@grpc/proto-loader' }, handler: (code) => code.replaceAll("require('@grpc/proto-loader')", '({})') },
  renderChunk(code, { name, fileName }) {
    // In an application that esbuild bundles as an ES module, `require` cannot load built-in modules.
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

export async function buildLibrary(): Promise<OutputChunk[]> {
  const chunks = await bundle({
    entries: [CLIENT, SCHEMAS, STREAMS, VERSION_CHECK, REAL_TIMERS],
    renamed: { [GRPC]: '@grpc/grpc-js', ...DEFERRED_ENTRIES },
    directory: 'library',
    plugins: [DEFER_FACTORIES, USE_REAL_TIMERS, PORTABLE_REQUIRES, OPTIONAL_REQUIRES],
    groups: (loadedBy) => [
      { name: 'grpc', priority: 3, test: /node_modules[\\/]@grpc/ },
      { name: 'client', priority: 2, test: loadedBy(['client/connect']) },
      { name: 'transport', priority: 1, test: loadedBy(['client/transport/grpc-transport']) },
    ],
  })
  writeEsModules([CLIENT, SCHEMAS, STREAMS], chunks)
  cpSync(join(compiled, 'client/queue/threads/thread-main.js'), join(output, THREAD_MAIN))
  cpSync(join(compiled, 'client/queue/threads/copies.js'), join(output, 'library/copies.js'))
  writeDeclarations(ENTRIES, output)
  return chunks
}
