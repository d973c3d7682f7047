/** Bundles the CLI. It is CommonJS, because only then can its compiled functions be cached between starts (`cli/kept-code.ts`). */
import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { root } from '../tools.ts'
import { bundle, licensesOf, output } from './bundle.ts'

/** The CLI's launcher. It is plain JavaScript, so that an unsupported Node.js version can parse it and report that it is too old. */
const COMMAND = 'cli/tidemark.mjs'

/** The CLI's entry points. The first one loads the rest. */
const PROGRAM = ['cli/kept-code', 'cli/main']

/** The modules that every command loads, and the few that `serve` adds. */
const COMMANDS = ['cli/main', 'cli/node/serve', 'cli/node/run-node']

/** The modules that a node loads during start-up. */
const START = ['broker/node/server', 'broker/config/config', 'broker/node/logging', 'runtime/node', 'controller/quorum/level-raft-store']

/** The CLI chunks that are loaded at start-up, whose compiled functions are cached. */
const KEPT = /^(shared|command|node)-.{8}\.cjs$/

export async function buildCli(): Promise<void> {
  const chunks = await bundle({
    entries: PROGRAM,
    // Every start needs the argument parser and the protobuf wire codec.
    bundled: ['commander', '@bufbuild/protobuf/wire'],
    // The modules that locate files relative to `import.meta.url` all come from this directory, so their paths stay valid.
    directory: 'cli',
    // Shared modules get their own chunk, so that the client, the commands and the node do not load each other's code.
    groups(loadedBy) {
      const [client, commands, start] = [loadedBy(['client/index']), loadedBy(COMMANDS), loadedBy(START)]
      return [
        { name: 'first', priority: 4, test: /cli[\\/]kept-code\.js$/ },
        { name: 'shared', priority: 3, test: (id) => [client, commands, start].filter((loads) => loads(id)).length > 1 },
        { name: 'command', priority: 2, test: commands },
        { name: 'node', priority: 1, test: start },
      ]
    },
  })
  const directory = join(output, 'cli')
  for (const name of readdirSync(directory)) if (KEPT.test(name)) makeKept(directory, name)
  writeFileSync(join(directory, 'licenses.txt'), licensesOf(chunks))
  cpSync(join(root, COMMAND), join(output, COMMAND))
}

/**
 * Replaces a CommonJS chunk with a stub that loads its code through `runKept`, which caches compiled functions between starts. Non-ASCII
 * characters are escaped, because a single one makes V8 store the whole source with two bytes per character.
 */
function makeKept(directory: string, name: string): void {
  const code = readFileSync(join(directory, name), 'utf8').replaceAll(
    /[^\0-\x7f]/g,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
  )
  const source = name.replace(/cjs$/, 'js')
  writeFileSync(join(directory, source), `(function (exports, require, module, __filename, __dirname) {${code}\n})\n`)
  writeFileSync(join(directory, name), `require("./kept-code.cjs").runKept("${source}", module, require);\n`)
}
