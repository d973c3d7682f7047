/**
 * Prints how much each test suite covered, next to the required minimum, and fails if a suite covered less.
 *
 *     check-figures.ts <directory with the suites' results>
 *
 * Run times are printed but not checked, because they depend on the machine.
 */
import { type Figures, readFigures, textOfFigures } from '../test/support/figures.ts'

interface Minimum {
  readonly suite: string
  readonly atLeast: Figures
}

/** The minimum amount of work, such as test cases or injected faults, that each suite must complete in `.ci/run`. */
const MINIMUMS: readonly Minimum[] = [
  { suite: 'chaos', atLeast: { faults: 20 } },
  { suite: 'chaos-all-features', atLeast: { faults: 12 } },
  { suite: 'chaos-lasting', atLeast: { faults: 3 } },
  { suite: 'crash-images', atLeast: { images: 20_000 } },
  { suite: 'crash-images-quorum', atLeast: { images: 2000 } },
  { suite: 'fuzzing', atLeast: { executions: 1_000_000 } },
  { suite: 'mutants', atLeast: { killed: 38 } },
  { suite: 'properties', atLeast: { cases: 1_000_000 } },
  // A combined seed runs transactions, queues and the archive together.
  { suite: 'simulation', atLeast: { seeds: 300, 'combined seeds': 100 } },
  { suite: 'simulation-lasting', atLeast: { seeds: 26 } },
  { suite: 'states-of-raft', atLeast: { states: 1_000_000 } },
  { suite: 'states-of-replicas', atLeast: { states: 800_000 } },
]

const recorded = readFigures(process.argv[2] ?? '')
const missed: string[] = []
for (const { suite, atLeast } of MINIMUMS) {
  const figures = recorded.get(suite)
  if (figures === undefined) missed.push(`${suite}: no results recorded`)
  for (const [what, least] of Object.entries(atLeast))
    if (figures !== undefined && (figures[what] ?? 0) < least) missed.push(`${suite}: ${figures[what] ?? 0} ${what} of ${least}`)
}
for (const [suite, figures] of recorded)
  console.log(`${suite.padEnd(20)} ${textOfFigures(figures, MINIMUMS.find((one) => one.suite === suite)?.atLeast)}`)
for (const one of missed) console.log(`TOO LITTLE ${one}`)
if (missed.length > 0) process.exitCode = 1
