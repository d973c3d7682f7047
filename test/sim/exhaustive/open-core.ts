/**
 * Loads project modules with their private fields exposed, and optionally with a deliberate bug (a mutant) injected.
 *
 * A search must copy and compare the complete state of an object, but only the class itself can read its private fields. Files under
 * `folders` are therefore loaded with `#name` rewritten to `private_name`. Copies and comparisons then cover every field, including any
 * that are added later, and the code is otherwise the production code.
 *
 * The rewrite would change the result of spreading a class instance, but the loaded code spreads none. The module hook affects only modules
 * that Node.js itself loads, and only those imported after it is installed.
 */
import { registerHooks } from 'node:module'
import type { Mutant } from '../mutants/mutant.ts'

const PRIVATE_NAME = /#(?=[a-zA-Z])/g

export function openPrivateFields(folders: readonly string[], mutant?: Mutant): void {
  const root = new URL('../../../', import.meta.url).href
  registerHooks({
    load(url, context, nextLoad) {
      const loaded = nextLoad(url, context)
      const path = url.startsWith(root) ? url.slice(root.length) : ''
      const isOpened = folders.some((folder) => path.startsWith(folder))
      const isMutated = path === mutant?.file
      const { source: bytes } = loaded
      if (bytes === undefined || bytes === null || !(isOpened || isMutated)) return loaded
      const text = typeof bytes === 'string' ? bytes : new TextDecoder().decode(bytes)
      const source = isMutated ? inject(text, mutant) : text
      return { ...loaded, source: isOpened ? source.replace(PRIVATE_NAME, 'private_') : source }
    },
  })
}

function inject(text: string, { id, file, find, replace }: Mutant): string {
  const parts = text.split(find)
  if (parts.length !== 2) throw new Error(`${id}: the text to replace occurs ${parts.length - 1} times in ${file}, expected once`)
  return parts.join(replace)
}
