/** Assembles the `tidemark-client` package from the files of the library that the main entry point reaches. */
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import type { OutputChunk } from 'rolldown'
import { root } from '../tools.ts'
import { licensesOf, output, packageOf, reachable } from './bundle.ts'
import { writeDeclarations } from './declarations.ts'
import { CLIENT, THREAD_MAIN } from './library.ts'

const NAME = 'tidemark-client'

export function buildClientPackage(library: readonly OutputChunk[]): void {
  const directory = join(output, NAME)
  const dist = join(directory, 'dist')
  const requiredBy = (file: string): string[] =>
    [...readFileSync(join(output, file), 'utf8').matchAll(/(?:\brequire\("|^import .* from ['"])([^'"]+)['"][);]/gm)].map(
      ([, id = '']) => id,
    )
  const files = reachable([`${CLIENT}.js`, `${CLIENT}.cjs`, THREAD_MAIN], (file) =>
    requiredBy(file).flatMap((id) => (id.startsWith('.') ? [posix.join(file, '..', id)] : [])),
  )
  for (const file of files) cpSync(join(output, file), join(dist, file))
  writeDeclarations([CLIENT], dist)
  writeFileSync(join(dist, 'library/licenses.txt'), licensesOf(library.filter(({ fileName }) => files.has(fileName))))
  cpSync(join(root, 'LICENSE'), join(directory, 'LICENSE'))
  cpSync(join(import.meta.dirname, 'client-readme.md'), join(directory, 'README.md'))
  const manifest = manifestOf([...files].flatMap(requiredBy).map(packageOf))
  writeFileSync(join(directory, 'package.json'), `${JSON.stringify(manifest, undefined, 2)}\n`)
}

function manifestOf(required: readonly string[]): object {
  const full = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
  const inherited = ['version', 'keywords', 'license', 'type', 'sideEffects', 'engines', 'main', 'types']
  return {
    name: NAME,
    description: 'The client library of tidemark, without the server, native add-ons or install scripts.',
    ...Object.fromEntries(inherited.map((field) => [field, full[field]])),
    exports: { '.': full.exports['.'], './package.json': './package.json' },
    dependencies: Object.fromEntries(Object.entries(full.dependencies).filter(([name]) => required.includes(name))),
  }
}
