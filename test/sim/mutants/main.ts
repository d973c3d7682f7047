/**
 * `npm run sim:mutants`: mutation testing. Injects one bug at a time and checks that the tests or the simulation detect it. `-- M05 M06`
 * selects mutants. The same tests and seeds must first pass on the unmodified code. Fails if a mutant survives or its result is
 * inconclusive.
 */
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import { commitThatRuns, noteFigures } from '../../support/figures.ts'
import { flagsOf, countOf, knownOf } from '../../../scripts/flags.ts'
import { readPublishedResults, writePublishedResults } from './published-results.ts'
import type { Mutant } from './mutant.ts'
import { type Outcome, runSeeds, runSeedsWithMutant, runTests } from './runner.ts'
import { MUTANTS } from './table.ts'

const { values, positionals } = flagsOf({
  allowPositionals: true,
  options: {
    /** Maximum number of simulation seeds per mutant. */
    seeds: { type: 'string', default: '200' },
    /** Number of parallel processes. */
    jobs: { type: 'string', default: '2' },
    /** Skips the run on the unmodified code. For `.ci/run`, whose other steps run the same tests and seeds. */
    'skip-baseline': { type: 'boolean', default: false },
    /** Writes each result to docs/mutants.json as soon as it is available. */
    publish: { type: 'boolean', default: false },
  },
})

knownOf(
  'mutant',
  positionals,
  MUTANTS.map(({ id }) => id),
)
const jobCount = countOf('jobs', values.jobs)
const selected = MUTANTS.filter(({ id }) => positionals.length === 0 || positionals.includes(id))
const commit = values.publish ? commitThatRuns() : ''

const startedMs = performance.now()
if (!values['skip-baseline'] && !(await baselinePasses())) process.exit(1)
const notKilled: string[] = []
await mapConcurrently(selected, jobCount, async (mutant) => {
  const mutantStartedMs = performance.now()
  const outcome = await testMutant(mutant)
  const seconds = secondsSince(mutantStartedMs)
  if (outcome.kind !== 'failed') notKilled.push(mutant.id)
  console.log(`${mutant.id} ${mutant.what}\n      ${verdictOf(outcome)} (${seconds} s)`)
  if (values.publish) publish(mutant, outcome, seconds)
})
const killedCount = selected.length - notKilled.length
console.log(
  `${selected.length} mutants, ${killedCount} killed${notKilled.length > 0 ? `; not killed: ${notKilled.sort().join(', ')}` : ''}`,
)
noteFigures('mutants', { mutants: selected.length, killed: killedCount, seconds: secondsSince(startedMs) })
process.exitCode = notKilled.length === 0 ? 0 : 1

/** Runs the tests and seeds on the unmodified code. A test that already fails would appear to detect every mutant. */
async function baselinePasses(): Promise<boolean> {
  const tests = [...new Set(selected.flatMap((mutant) => mutant.tests ?? []))]
  const outcomes = [
    ...(tests.length > 0 ? [await runTests(tests, undefined)] : []),
    ...(selected.some((mutant) => mutant.tests === undefined) ? [await runSeeds(values.seeds, values.jobs)] : []),
  ]
  const bad = outcomes.filter(({ kind }) => kind !== 'passed')
  for (const { kind, where, what } of bad) console.error(`baseline run without a mutant: ${kind}: ${where} ${what}`)
  if (bad.length === 0) console.log(`baseline run without a mutant passed (${secondsSince(startedMs)} s)`)
  return bad.length === 0
}

function testMutant({ id, tests }: Mutant): Promise<Outcome> {
  return tests === undefined ? runSeedsWithMutant(id, values.seeds) : runTests(tests, id)
}

function verdictOf({ kind, where, what }: Outcome): string {
  if (kind === 'failed') return `killed by ${where}: ${what.slice(0, 140)}`
  return kind === 'passed' ? 'SURVIVED' : `INCONCLUSIVE, ${kind}: ${what.slice(0, 300)}`
}

function publish({ id, what, file }: Mutant, outcome: Outcome, seconds: number): void {
  const others = readPublishedResults().killed.filter((one) => one.id !== id && MUTANTS.some((mutant) => mutant.id === one.id))
  const killed = outcome.kind === 'failed' ? [{ id, what, file, noticedBy: outcome.where, how: outcome.what, seconds, commit }] : []
  writePublishedResults({ killed: [...others, ...killed] })
}

function secondsSince(sinceMs: number): number {
  return Math.round((performance.now() - sinceMs) / 1000)
}
