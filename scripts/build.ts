/**
 * Writes `dist/`, what the npm package carries: type declarations of every room, the library as ES modules, and the `tidemark` command as a
 * program of its own, each in a few large files. Finding and reading them one by one is a third of what a start takes.
 *
 * The program is CommonJS, because only of that can the compiled functions be kept from one start to the next (`cli/kept-code.ts`).
 */
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { type OutputOptions, rolldown } from 'rolldown'
import { root, runTool } from './tools.ts'

/** Written by hand in JavaScript, because an older Node must be able to read it to say that it is too old. */
const COMMAND = 'cli/tidemark.mjs'

/** What an application imports. */
const LIBRARY = ['client/index', 'testing/index']

/** What the command loads: first the one that loads the others. */
const PROGRAM = ['cli/kept-code', 'cli/main']

/** What every command loads, and the little that `serve` adds to it. */
const COMMANDS = ['cli/main', 'cli/node/serve', 'cli/node/run-node']

/** What a node loads until it serves. */
const START = ['broker/node/server', 'broker/config/config', 'broker/node/logging', 'runtime/node', 'controller/level-raft-store']

/**
 * These become part of the program, because every start would wait for their files: the package that reads the command line, and the little that
 * messages need of another one. By what is imported, the package.
 */
const JOINED = { commander: 'commander', '@bufbuild/protobuf/wire': '@bufbuild/protobuf' }

/** These files run before everything else of the library. In a bundle they would run after the packages that the other files import. */
const FIRST = /(client\/grpc-js|runtime\/node-prerequisites)\.js$/

/** Files of the program whose compiled functions are kept: what a start loads. */
const KEPT = /^(shared|command|node)-.{8}\.cjs$/

const output = join(root, 'dist')
const pieces = join(root, 'dist.pieces')
rmSync(output, { recursive: true, force: true })
const isCompiled = runTool('tsc', '-p', 'tsconfig.build.json')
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
  // What is found by its place beside other files (`import.meta.url`) all belongs to `cli/`: so does every piece.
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

/** What its authors want to be said wherever their code is: in a file of its own, or at the heads of all files. */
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

/** The declarations that an application can come to. Those of the server and of the command are nobody's. */
function typesOf(names: readonly string[]): ReadonlySet<string> {
  const files = new Set(names.map((name) => join(output, `${name}.d.ts`)))
  for (const file of files)
    for (const [, path = ''] of readFileSync(file, 'utf8').matchAll(/(?:from |import\()["'](\.[^"']+)\.[jt]s["']/g))
      files.add(join(dirname(file), `${path}.d.ts`))
  return files
}

/** Packages stay packages, save those of `joined`: so what they mend reaches a node without a release of ours. */
async function write(names: readonly string[], options: OutputOptions, joined: readonly string[] = []): Promise<void> {
  const imports = new Map<string, readonly string[]>()
  const bundled = await rolldown({
    input: Object.fromEntries(names.map((name) => [name, join(output, `${name}.js`)])),
    external: (id) => /^[^./]/.test(id) && !joined.includes(id),
    platform: 'node',
    // In the package what is imported late may be in a file that is there already.
    checks: { ineffectiveDynamicImport: false },
    plugins: [{ name: 'imports', moduleParsed: ({ id, importedIds }) => void imports.set(id, importedIds), renderChunk: takeBuiltins }],
  })
  await bundled.write({ dir: pieces, comments: false, codeSplitting: { groups: groupsOf(imports) }, ...options })
}

/**
 * Takes the modules of Node without `import`, which reads every property of a module. Some of them load what nobody here needs, such as
 * workers, which is a twentieth of a start.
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
 * Makes of a CommonJS file one that runs its code with `runKept`. V8 holds a text in twice the memory when one character of it is not ASCII.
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

/** Files that are loaded together become one file. What clients, commands and nodes share is apart, so that none loads what is of another. */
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

/** Returns the files and all that they import, directly or not, once `imports` is complete. */
function loadedBy(names: readonly string[], imports: ReadonlyMap<string, readonly string[]>): () => ReadonlySet<string> {
  let all: Set<string> | undefined
  return () => {
    if (all !== undefined) return all
    all = new Set(names.map((name) => join(output, `${name}.js`)))
    for (const file of all) for (const imported of imports.get(file) ?? []) all.add(imported)
    return all
  }
}
