/** The steps that the bundles of the library and the CLI share. */
import { readdirSync, readFileSync } from 'node:fs'
import { isAbsolute, join, relative, sep } from 'node:path'
import { type CodeSplittingGroup, type OutputChunk, type Plugin, rolldown } from 'rolldown'
import { root } from '../tools.ts'
import { SHORT_NAMES } from './short-names.ts'

/** The compiler's output, which is the input of the bundler. */
export const compiled = join(root, 'dist.pieces')
export const output = join(root, 'dist')

/** Large modules without imports or state. Both bundles write them to the same files, so the package has one copy. */
const SHARED_DATA = ['protocol/gen/comments', 'protocol/gen/descriptors']

/** The entry point of schema threads. It is part of the library, and the CLI uses that copy too. */
export const SCHEMA_THREAD = 'broker/schemas/thread-main'

/** Makes the module that starts schema threads look for their entry point in its original directory, not beside its chunk. */
const THREAD_LOCATION: Plugin = {
  name: 'thread-location',
  transform: {
    filter: { id: /broker\/schemas\/threads\.js$/ },
    handler: (code) => code.replaceAll('import.meta.url', `new URL('../${SCHEMA_THREAD}.js', import.meta.url).href`),
  },
}

/** Returns a test for the named modules and everything that they import statically. */
type LoadedBy = (names: readonly string[]) => (id: string) => boolean

interface BundleOptions {
  readonly entries: readonly string[]
  /** The import specifiers of the dependencies to include. The others stay external, so users get their fixes without a tidemark release. */
  readonly bundled: readonly string[]
  /** The directory of the chunks, in `dist/`. */
  readonly directory: string
  readonly plugins?: readonly Plugin[]
  /** Assigns modules that are loaded together to one chunk. */
  readonly groups: (loadedBy: LoadedBy) => CodeSplittingGroup[]
}

/** Writes a CommonJS bundle to `dist/`, and returns its chunks. A dynamic `import()` becomes a lazy `require`. */
export async function bundle({ entries, bundled, directory, plugins = [], groups }: BundleOptions): Promise<OutputChunk[]> {
  const imports = new Map<string, readonly string[]>()
  const pathOf = (name: string): string => join(compiled, `${name}.js`)
  const loadedBy: LoadedBy = (names) => {
    // Computed on first use, when `imports` is complete.
    let modules: ReadonlySet<string> | undefined
    return (id) => (modules ??= reachable(names.map(pathOf), (file) => imports.get(file) ?? [])).has(id)
  }
  const build = await rolldown({
    cwd: compiled,
    input: Object.fromEntries([...entries, ...SHARED_DATA].map((name) => [name, pathOf(name)])),
    external: (id) => !id.startsWith('.') && !isAbsolute(id) && !bundled.includes(id),
    platform: 'node',
    // After bundling, a dynamically imported module may be in a chunk that is already loaded.
    checks: { ineffectiveDynamicImport: false, pluginTimings: false },
    plugins: [
      { name: 'imports', moduleParsed: ({ id, importedIds }) => void imports.set(id, importedIds) },
      THREAD_LOCATION,
      ...plugins,
      SHORT_NAMES,
    ],
  })
  const written = await build.write({
    dir: output,
    format: 'cjs',
    strict: true,
    comments: false,
    minifyInternalExports: true,
    dynamicImportInCjs: false,
    entryFileNames: '[name].cjs',
    chunkFileNames: `${directory}/[name]-[hash].cjs`,
    codeSplitting: { groups: groups(loadedBy) },
  })
  return written.output.filter((file) => file.type === 'chunk')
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
  const licenseFile = files.find((file) => /^LICENSE(\.md)?$/.test(file))
  const texts = licenseFile !== undefined ? [readFileSync(join(directory, licenseFile), 'utf8')] : [...new Set(heads)]
  return `${name} ${version} (${license})\n\n${texts.join('\n')}`
}

function noticesIn(path: string): string[] {
  const blocks = readFileSync(path, 'utf8').match(/(?:^\/\/.*\n)+/gm) ?? []
  return blocks.filter((block) => block.includes('Copyright')).map((block) => block.replaceAll(/^\/\/ ?/gm, ''))
}
