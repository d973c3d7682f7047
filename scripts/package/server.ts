/** Bundles the server, with the CLI and `tidemark/testing` as its entry points. It is CommonJS, which Jest requires. */
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import type { Plugin } from 'rolldown'
import { root } from '../tools.ts'
import { bundle, compiled, output, writeEsModules } from './bundle.ts'
import { CLIENT, GRPC, PORTABLE_REQUIRES, TESTING } from './library.ts'
import { USE_REAL_TIMERS } from './real-timers.ts'

/** The CLI's launcher. It is plain JavaScript, so that an unsupported Node.js version can parse it and report that it is too old. */
const COMMAND = 'cli/tidemark.mjs'

/** The entry point of schema threads. */
const SCHEMA_THREAD = 'broker/schemas/thread-main'

/** Makes the module that starts schema threads look for their entry point in its original directory, not beside its chunk. */
const THREAD_LOCATION: Plugin = {
  name: 'thread-location',
  transform: {
    filter: { id: /broker\/schemas\/threads\.js$/ },
    handler: (code) => code.replaceAll('import.meta.url', `new URL('../${SCHEMA_THREAD}.js', import.meta.url).href`),
  },
}

/**
 * Loads two modules from the client library. One is grpc-js, whose copy there is independent of fake timers. The other is the client of
 * `tidemark/testing`, which must be the one that the application imports, not the CLI's copy.
 */
const FROM_LIBRARY: Plugin = {
  name: 'from-library',
  resolveId(id, importer) {
    if (id === '@grpc/grpc-js') return { id: `../${GRPC}.cjs`, external: true }
    const isTestClient = id === '../client/connect.js' && importer === join(compiled, `${TESTING}.js`)
    return isTestClient ? { id: `../${CLIENT}.cjs`, external: true } : null
  },
}

/** The prompts are ES modules. The bundler assumes CommonJS, and would take a whole module for its default export. */
const PROMPT_DEFAULTS: Plugin = {
  name: 'prompt-defaults',
  renderChunk: (code) => code.replaceAll(/(require\("@inquirer\/\w+"\)), 1\)/g, '$1)'),
}

export async function buildServer(): Promise<void> {
  const chunks = await bundle({
    entries: ['cli/main', TESTING, SCHEMA_THREAD],
    plugins: [THREAD_LOCATION, FROM_LIBRARY, PROMPT_DEFAULTS, USE_REAL_TIMERS, PORTABLE_REQUIRES],
    // The modules that locate files relative to `import.meta.url` all come from this directory, so their paths stay valid.
    directory: 'cli',
  })
  writeEsModules([TESTING, SCHEMA_THREAD], chunks)
  cpSync(join(root, COMMAND), join(output, COMMAND))
}
