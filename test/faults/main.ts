/**
 * `npm run test:faults` runs every test whose title has a resource fault id, E01 to E15, and prints the results by id. `npm run test:faults
 * -- E05 E13` runs only those ids. Each id needs at least one passing test. README.md lists the tests of each fault.
 */
import { spawnSync } from 'node:child_process'
import { globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import Table from 'cli-table3'
import { noteFigures } from '../support/figures.ts'
import { knownOf } from '../../scripts/flags.ts'

const root = dirname(dirname(dirname(fileURLToPath(import.meta.url))))

/** The test files that mention a fault id (E01 to E15). Loading the other files would waste time. */
const FILES = globSync('test/**/*.test.ts', { cwd: root }).filter((path) => /\bE(0\d|1[0-5]) /.test(readFileSync(join(root, path), 'utf8')))

const ALL = Array.from({ length: 15 }, (_, at) => `E${String(at + 1).padStart(2, '0')}`)

const asked = knownOf('fault', process.argv.slice(2), ALL)
const wanted = asked.length === 0 ? ALL : asked

interface Result {
  readonly fullName: string
  readonly status: string
  readonly duration?: number | null
  readonly meta?: { readonly figures?: string }
}

const directory = mkdtempSync(join(tmpdir(), 'tidemark-faults-'))
const report = join(directory, 'report.json')
const vitest = [
  join(root, 'scripts/run.mjs'),
  'vitest',
  'run',
  ...FILES,
  '-t',
  `(${wanted.join('|')}) `,
  '--reporter=default',
  '--reporter=json',
  `--outputFile.json=${report}`,
]
const env = { ...process.env, TIDEMARK_HEAVY_TESTS: '1' }
const { status } = spawnSync(process.execPath, vitest, { cwd: root, stdio: 'inherit', env })
const { testResults } = JSON.parse(readFileSync(report, 'utf8')) as {
  readonly testResults: readonly { readonly assertionResults: readonly Result[] }[]
}
rmSync(directory, { recursive: true })

const table = new Table({
  head: ['fault', 'what', 'result', 's', 'figures'],
  style: { head: [], border: [] },
  colWidths: [10, 70, 9, 7, 40],
  wordWrap: true,
})
const rows = testResults
  .flatMap(({ assertionResults }) => assertionResults)
  .map((result) => ({ ...result, ids: result.fullName.match(/\bE\d\d\b/g)?.filter((id) => wanted.includes(id)) ?? [] }))
  // Omit the tests that the title filter excluded.
  .filter(({ ids }) => ids.length > 0)
  .sort((a, b) => a.ids.join().localeCompare(b.ids.join()))
for (const { ids, fullName, status: result, duration, meta } of rows)
  table.push([ids.join(' '), fullName.replace(/\bE\d\d /g, ''), result, ((duration ?? 0) / 1000).toFixed(1), meta?.figures ?? ''])
console.log(table.toString())
const count = (outcome: string): number => rows.filter((row) => row.status === outcome).length
const skipped = rows.length - count('passed') - count('failed')
// A fault whose tests were all skipped counts as missing.
const shown = new Set(rows.flatMap((row) => (row.status === 'passed' ? row.ids : [])))
const missing = wanted.filter((id) => !shown.has(id))
console.log(`faults: ${shown.size} kinds, ${count('passed')} tests passed, ${count('failed')} failed, ${skipped} skipped`)
if (missing.length > 0) console.log(`faults: no test passed of ${missing.join(', ')}`)
if (asked.length === 0)
  noteFigures('resource-faults', { kinds: shown.size, played: rows.length, passed: count('passed'), failed: count('failed'), skipped })
process.exitCode = missing.length > 0 ? 1 : (status ?? 1)
