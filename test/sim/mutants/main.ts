/**
 * `npm run sim:mutants`: plants one known mistake after the other and looks whether the tests notice, or the simulation. `-- M05 M06` plants only
 * those. First the same tests and seeds must pass on the code as it is. Fails when a mistake survives, and when it cannot be said whether one does.
 */
import { commitThatRuns, noteFigures } from '../../support/figures.ts'
import { flagsOf, countOf, knownOf } from '../../../scripts/flags.ts'
import { readPlantedMistakes, writePlantedMistakes } from './published-results.ts'
import type { Mutant } from './mutant.ts'
import { type Outcome, playSeeds, playSeedsWith, runTests } from './proofs.ts'
import { MUTANTS, UNPLANTED } from './table.ts'

const { values, positionals } = flagsOf({
  allowPositionals: true,
  options: {
    /** How many the simulation has to notice a mistake. */
    seeds: { type: 'string', default: '200' },
    /** Processes at the same time. */
    jobs: { type: 'string', default: '2' },
    /** Takes what comes out over into docs/mutants.json, each verdict as soon as it is there. */
    publish: { type: 'boolean', default: false },
  },
})

knownOf(
  'mutant',
  positionals,
  MUTANTS.map(({ id }) => id),
)
const jobCount = countOf('jobs', values.jobs)
const wanted = MUTANTS.filter(({ id }) => positionals.length === 0 || positionals.includes(id))
const commit = values.publish ? commitThatRuns() : ''

const startedMs = performance.now()
if (!(await passesWithoutMistake())) process.exit(1)
const alive: string[] = []
await inParallel(wanted, async (mutant) => {
  const mutantStartedMs = performance.now()
  const outcome = await prove(mutant)
  const seconds = secondsSince(mutantStartedMs)
  if (outcome.kind !== 'failed') alive.push(mutant.id)
  console.log(`${mutant.id} ${mutant.what}\n      ${verdictOf(outcome)} (${seconds} s)`)
  if (values.publish) publish(mutant, outcome, seconds)
})
const killedCount = wanted.length - alive.length
console.log(`${wanted.length} mutants, ${killedCount} killed${alive.length > 0 ? `; not killed: ${alive.sort().join(', ')}` : ''}`)
noteFigures('mutants', { mutants: wanted.length, killed: killedCount, seconds: secondsSince(startedMs) })
process.exitCode = alive.length === 0 ? 0 : 1

/** What fails anyway notices nothing. */
async function passesWithoutMistake(): Promise<boolean> {
  const tests = [...new Set(wanted.flatMap((mutant) => mutant.tests ?? []))]
  const outcomes = [
    ...(tests.length > 0 ? [await runTests(tests, undefined)] : []),
    ...(wanted.some((mutant) => mutant.tests === undefined) ? [await playSeeds(values.seeds, values.jobs)] : []),
  ]
  const bad = outcomes.filter(({ kind }) => kind !== 'passed')
  for (const { kind, where, what } of bad) console.error(`without any mistake: ${kind}: ${where} ${what}`)
  if (bad.length === 0) console.log(`without any mistake all of it passes (${secondsSince(startedMs)} s)`)
  return bad.length === 0
}

function prove({ id, tests }: Mutant): Promise<Outcome> {
  return tests === undefined ? playSeedsWith(id, values.seeds) : runTests(tests, id)
}

function verdictOf({ kind, where, what }: Outcome): string {
  if (kind === 'failed') return `killed by ${where}: ${what.slice(0, 140)}`
  return kind === 'passed' ? 'ALIVE' : `NO VERDICT, ${kind}: ${what.slice(0, 300)}`
}

function publish({ id, what, file }: Mutant, outcome: Outcome, seconds: number): void {
  const others = readPlantedMistakes().planted.filter((one) => one.id !== id && MUTANTS.some((mutant) => mutant.id === one.id))
  const killed = outcome.kind === 'failed' ? [{ id, what, file, noticedBy: outcome.where, how: outcome.what, seconds, commit }] : []
  writePlantedMistakes({ planted: [...others, ...killed], unplanted: UNPLANTED })
}

async function inParallel<Item>(items: readonly Item[], work: (item: Item) => Promise<void>): Promise<void> {
  const queue = [...items]
  const workOff = async (): Promise<void> => {
    for (let item = queue.shift(); item !== undefined; item = queue.shift()) await work(item)
  }
  await Promise.all(Array.from({ length: jobCount }, workOff))
}

function secondsSince(sinceMs: number): number {
  return Math.round((performance.now() - sinceMs) / 1000)
}
