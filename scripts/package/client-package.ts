/** Assembles the `tidemark-client` package from the files of the library that the client's entry points reach. */
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import type { OutputChunk } from 'rolldown'
import { root } from '../tools.ts'
import { licensesOf, output, packageOf, reachable } from './bundle.ts'
import { writeDeclarations } from './declarations.ts'
import { CLIENT, SCHEMAS, STREAMS, THREAD_MAIN } from './library.ts'

const NAME = 'tidemark-client'

export function buildClientPackage(library: readonly OutputChunk[]): void {
  const directory = join(output, NAME)
  const dist = join(directory, 'dist')
  const requiredBy = (file: string): string[] =>
    [...readFileSync(join(output, file), 'utf8').matchAll(/(?:\brequire\("|^import .* from ['"])([^'"]+)['"][);]/gm)].map(
      ([, id = '']) => id,
    )
  const filesOf = (...entries: readonly string[]): ReadonlySet<string> =>
    reachable([...entries.flatMap((entry) => [`${entry}.js`, `${entry}.cjs`]), THREAD_MAIN], (file) =>
      requiredBy(file).flatMap((id) => (id.startsWith('.') ? [posix.join(file, '..', id)] : [])),
    )
  const packagesOf = (files: ReadonlySet<string>): Set<string> => new Set([...files].flatMap(requiredBy).map(packageOf))
  const files = filesOf(CLIENT, SCHEMAS, STREAMS)
  for (const file of files) cpSync(join(output, file), join(dist, file))
  writeDeclarations([CLIENT, SCHEMAS, STREAMS], dist)
  writeFileSync(join(dist, 'library/licenses.txt'), licensesOf(library.filter(({ fileName }) => files.has(fileName))))
  cpSync(join(root, 'LICENSE'), join(directory, 'LICENSE'))
  cpSync(join(import.meta.dirname, 'client-readme.md'), join(directory, 'README.md'))
  const required = packagesOf(filesOf(CLIENT))
  const manifest = manifestOf(required, packagesOf(files).difference(required))
  writeFileSync(join(directory, 'package.json'), `${JSON.stringify(manifest, undefined, 2)}\n`)
}

/** The libraries of the schema formats are `optional`, because they would multiply the installed size. */
function manifestOf(required: ReadonlySet<string>, optional: ReadonlySet<string>): object {
  const full = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
  const inherited = ['version', 'keywords', 'license', 'type', 'sideEffects', 'engines', 'main', 'types']
  const versionsOf = (names: ReadonlySet<string>) => Object.entries(full.dependencies).filter(([name]) => names.has(name))
  return {
    name: NAME,
    description: 'The client library of tidemark, without the server, native add-ons or install scripts.',
    ...Object.fromEntries(inherited.map((field) => [field, full[field]])),
    typesVersions: { '*': { schemas: full.typesVersions['*'].schemas, streams: full.typesVersions['*'].streams } },
    exports: {
      '.': full.exports['.'],
      './schemas': full.exports['./schemas'],
      './streams': full.exports['./streams'],
      './package.json': './package.json',
    },
    dependencies: Object.fromEntries(versionsOf(required)),
    peerDependencies: Object.fromEntries(versionsOf(optional)),
    peerDependenciesMeta: Object.fromEntries(versionsOf(optional).map(([name]) => [name, { optional: true }])),
  }
}
