/**
 * Removes `create` and `fromPartial` from the generated messages on which only tests call them. A bundler keeps every method of an object.
 * Published code must call them on the imported message, as in `WorkRequest.create()`, and not through a variable.
 */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { compiled, reachable } from './bundle.ts'

/** Matches both methods of one message in the compiler's output, and captures the name of the message. */
const CONSTRUCTORS = /^ {4}create\(base\) \{\s+return (\w+)\.fromPartial\(.+?(?=^\};)/gms

export function removeUnusedConstructors(): void {
  const paths = readdirSync(compiled, { recursive: true, encoding: 'utf8' }).filter((path) => path.endsWith('.js'))
  const files = paths.map((path) => ({ path, code: readFileSync(join(compiled, path), 'utf8') }))
  const messages = files.flatMap(({ code }) =>
    [...code.matchAll(CONSTRUCTORS)].map(([methods, name]) => ({ name, nested: receiversIn(methods, code) })),
  )
  if (messages.length === 0) throw new Error('the generated messages no longer match CONSTRUCTORS')
  const called = files.flatMap(({ path, code }) => {
    if (/\.(?<!\b[A-Z]\w*\s*\.)fromPartial\b/.test(code)) throw new Error(`${path}: call fromPartial directly on the imported message`)
    return receiversIn(code.replaceAll(CONSTRUCTORS, ''), code)
  })
  const used = reachable(called, (parent) => messages.flatMap(({ name, nested }) => (name === parent ? nested : [])))
  for (const { path, code } of files) {
    const pruned = code.replaceAll(CONSTRUCTORS, (methods, name: string) => (used.has(name) ? methods : ''))
    if (pruned !== code) writeFileSync(join(compiled, path), pruned)
  }
}

/** The names on which `code` uses either method, including the original names of the imports that `module` renames. */
function receiversIn(code: string, module: string): string[] {
  const names: readonly string[] = code.match(/\b[A-Z]\w*(?=\s*\.(?:create|fromPartial)\b)/g) ?? []
  return names.flatMap((name) => [name, ...(module.match(new RegExp(`\\b\\w+(?= as ${name}\\b)`, 'g')) ?? [])])
}
