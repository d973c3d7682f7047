/**
 * Builds `dist/`, the contents of the npm package: type declarations, the library as ES modules, and the `tidemark` CLI as a separate
 * bundle. Each consists of a few large files, because resolving and reading individual modules takes a third of the start-up time.
 *
 * The CLI is CommonJS, because only then can its compiled functions be cached between starts (`cli/kept-code.ts`).
 *
 * `--check` also checks the types, against the JavaScript library of the oldest supported Node.js. That takes most of the build time and does
 * not change the output, so only `.ci/run` does it.
 */
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { type OutputOptions, rolldown } from 'rolldown'
import { root, runTool } from './tools.ts'

/** The CLI's launcher. It is plain JavaScript, so that an unsupported Node.js version can parse it and report that it is too old. */
const COMMAND = 'cli/tidemark.mjs'

/** The library's entry points. */
const LIBRARY = ['client/index', 'testing/index']

/** The CLI's entry points. The first one loads the rest. */
const PROGRAM = ['cli/kept-code', 'cli/main']

/** The modules that every command loads, and the few that `serve` adds. */
const COMMANDS = ['cli/main', 'cli/node/serve', 'cli/node/run-node']

/** The modules that a node loads during start-up. */
const START = ['broker/node/server', 'broker/config/config', 'broker/node/logging', 'runtime/node', 'controller/level-raft-store']

/**
 * Dependencies that are bundled into the CLI because every start needs them: the argument parser and the protobuf wire codec. Maps each
 * import specifier to its package.
 */
const JOINED = { commander: 'commander', '@bufbuild/protobuf/wire': '@bufbuild/protobuf' }

/**
 * Matches the files that must run before the rest of the library. They are not bundled, because they would then run after the bundle's
 * imports.
 */
const FIRST = /(client\/grpc-js|runtime\/node-prerequisites)\.js$/

/** The CLI chunks that are loaded at start-up, whose compiled functions are cached. */
const KEPT = /^(shared|command|node)-.{8}\.cjs$/

const output = join(root, 'dist')
const pieces = join(root, 'dist.pieces')
rmSync(output, { recursive: true, force: true })
const isCompiled = runTool('tsc', '-p', 'tsconfig.build.json', ...(process.argv.includes('--check') ? [] : ['--noCheck']))
if (isCompiled) await bundle()
const hasConsole = runTool('scripts/console/build.ts', join(output, 'console'))
if (!existsSync(join(root, COMMAND))) console.error(`build: ${COMMAND} is missing, so the package would have no command`)
else cpSync(join(root, COMMAND), join(output, COMMAND))
if (!isCompiled || !hasConsole || !existsSync(join(output, COMMAND))) process.exitCode = 1

async function bundle(): Promise<void> {
  await write(LIBRARY, {
    format: 'esm',
    chunkFileNames: 'library/[name]-[hash].js',
    banner: ({ name }) => (/^(client|testing)\/index$/.test(name) ? "import '../client/grpc-js.js'" : ''),
  })
  // Write all chunks into `cli/`. The modules that locate files relative to `import.meta.url` all come from that directory, so their paths
  // stay valid.
  await write(
    PROGRAM,
    {
      format: 'cjs',
      strict: true,
      dynamicImportInCjs: false,
      entryFileNames: '[name].cjs',
      chunkFileNames: 'cli/[name]-[hash].cjs',
    },
    Object.keys(JOINED),
  )
  for (const name of readdirSync(join(pieces, 'cli'))) if (KEPT.test(name)) makeKept(join(pieces, 'cli'), name)
  const types = typesOf(LIBRARY)
  for (const name of readdirSync(output, { recursive: true, encoding: 'utf8' }))
    if (/\.(js|d\.ts)$/.test(name) && !FIRST.test(name) && !types.has(join(output, name))) rmSync(join(output, name))
  writeFileSync(join(pieces, 'cli/licenses.txt'), Object.values(JOINED).map(licenseOf).join('\n'))
  cpSync(pieces, output, { recursive: true })

  rmSync(pieces, { recursive: true })
}

