/** The steps that the bundles of the client library and the server share. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, isAbsolute, join, relative, sep } from 'node:path'
import { type CodeSplittingGroup, type OutputChunk, type Plugin, rolldown } from 'rolldown'
import { root } from '../tools.ts'

/** The compiler's output, which is the input of the bundler. */
export const compiled = join(root, 'dist.pieces')
export const output = join(root, 'dist')

/** The packages that are bundled. The others stay external, so users get their fixes without a tidemark release. */
const BUNDLED = [
  // Only a bundled copy can be made independent of fake timers (`real-timers.ts`). It is also in `dependencies`, so that audits see it.
  '@grpc/grpc-js',
  '@js-sdsl/ordered-map',
  // The client needs only this small part of the package.
  '@bufbuild/protobuf/wire',
  // These have no CommonJS build, so Jest cannot load them.
  'jose',
  'leven',
  'tinyqueue',
]

/** Returns a test for the named modules and everything that they import statically. */
type LoadedBy = (names: readonly string[]) => (id: string) => boolean

interface BundleOptions {
  readonly entries: readonly string[]
  /** Further entry points: the import specifier for each path in `dist/`. */
  readonly renamed?: Readonly<Record<string, string>>
  /** The directory of the chunks, in `dist/`. */
  readonly directory: string
  readonly plugins: readonly Plugin[]
  /** Assigns modules that are loaded together to one chunk. */
  readonly groups?: (loadedBy: LoadedBy) => CodeSplittingGroup[]
}

/** Writes a CommonJS bundle and its license notices to `dist/`, and returns its chunks. A dynamic `import()` becomes a lazy `require`. */
export async function bundle({ entries, renamed, directory, plugins, groups }: BundleOptions): Promise<OutputChunk[]> {
  const imports = new Map<string, readonly string[]>()
  const pathOf = (name: string): string => join(compiled, `${name}.js`)
  const loadedBy: LoadedBy = (names) => {
    // Computed on first use, when `imports` is complete.
    let modules: ReadonlySet<string> | undefined
    return (id) => (modules ??= reachable(names.map(pathOf), (file) => imports.get(file) ?? [])).has(id)
  }
  const build = await rolldown({
    cwd: compiled,
    input: { ...Object.fromEntries(entries.map((name) => [name, pathOf(name)])), ...renamed },
    external: (id) => !id.startsWith('.') && !isAbsolute(id) && !BUNDLED.includes(id),
    platform: 'node',
    // After bundling, a dynamically imported module may be in a chunk that is already loaded.
    checks: { ineffectiveDynamicImport: false, pluginTimings: false },
    plugins: [{ name: 'imports', moduleParsed: ({ id, importedIds }) => void imports.set(id, importedIds) }, ...plugins],
  })
  const written = await build.write({
    dir: output,
    format: 'cjs',
    strict: true,
    comments: false,
    // One character beyond Latin-1 makes V8 keep a whole file in two bytes per character.
    minify: { compress: false, mangle: false, codegen: { removeWhitespace: false, asciiOnly: true } },
    minifyInternalExports: true,
    dynamicImportInCjs: false,
    entryFileNames: '[name].cjs',
    chunkFileNames: `${directory}/[name]-[hash].cjs`,
    codeSplitting: { groups: groups?.(loadedBy) ?? [] },
  })
  const chunks = written.output.filter((file) => file.type === 'chunk')
  writeFileSync(join(output, directory, 'licenses.txt'), licensesOf(chunks))
  return chunks
}

/** Writes an ES module beside each of the CommonJS `entries`, which re-exports it. */
export function writeEsModules(entries: readonly string[], chunks: readonly OutputChunk[]): void {
  for (const { name, exports } of chunks.filter((chunk) => entries.includes(chunk.name)))
    writeFileSync(join(output, `${name}.js`), `export { ${exports.join(', ')} } from './${basename(name)}.cjs'\n`)
}

/** The expression with which the chunk `fileName` loads the entry point `entry`. */
export function requireOf(entry: string, fileName: string): string {
  return `require("${'../'.repeat(fileName.split('/').length - 1)}${entry}.cjs")`
}

/** The transitive closure of `start`. */
export function reachable(start: readonly string[], next: (item: string) => readonly string[]): ReadonlySet<string> {
  const all = new Set(start)
  for (const item of all) for (const found of next(item)) all.add(found)
  return all
}

/** The name of the package in an import specifier. */
export function packageOf(specifier: string): string {
  return specifier.split('/', specifier.startsWith('@') ? 2 : 1).join('/')
}

/** The license texts of the packages whose code is in `chunks`. */
export function licensesOf(chunks: readonly OutputChunk[]): string {
  const paths = chunks.flatMap(({ moduleIds }) => moduleIds.map((id) => relative(root, id).replaceAll(sep, '/')))
  const names = paths.flatMap((path) => path.split('node_modules/').slice(1).slice(-1)).map(packageOf)
  return [...new Set(names)].sort().map(licenseOf).join('\n')
}

/** The license text of a bundled package, from its LICENSE file or else from the headers of its source files. */
function licenseOf(name: string): string {
  const directory = join(root, 'node_modules', name)
  const { version, license } = JSON.parse(readFileSync(join(directory, 'package.json'), 'utf8')) as Readonly<Record<string, string>>
  const files = readdirSync(directory, { recursive: true, encoding: 'utf8' })
  const heads = files.filter((file) => /^dist\/esm\/wire\/.*\.js$/.test(file)).flatMap((file) => noticesIn(join(directory, file)))
  const licenseFile = files.find((file) => /^LICENSE(\.md)?$/i.test(file))
  const texts = licenseFile !== undefined ? [readFileSync(join(directory, licenseFile), 'utf8')] : [...new Set(heads)]
  return `${name} ${version} (${license})\n\n${texts.join('\n')}`
}

function noticesIn(path: string): string[] {
  const blocks = readFileSync(path, 'utf8').match(/(?:^\/\/.*\n)+/gm) ?? []
  return blocks.filter((block) => block.includes('Copyright')).map((block) => block.replaceAll(/^\/\/ ?/gm, ''))
}
