/**
 * Records how much a test suite covered in one run. Each suite writes one small file to the directory in `TIDEMARK_FIGURES`. Nothing is
 * written if the variable is not set.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/** Counters by name, such as `states` or `seconds`. */
export type Figures = Readonly<Record<string, number>>

/** Separates the suite name from the part name in a file name. */
const PART = '+'

/**
 * Records the results of a suite, replacing its previous ones. A suite that runs in several processes passes a distinct `part` from each;
 * the parts are summed.
 */
export function noteFigures(suite: string, figures: Figures, part = ''): void {
  const directory = process.env['TIDEMARK_FIGURES'] ?? ''
  if (directory === '') return
  mkdirSync(directory, { recursive: true })
  writeFileSync(join(directory, `${suite}${part === '' ? '' : PART}${part}.json`), `${JSON.stringify(figures)}\n`)
}

/** Reads the results in a directory, by suite. */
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

/** Every run covers the same kinds and targets, so their sum would overstate the coverage. */
const NOT_SUMMED = new Set(['kinds', 'targets'])

/** Sums the results of several parts. */
export function sumOfFigures(parts: Iterable<ReadonlyMap<string, Figures>>): ReadonlyMap<string, Figures> {
  const sums = new Map<string, Record<string, number>>()
  for (const part of parts) {
    for (const [suite, figures] of part) {
      const sum = sums.get(suite) ?? {}
      for (const [what, value] of Object.entries(figures))
        sum[what] = NOT_SUMMED.has(what) ? Math.max(sum[what] ?? 0, value) : (sum[what] ?? 0) + value
      sums.set(suite, sum)
    }
  }
  return sums
}

/** The results of a long run, and the commit that it tested. */
export interface PublishedFigures {
  readonly commit: string
  /** The date of the run, for example 2026-11-25. */
  readonly date: string
  readonly figures: Figures
}

/** Resolves `named`, by default the checked-out commit, to a short hash. Without `named`, throws if files outside docs/ have changes. */
export function commitThatRuns(named?: string): string {
  if (named === undefined && isChanged())
    throw new Error('the working tree has uncommitted changes, so the results cannot be attributed to a commit')
  return git('rev-parse', '--short', named ?? 'HEAD')
}

/** Describes the checked-out code, such as `3fa9c12` or `3fa9c12 with changes`. Unlike `commitThatRuns`, it accepts uncommitted changes. */
export function codeThatRuns(): string {
  try {
    return `${git('rev-parse', '--short', 'HEAD')}${isChanged() ? ' with changes' : ''}`
  } catch {
    return 'no commit' // not a git checkout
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

/** Display names for counters whose stored names are not self-explanatory. */
const LABELS: Readonly<Record<string, string>> = {
  acknowledged: 'records acknowledged',
  checked: 'records verified',
  'cluster seconds': 'simulated seconds',
  found: 'bugs found',
  images: 'disk images',
  moments: 'crash points',
  'of recoveries': 'of them from a crash during recovery',
  played: 'cases',
}

/** Formats counters and their minimums as text, for example "300 seeds (at least 100), 4,123 faults". */
export function textOfFigures(figures: Figures, atLeast: Figures = {}): string {
  return Object.entries(figures)
    .map(([what, value]) => {
      const least = atLeast[what]
      return `${value.toLocaleString('en')} ${LABELS[what] ?? what}${least === undefined ? '' : ` (at least ${least.toLocaleString('en')})`}`
    })
    .join(', ')
}
