/** Converts the compiler's type declarations to those that are published: CommonJS declarations that import no other package. */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, posix } from 'node:path'
import { compiled, reachable } from './bundle.ts'

const RELATIVE_IMPORT = /(?<=from |import\()["'](\.[^"']+)\.[jt]s["']/g
const BUNDLED_IMPORT = /^import (?:type )?(?:\{ (.+) \}|\* as (\w+)) from ["'](?:@grpc\/grpc-js|@bufbuild\/protobuf(?:\/wire)?)["'];$/gm

const PROTOBUF_EXPORT = /^export .*\bMessageShape\b.* from ["']@bufbuild\/protobuf["'];$/m

/** Stand-ins for the types of `@bufbuild/protobuf`, whose own need TypeScript 5.7. A generated schema is branded with its message type. */
const PROTOBUF_TYPES = `export interface DescMessage { readonly kind: 'message'; readonly typeName: string }
export type MessageShape<S> = S extends { $codegenv2: { a: infer M } } | { $codegenv1: { a: infer M } } ? M : Record<string, unknown>;
export type MessageInitShape<S> = Init<MessageShape<S>>;
type Init<T> = T extends Uint8Array | string | number | bigint | boolean ? T
  : T extends readonly (infer Item)[] ? Init<Item>[]
  : T extends { $typeName: string } ? T | { [K in keyof T]?: K extends '$typeName' ? never : Init<T[K]> }
  : { [K in keyof T]: Init<T[K]> };`

/** The declarations need these libraries whatever the application's `target` is. */
const LIBRARIES = ['es2022.error', 'esnext.disposable'].map((name) => `/// <reference lib="${name}" />\n`).join('')

/** Writes the declarations that are reachable from `entries` to `directory`. */
export function writeDeclarations(entries: readonly string[], directory: string): void {
  const read = (name: string): string => readFileSync(join(compiled, `${name}.d.ts`), 'utf8')
  const importsOf = (name: string): string[] =>
    [...read(name).matchAll(RELATIVE_IMPORT)].map(([, path = '']) => posix.join(name, '..', path))
  for (const name of reachable(entries, importsOf)) {
    const file = join(directory, `${name}.d.cts`)
    mkdirSync(dirname(file), { recursive: true })
    // The package has the comments of the generated messages in its `.proto` files.
    const text = name.startsWith('protocol/gen/') ? read(name).replaceAll(/^ *\/\*\*.*?\*\/\r?\n/gms, '') : read(name)
    writeFileSync(file, (entries.includes(name) ? LIBRARIES : '') + convert(text))
  }
  for (const name of entries) writeFileSync(join(directory, `${name}.d.ts`), "export * from './index.cjs'\n")
}

function convert(text: string): string {
  return (
    text
      .replaceAll(RELATIVE_IMPORT, "'$1.cjs'")
      // Private fields and unique symbols make a type nominal. A client from `tidemark/testing` could then not be passed to code that
      // uses `tidemark-client`.
      .replaceAll(/^ *#private;\r?\n/gm, '')
      .replaceAll(/(\w+): unique symbol;/g, "$1: '~tidemark.$1';")
      .replace(PROTOBUF_EXPORT, () => PROTOBUF_TYPES)
      .replaceAll(BUNDLED_IMPORT, (_, names?: string, namespace?: string) =>
        names === undefined
          ? `declare namespace ${namespace} { ${opaque(text.match(new RegExp(`(?<=\\b${namespace}\\.)\\w+`, 'g')) ?? [])} }`
          : opaque(names.replaceAll('type ', '').split(', ')),
      )
  )
}

/** Declares placeholders for types of bundled packages. Only internal declarations refer to them. */
function opaque(names: readonly string[]): string {
  return [...new Set(names)].map((name) => `interface ${name}<_A = unknown, _B = unknown> {}`).join(' ')
}
