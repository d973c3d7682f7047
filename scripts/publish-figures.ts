/**
 * Takes the figures of long runs over into docs/figures.json, from which docs/reliability.md is made:
 *
 *     TIDEMARK_FIGURES=/tmp/figures npm run crash -- --images 1000000
 *     node scripts/run.mjs scripts/publish-figures.ts /tmp/figures && node scripts/run.mjs scripts/gen-docs.ts
 *
 * Figures of one suite in several directories are added up: parts of one run. They replace what was published of that suite, or are added to it with
 * `--keep`: once for each directory, then. The code is the commit that is checked out, without changes beyond docs/, or `--code <commit>` when the run
 * was made in another clone, or is of the same code.
 */
import { parseArgs } from 'node:util'
import {
  commitThatRuns,
  type PublishedFigures,
  publishedFigures,
  readFigures,
  sumOfFigures,
  writePublishedFigures,
} from '../test/support/figures.ts'

const { values: flags, positionals: directories } = parseArgs({
  allowPositionals: true,
  options: { keep: { type: 'boolean', default: false }, code: { type: 'string' } },
})
if (directories.length === 0)
  throw new Error('usage: publish-figures.ts [--keep] [--code commit] <directories in which suites noted their figures>')
const commit = commitThatRuns(flags.code)
const date = new Date().toISOString().slice(0, 10)
const published: Record<string, readonly PublishedFigures[]> = { ...publishedFigures() }
for (const [suite, figures] of sumOfFigures(directories.map(readFigures))) {
  const present = flags.keep ? (published[suite] ?? []) : []
  const ofThisCode = present.filter((one) => one.commit === commit).map((one) => new Map([[suite, one.figures]]))
  const sum = sumOfFigures([...ofThisCode, new Map([[suite, figures]])]).get(suite) ?? figures
  published[suite] = [...present.filter((one) => one.commit !== commit), { commit, date, figures: sum }]
  console.log(`${suite}: ${JSON.stringify(figures)}`)
}
writePublishedFigures(published)
