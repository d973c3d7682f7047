/** Generates the table of the results of long test runs. */
import { type Figures, type PublishedFigures, publishedFigures, sumOfFigures, textOfFigures } from '../../test/support/figures.ts'

export function figuresOfLongRuns(): string {
  const suites = Object.entries(publishedFigures())
  const runsOf = (suite: RegExp): (readonly PublishedFigures[])[] => suites.filter(([name]) => suite.test(name)).map(([, runs]) => runs)
  const rows = suites
    .filter(([suite]) => !suite.startsWith('fuzz-'))
    .flatMap(([suite, runs]) => {
      const rowsOfRuns = runs.map(({ figures, commit, date }) => `| ${suite} | ${textOfFigures(figures)} | \`${commit}\`, ${date} |`)
      return runs.length < 2 ? rowsOfRuns : [...rowsOfRuns, `| ${suite}, total | ${textOfFigures(sumOfRuns(runs))} | |`]
    })
  const fuzzing = [
    rowOfFuzzing('fuzzing, decoders', runsOf(/^fuzz-(?!whole-)/)),
    rowOfFuzzing('fuzzing, whole nodes, clients and partitions', runsOf(/^fuzz-whole-/)),
  ]
  return ['| suite | checked | commit |', '|---|---|---|', ...rows, ...fuzzing.flat()].join('\n')
}

/** Summarizes many fuzz targets in one row: the totals, and the lowest execution count of any target. No row without targets. */
function rowOfFuzzing(suite: string, targets: readonly (readonly PublishedFigures[])[]): string[] {
  if (targets.length === 0) return []
  const { executions = 0, found = 0 } = sumOfRuns(targets.flat())
  const least = Math.min(...targets.map((runs) => sumOfRuns(runs)['executions'] ?? 0))
  const checked = textOfFigures({ targets: targets.length, executions, found })
  return [`| ${suite} | ${checked}; at least ${least.toLocaleString('en')} executions per target | per target in \`docs/figures.json\` |`]
}

function sumOfRuns(runs: readonly PublishedFigures[]): Figures {
  return sumOfFigures(runs.map(({ figures }) => new Map([['', figures]]))).get('') ?? {}
}
