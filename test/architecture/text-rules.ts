/** Rules for file contents and the directory tree: required files, valid links and forbidden text. */
import { posix } from 'node:path'
import type { Finding } from './source.ts'

const README_LINES_MAX = 40

/** Every module must have a short README. */
export function checkReadme(module: string, readme: string | undefined): Finding[] {
  const path = `${module}/README.md`
  if (readme === undefined)
    return [{ path, line: 1, message: 'is missing: describe what the module does, what it may import, and which file to read first' }]
  const lines = readme.trimEnd().split('\n').length
  return lines > README_LINES_MAX
    ? [{ path, line: lines, message: `${lines} lines exceed the limit of ${README_LINES_MAX}: move the details to docs/` }]
    : []
}

/** The package entry points, which are the only barrel files allowed. */
const ENTRIES = new Set(['client/index.ts', 'client/schemas/index.ts', 'client/streams/index.ts', 'testing/index.ts'])

export function checkBarrel(path: string): Finding[] {
  if (!/(^|\/)index\.[cm]?[jt]s$/.test(path) || ENTRIES.has(path)) return []
  return [{ path, line: 1, message: 'is a barrel file: remove it and import directly from the files that define the names' }]
}

/** Every script must be listed in scripts/README.md, by its path under scripts/ or by its directory. */
export function checkScriptsAreListed(paths: readonly string[], readme: string): Finding[] {
  return paths
    .filter((path) => /^scripts\/.*\.(ts|mjs|sh)$/.test(path))
    .filter((path) => {
      const name = path.slice('scripts/'.length)
      return !readme.includes(`\`${name}\``) && !(name.includes('/') && readme.includes(`\`${name.slice(0, name.lastIndexOf('/') + 1)}\``))
    })
    .map((path) => ({ path, line: 1, message: 'is not listed in scripts/README.md: add a line that describes it' }))
}

/** Text that no file in the repository may contain. The patterns are assembled from parts, so that this file does not match them. */
const FORBIDDEN_TEXTS: readonly { readonly pattern: RegExp; readonly message: string }[] = [
  {
    pattern: new RegExp(['registry', '\\.(npmjs|yarnpkg)\\.'].join('')),
    message: 'names a package registry: leave the choice of registry to the npm configuration of the machine',
  },
  {
    pattern: new RegExp(['"resolved"', ': "http'].join('')),
    message: 'contains a package URL: install with `omit-lockfile-registry-resolved`',
  },
  {
    pattern: new RegExp(`(^|[\\s"'\`(=:])/(${['home', 'root', 'Users', 'work'].join('|')})/[\\w.-]+`),
    message: 'contains a machine-specific absolute path: use a relative path',
  },
]

export function checkTexts(path: string, text: string): Finding[] {
  return text
    .split('\n')
    .flatMap((content, index) =>
      FORBIDDEN_TEXTS.filter(({ pattern }) => pattern.test(content)).map(({ message }) => ({ path, line: index + 1, message })),
    )
}

/** Every relative link of a page must point to an existing file. */
export function checkLinks(path: string, text: string, exists: (path: string) => boolean): Finding[] {
  return text.split('\n').flatMap((content, index) =>
    [...content.matchAll(/\]\((?!https?:|mailto:|#)([^)#\s]+)/g)]
      .map((match) => posix.join(posix.dirname(path), match[1] ?? ''))
      .filter((target) => !exists(target))
      .map((target) => ({ path, line: index + 1, message: `links to ${target}, which does not exist` })),
  )
}

const NAMED_FILE =
  /`((?:runtime|protocol|log|controller|broker|client|cli|schemas|testing|test|scripts|docs)\/[\w./-]+\.(?:ts|mjs|md|json|proto))`/g

/** Every repository path that a page or a comment quotes in backticks must exist. */
export function checkNamedFiles(path: string, text: string, exists: (path: string) => boolean): Finding[] {
  return text.split('\n').flatMap((content, index) =>
    [...content.matchAll(NAMED_FILE)]
      .map(([, named = '']) => named)
      .filter((named) => !exists(named))
      .map((named) => ({ path, line: index + 1, message: `refers to ${named}, which does not exist` })),
  )
}

/** Reports links whose `#anchor` matches no heading of the target page. Anchors are derived from headings as GitHub does. */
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

export function anchorsOf(page: string): string[] {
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

/**
 * Reports measurements of time or memory in a fast test, whose result must not depend on the speed of the machine or on the other tests in
 * its process.
 */
export function checkNoMeasurement(path: string, text: string): Finding[] {
  return text.split('\n').flatMap((content, index) => {
    const use = MEASUREMENT.exec(content)?.[0]
    return use === undefined
      ? []
      : [{ path, line: index + 1, message: `uses ${use}: use virtual time, or list the file as a slow test in test/suites.ts` }]
  })
}
