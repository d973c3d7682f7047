/**
 * Copies the results of long test runs into docs/figures.json, from which the table in docs/reference/testing.md is generated:
 *
 *     TIDEMARK_FIGURES=/tmp/figures npm run crash -- --images 1000000
 *     node scripts/run.mjs scripts/publish-figures.ts /tmp/figures && node scripts/run.mjs scripts/gen-docs.ts
 *
 * Results of one suite in several directories are summed as parts of one run. They replace the suite's published results. With `--keep`
 * they are added instead, so pass each directory only once. Results are attributed to the checked-out commit, which must have no changes
 * outside docs/. Use `--code <commit>` to name another commit, for example for a run in another clone.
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
if (directories.length === 0) throw new Error('usage: publish-figures.ts [--keep] [--code commit] <directories with test results>')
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
