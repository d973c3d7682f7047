/** Generates the table of the results of long test runs. */
import { type Figures, type PublishedFigures, publishedFigures, sumOfFigures, textOfFigures } from '../../test/support/figures.ts'

export function figuresOfLongRuns(): string {
  const suites = Object.entries(publishedFigures())
  const runsOf = (suite: RegExp): (readonly PublishedFigures[])[] => suites.filter(([name]) => suite.test(name)).map(([, runs]) => runs)
  const rows = suites
    .filter(([suite]) => !suite.startsWith('fuzz-'))
    .map(([suite, runs]) => `| ${suite} | ${textOfFigures(sumOfRuns(runs))} |`)
  const fuzzing = [
    rowOfFuzzing('fuzzing, decoders', runsOf(/^fuzz-(?!whole-)/)),
    rowOfFuzzing('fuzzing, whole nodes, clients and partitions', runsOf(/^fuzz-whole-/)),
  ]
  return [...testedCommits(suites), '', '| suite | checked |', '|---|---|', ...rows, ...fuzzing.flat()].join('\n')
}

/** Names each tested commit once: first that of most runs, and then the others with their suites. */
function testedCommits(suites: readonly [string, readonly PublishedFigures[]][]): string[] {
  const runs = suites.flatMap(([suite, runs]) => runs.map(({ commit, date }) => ({ suite, commit, date })))
  const byCommit = [...Map.groupBy(runs, ({ commit }) => commit)].sort(([, a], [, b]) => b.length - a.length)
  return byCommit.map(([commit, runs], index) => {
    const source = `commit \`${commit}\`, tested on ${runs[0]?.date}`
    if (index === 0) return `The results are from ${source}.`
    return `Results from ${source}: ${[...new Set(runs.map(({ suite }) => suite))].join(', ')}.`
  })
}

/** Summarizes many fuzz targets in one row: the totals, and the lowest execution count of any target. No row without targets. */
function rowOfFuzzing(suite: string, targets: readonly (readonly PublishedFigures[])[]): string[] {
  if (targets.length === 0) return []
  const { executions = 0, found = 0 } = sumOfRuns(targets.flat())
  const least = Math.min(...targets.map((runs) => sumOfRuns(runs)['executions'] ?? 0))
  const checked = textOfFigures({ targets: targets.length, executions, found })
  return [`| ${suite} | ${checked}; at least ${least.toLocaleString('en')} executions per target |`]
}

function sumOfRuns(runs: readonly PublishedFigures[]): Figures {
  return sumOfFigures(runs.map(({ figures }) => new Map([['', figures]]))).get('') ?? {}
}
