import { expect, it } from 'vitest'
import { readDeclarations, undocumented } from '../../scripts/docs/declarations.ts'
import { libraryPages } from '../../scripts/docs/library.ts'

const declarationsOf = (index: string, source: string) =>
  readDeclarations({ tidemark: 'index.ts' }, (path) => (path === 'index.ts' ? index : source))

it('reports exports, overloads and reachable methods without a doc comment', () => {
  const source = `/** The file. */

export function bare(): void {}
/** A client. */
export class Client {
  readonly part: Part
  /** Sends one. */
  send(one: string): void
  send(many: string[]): void
  send(any: unknown): void {}
  #hidden(): void {}
  /** @internal */
  open(host: Host): void {}
}
interface Part { run(): void }
interface Host { call(): void }`
  expect(undocumented(declarationsOf("export { bare, Client } from './a.ts'", source))).toEqual([
    'a.ts: bare',
    'a.ts: Client.send',
    'a.ts: Part.run',
  ])
})

it('lists inherited options, and signatures without their bodies', () => {
  const source = `interface Base {
  /** The mode – a or b. */
  readonly mode?: 'a' | 'b'
}
export interface Options extends Base {}
export async function start(options: Options): Promise<void> { body() }`
  const text = Object.values(libraryPages(declarationsOf("export { type Options, start } from './a.ts'", source))).join('')
  expect(text).toContain("| `mode?` | `'a' \\| 'b'` | The mode – a or b. |")
  expect(text).toContain('\nfunction start(options: Options): Promise<void>\n')
  expect(text).toContain('See [`Options`](common.md#options).')
})

it.each(["export * from './a.ts'", "export { a as b } from './a.ts'"])('refuses %s instead of omitting it', (index) => {
  expect(() => declarationsOf(index, 'export const a = 1')).toThrow('index.ts')
})
