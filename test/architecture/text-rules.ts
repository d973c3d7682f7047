/** What holds for whole files and for the tree: what must exist, what no text may name. */
import { posix } from 'node:path'
import type { Finding } from './source.ts'

const README_LINES_MAX = 40

/** Every room says in its README what it is. */
export function checkReadme(room: string, readme: string | undefined): Finding[] {
  const path = `${room}/README.md`
  if (readme === undefined)
    return [{ path, line: 1, message: 'is missing: say what the room is, what it may import, which file to read first' }]
  const lines = readme.trimEnd().split('\n').length
  return lines > README_LINES_MAX
    ? [{ path, line: lines, message: `${lines} lines: at most ${README_LINES_MAX}, the rest belongs to docs/` }]
    : []
}

/** The only files that may gather exports for others: what users import. */
const ENTRIES = new Set(['client/index.ts', 'testing/index.ts'])

export function checkBarrel(path: string): Finding[] {
  if (!/(^|\/)index\.[cm]?[jt]s$/.test(path) || ENTRIES.has(path)) return []
  return [{ path, line: 1, message: 'a barrel file: let others import the files they mean' }]
}

/** Every script has a line in scripts/README.md, by its path below scripts/ or by its folder. */
export function checkScriptsAreListed(paths: readonly string[], readme: string): Finding[] {
  return paths
    .filter((path) => /^scripts\/.*\.(ts|mjs|sh)$/.test(path))
    .filter((path) => {
      const name = path.slice('scripts/'.length)
      return !readme.includes(`\`${name}\``) && !(name.includes('/') && readme.includes(`\`${name.slice(0, name.lastIndexOf('/') + 1)}\``))
    })
    .map((path) => ({ path, line: 1, message: 'has no line in scripts/README.md' }))
}

/** Put together from parts, so that this file does not name what it forbids. */
const FORBIDDEN_TEXTS: readonly { readonly pattern: RegExp; readonly message: string }[] = [
  {
    pattern: new RegExp(['registry', '\\.(npmjs|yarnpkg)\\.'].join('')),
    message: 'names a package registry: which one is used is the business of the machine',
  },
  {
    pattern: new RegExp(['"resolved"', ': "http'].join('')),
    message: 'holds the address of a package: install with `omit-lockfile-registry-resolved`',
  },
  {
    pattern: new RegExp(`(^|[\\s"'\`(=:])/(${['home', 'root', 'Users', 'work'].join('|')})/[\\w.-]+`),
    message: 'holds an absolute path of one machine: make it relative',
  },
]

export function checkTexts(path: string, text: string): Finding[] {
  return text
    .split('\n')
    .flatMap((content, index) =>
      FORBIDDEN_TEXTS.filter(({ pattern }) => pattern.test(content)).map(({ message }) => ({ path, line: index + 1, message })),
    )
}

/** A link of a page to another file of the project leads to one. */
export function checkLinks(path: string, text: string, exists: (path: string) => boolean): Finding[] {
  return text.split('\n').flatMap((content, index) =>
    [...content.matchAll(/\]\((?!https?:|mailto:|#)([^)#\s]+)/g)]
      .map((match) => posix.join(posix.dirname(path), match[1] ?? ''))
      .filter((target) => !exists(target))
      .map((target) => ({ path, line: index + 1, message: `links to ${target}, which is not there` })),
  )
}

const NAMED_FILE =
  /`((?:runtime|protocol|log|controller|broker|client|cli|testing|test|scripts|docs)\/[\w./-]+\.(?:ts|mjs|md|json|proto))`/g

/** A file that a page or a comment names by its path from the root is there: whoever follows it with a finger must find it. */
export function checkNamedFiles(path: string, text: string, exists: (path: string) => boolean): Finding[] {
  return text.split('\n').flatMap((content, index) =>
    [...content.matchAll(NAMED_FILE)]
      .map(([, named = '']) => named)
      .filter((named) => !exists(named))
      .map((named) => ({ path, line: index + 1, message: `names ${named}, which is not there` })),
  )
}

/** Every link to a heading of a page matches a heading of that page, by GitHub's rule for anchors. */
export function checkAnchors(path: string, read: (path: string) => string): Finding[] {
  return read(path)
    .split('\n')
    .flatMap((content, index) =>
      [...content.matchAll(/\]\(([\w./-]+\.md)?#([^)\s]+)\)/g)]
        .map(([, page, anchor = '']) => ({ page: page === undefined ? path : posix.join(posix.dirname(path), page), anchor }))
        .filter(({ page, anchor }) => !anchorsOf(read(page)).includes(anchor))
        .map(({ page, anchor }) => ({ path, line: index + 1, message: `links to #${anchor}, but ${page} has no such heading` })),
    )
}

function anchorsOf(page: string): string[] {
  const headings = page.replaceAll(/^```.*?^```/gms, '').matchAll(/^#+ (.*)/gm)
  return [...headings].map(([, heading = '']) =>
    heading
      .toLowerCase()
      .replaceAll(/[^\w -]/g, '')
      .replaceAll(' ', '-'),
  )
}

const MEASUREMENT =
  /\b(performance\.now|hrtime|\w*[cC]puUsage|memoryUsage|getHeapStatistics|collectGarbage|setTimeout\(|Date\.now\(\) - \w+Ms)|timers\/promises/

/** The result of a fast test must not depend on the speed of the machine or on the other tests in its process. */
export function checkNoMeasurement(path: string, text: string): Finding[] {
  return text.split('\n').flatMap((content, index) => {
    const use = MEASUREMENT.exec(content)?.[0]
    return use === undefined ? [] : [{ path, line: index + 1, message: `uses ${use}: use virtual time, or make it slow in test/suites.ts` }]
  })
}
