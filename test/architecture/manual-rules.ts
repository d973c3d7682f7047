/** Rules for the manual: its length, its index, and the references to it from other files. */
import { posix } from 'node:path'
import { isGenerated, isManualPage } from '../support/manual.ts'
import type { Finding } from './source.ts'
import { anchorsOf } from './text-rules.ts'

const INDEX = 'docs/README.md'
const PAGE_WORDS_MAX = 2000
const MANUAL_WORDS_MAX = 60_000

/** Every `docs/….md` in a text must exist, and so must its `#anchor`, or the heading in `"Heading" in docs/….md`. */
export function checkDocReferences(path: string, text: string, read: (page: string) => string | undefined): Finding[] {
  return text.split('\n').flatMap((content, index) =>
    [...content.matchAll(/(?:"([^"]+)" in `?)?\b(docs\/[\w/-]+\.md)(?:#([\w-]+))?/g)].flatMap(([, heading, page = '', fragment]) => {
      const target = read(page)
      if (target === undefined) return [{ path, line: index + 1, message: `refers to ${page}, which does not exist` }]
      const anchor = fragment ?? (heading === undefined ? undefined : anchorsOf(`# ${heading}`)[0])
      if (anchor === undefined || anchorsOf(target).includes(anchor)) return []
      return [{ path, line: index + 1, message: `refers to #${anchor}, but ${page} has no such heading` }]
    }),
  )
}

/** Code counts as words. Generated pages, generated blocks and punctuation do not. */
function handwrittenWords(page: string): number {
  if (isGenerated(page)) return 0
  const tokens = page.replaceAll(/<!-- ([\w-]+) -->.*?<!-- \/\1 -->/gs, '').split(/\s+/)
  return tokens.filter((token) => /[\p{L}\p{N}]/u.test(token)).length
}

export function checkWordCounts(paths: readonly string[], read: (path: string) => string): Finding[] {
  const pages = paths.filter(isManualPage).map((path) => ({ path, words: handwrittenWords(read(path)), limit: PAGE_WORDS_MAX }))
  const manual = { path: 'docs', words: pages.reduce((sum, { words }) => sum + words, 0), limit: MANUAL_WORDS_MAX }
  return [...pages, manual]
    .filter(({ words, limit }) => words > limit)
    .map(({ path, words, limit }) => ({ path, line: 1, message: `${words} handwritten words exceed the limit of ${limit}` }))
}

/** The index must link to every page. A generated page `name.md` is the index of its folder `name/`. */
export function checkIndex(paths: readonly string[], read: (path: string) => string): Finding[] {
  const linksOf = (page: string): string[] =>
    [...read(page).matchAll(/\]\(([\w./-]+\.md)[#)]/g)].map(([, target = '']) => posix.join(page, '..', target))
  const pages = paths.filter(isManualPage)
  const nested = pages
    .filter((page) => isGenerated(read(page)))
    .flatMap((page) => linksOf(page).filter((target) => `${posix.dirname(target)}.md` === page))
  const listed = new Set([INDEX, ...linksOf(INDEX), ...nested])
  return pages.filter((path) => !listed.has(path)).map((path) => ({ path, line: 1, message: `is not listed in ${INDEX}: add a link` }))
}