/** The license text of a bundled package, from its LICENSE file or else from the headers of its source files. */
function licenseOf(name: string): string {
  const directory = join(root, 'node_modules', name)
  const { version, license } = JSON.parse(readFileSync(join(directory, 'package.json'), 'utf8')) as Readonly<Record<string, string>>
  const files = readdirSync(directory, { recursive: true, encoding: 'utf8' })
  const heads = files.filter((file) => /^dist\/esm\/wire\/.*\.js$/.test(file)).flatMap((file) => noticesIn(join(directory, file)))
  const texts = files.includes('LICENSE') ? [readFileSync(join(directory, 'LICENSE'), 'utf8')] : [...new Set(heads)]
  return `${name} ${version} (${license})\n\n${texts.join('\n')}`
}

function noticesIn(path: string): string[] {
  const blocks = readFileSync(path, 'utf8').match(/(?:^\/\/.*\n)+/gm) ?? []
  return blocks.filter((block) => block.includes('Copyright')).map((block) => block.replaceAll(/^\/\/ ?/gm, ''))
}

/** The declaration files that are reachable from the entry points. Those of the server and the CLI are not published. */
function typesOf(names: readonly string[]): ReadonlySet<string> {
  const files = new Set(names.map((name) => join(output, `${name}.d.ts`)))
  for (const file of files)
    for (const [, path = ''] of readFileSync(file, 'utf8').matchAll(/(?:from |import\()["'](\.[^"']+)\.[jt]s["']/g))
      files.add(join(dirname(file), `${path}.d.ts`))
  return files
}

/**
 * Bundles the entry points in `names`. Dependencies other than those in `joined` stay external, so that users get their fixes without a
 * tidemark release.
 */
async function write(names: readonly string[], options: OutputOptions, joined: readonly string[] = []): Promise<void> {
  const imports = new Map<string, readonly string[]>()
  const bundled = await rolldown({
    input: Object.fromEntries(names.map((name) => [name, join(output, `${name}.js`)])),
    external: (id) => /^[^./]/.test(id) && !joined.includes(id),
    platform: 'node',
    // After bundling, a dynamically imported module may be in a chunk that is already loaded.
    checks: { ineffectiveDynamicImport: false },
    plugins: [{ name: 'imports', moduleParsed: ({ id, importedIds }) => void imports.set(id, importedIds), renderChunk: takeBuiltins }],
  })
  await bundled.write({ dir: pieces, comments: false, codeSplitting: { groups: groupsOf(imports) }, ...options })
}

/**
 * Replaces imports of Node.js built-in modules with `process.getBuiltinModule`. An `import` reads every property of the module, and some
 * getters load unneeded code such as worker threads, which costs 5% of the start-up time.
 */
function takeBuiltins(code: string): string {
  return code.replaceAll(
    /^import (?:([\w$]+)(?:, )?)?(\{.*\})? from "(node:[^"]+)";$/gm,
    (_, whole?: string, names?: string, module?: string) => {
      const taken = [whole, names?.replaceAll(' as ', ': ')].filter((one) => one !== undefined)
      return taken.map((one) => `const ${one} = process.getBuiltinModule("${module}");`).join(' ')
    },
  )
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

/**
 * Groups modules that are loaded together into one chunk. Shared modules get their own chunk, so that the client, the commands and the node
 * do not load each other's code.
 */
function groupsOf(imports: ReadonlyMap<string, readonly string[]>) {
  const client = loadedBy(['client/index'], imports)
  const commands = loadedBy(COMMANDS, imports)
  const start = loadedBy(START, imports)
  return [
    { name: 'first', priority: 4, test: /cli\/kept-code\.js$/ },
    { name: 'shared', priority: 3, test: (id: string) => [client, commands, start].filter((files) => files().has(id)).length > 1 },
    { name: 'command', priority: 2, test: (id: string) => commands().has(id) },
    { name: 'node', priority: 1, test: (id: string) => start().has(id) },
  ]
}

/** Returns a function that lists the modules and their transitive imports. Call it only after `imports` is complete. */
function loadedBy(names: readonly string[], imports: ReadonlyMap<string, readonly string[]>): () => ReadonlySet<string> {
  let all: Set<string> | undefined
  return () => {
    if (all !== undefined) return all
    all = new Set(names.map((name) => join(output, `${name}.js`)))
    for (const file of all) for (const imported of imports.get(file) ?? []) all.add(imported)
    return all
  }
}
