/** Defines the tests of a model: no reachable state violates an invariant, and the searches detect each injected bug (mutant). */
import { expect, it } from 'vitest'
import { noteFigures } from '../../support/figures.ts'
import { runChild } from './child.ts'
import type { SearchMutant } from './search-mutant.ts'

/** A generous test timeout, so that the searches also finish on a busy machine. */
export const TIMEOUT_MS = 3_600_000

/** `.ci/run` omits the largest search, to stay within its time limit. */
const SKIPPED_SEARCH = process.env['TIDEMARK_SKIPPED_SEARCH']

export interface SearchTests {
  /** Name of the model, for output. */
  readonly what: string
  /** Suite name under which the results are recorded. */
  readonly suite: string
  /** The script that runs one search. */
  readonly command: string
  readonly searches: Readonly<Record<string, { readonly about: string }>>
  /** Minimum total number of states across all searches. */
  readonly statesMin: number
  readonly mutants: readonly SearchMutant<string>[]
}

export function testSearches({ what, suite, command, searches, statesMin, mutants }: SearchTests): void {
  it(
    `finds no violation in at least ${statesMin} states`,
    async () => {
      let states = 0
      let events = 0
      for (const [name, { about }] of Object.entries(searches)) {
        if (name === SKIPPED_SEARCH) continue
        const { outcome, path } = await runChild(command, [name])
        console.log(
          `${what}, ${name}: ${Number(outcome.states)} states, ${Number(outcome.transitions)} events, depth ${Number(outcome.depth)} (${about})`,
        )
        expect(outcome.rule, `${name}\n${path}`).toBeUndefined()
        expect(outcome.isComplete, `${name}: all states within the bounds were explored`).toBe(true)
        states += Number(outcome.states)
        events += Number(outcome.transitions)
      }
      console.log(`${what}: ${states} distinct states`)
      noteFigures(suite, { states, events })
      expect(states).toBeGreaterThanOrEqual(statesMin)
    },
    TIMEOUT_MS,
  )

  it.each(mutants)(
    'detects mutant $id with a shortest trace: $what',
    async ({ id, search, rule, events }) => {
      const { outcome, path } = await runChild(command, [search, id])
      expect(outcome.rule).toContain(rule)
      expect(path.match(/^\d+\. /gm), path).toHaveLength(events)
    },
    TIMEOUT_MS,
  )
}
