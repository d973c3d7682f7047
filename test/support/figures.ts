/**
 * Figures of the suites that prove something: how much a run has checked. Each suite notes its own, as one small file in the directory that
 * `TIDEMARK_FIGURES` names, or nowhere when it names none.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/** Numbers by the name of what was counted, such as `states` or `seconds`. */
export type Figures = Readonly<Record<string, number>>

/** Separates the suite from its part in the name of a file. */
const PART = '+'

/**
 * Notes the figures of a suite, and replaces those that it noted before. `part` is for a suite that runs in many processes: its parts are
 * added up.
 */
export function noteFigures(suite: string, figures: Figures, part = ''): void {
  const directory = process.env['TIDEMARK_FIGURES'] ?? ''
  if (directory === '') return
  mkdirSync(directory, { recursive: true })
  writeFileSync(join(directory, `${suite}${part === '' ? '' : PART}${part}.json`), `${JSON.stringify(figures)}\n`)
}

/** The figures in a directory, by suite. */
export function readFigures(directory: string): ReadonlyMap<string, Figures> {
  if (!existsSync(directory)) return new Map()
  const files = readdirSync(directory).filter((name) => name.endsWith('.json'))
  return sumOfFigures(
    files.sort().map((name) => {
      const [suite = ''] = name.slice(0, -'.json'.length).split(PART)
      return new Map([[suite, JSON.parse(readFileSync(join(directory, name), 'utf8')) as Figures]])
    }),
  )
}

/** Adds up the figures of several parts. */
export function sumOfFigures(parts: Iterable<ReadonlyMap<string, Figures>>): ReadonlyMap<string, Figures> {
  const sums = new Map<string, Record<string, number>>()
  for (const part of parts) {
    for (const [suite, figures] of part) {
      const sum = sums.get(suite) ?? {}
      for (const [what, value] of Object.entries(figures)) sum[what] = (sum[what] ?? 0) + value
      sums.set(suite, sum)
    }
  }
  return sums
}

/** Figures of a long run, and the code that ran. */
export interface PublishedFigures {
  readonly commit: string
  /** For example 2026-11-25. */
  readonly date: string
  readonly figures: Figures
}

/** The commit `named`, or by default the one that is checked out. Throws when files other than the pages have changes. */
export function commitThatRuns(named?: string): string {
  if (named === undefined && isChanged()) throw new Error('the tree has changes: which code is it that runs?')
  return git('rev-parse', '--short', named ?? 'HEAD')
}

/** For example `3fa9c12` or `3fa9c12 with changes`. For results that are not published. */
export function codeThatRuns(): string {
  try {
    return `${git('rev-parse', '--short', 'HEAD')}${isChanged() ? ' with changes' : ''}`
  } catch {
    return 'no commit' // a copy without its history
  }
}

function isChanged(): boolean {
  return git('status', '--porcelain', '--untracked-files=no', '--', ':/', ':!/docs') !== ''
}

function git(...args: string[]): string {
  return execFileSync('git', args, { cwd: import.meta.dirname, encoding: 'utf8' }).trim()
}

const PUBLISHED = join(import.meta.dirname, '../../docs/figures.json')

/** The published runs of each suite. */
export function publishedFigures(): Readonly<Record<string, readonly PublishedFigures[]>> {
  return existsSync(PUBLISHED) ? (JSON.parse(readFileSync(PUBLISHED, 'utf8')) as Record<string, PublishedFigures[]>) : {}
}

export function writePublishedFigures(all: Readonly<Record<string, readonly PublishedFigures[]>>): void {
  const sorted = Object.fromEntries(Object.entries(all).sort(([a], [b]) => (a < b ? -1 : 1)))
  writeFileSync(PUBLISHED, `${JSON.stringify(sorted, undefined, 2)}\n`)
}

/** For example "300 seeds (at least 100), 4,123 faults". */
export function textOfFigures(figures: Figures, atLeast: Figures = {}): string {
  return Object.entries(figures)
    .map(([what, value]) => {
      const least = atLeast[what]
      return `${value.toLocaleString('en')} ${what}${least === undefined ? '' : ` (at least ${least.toLocaleString('en')})`}`
    })
    .join(', ')
}
