/** A deliberate bug (mutant) that an exhaustive search must detect. Those with an id such as M15 come from `../mutants/table.ts`. */
import type { Mutant } from '../mutants/mutant.ts'
import { MUTANTS } from '../mutants/table.ts'

export interface SearchMutant<SearchName> extends Mutant {
  readonly search: SearchName
  /** A substring of the expected violation message. */
  readonly rule: string
  /** Number of events on the shortest path to the violation. */
  readonly events: number
}

export function mutantOf(id: string): Mutant {
  const found = MUTANTS.find((mutant) => mutant.id === id)
  if (found === undefined) throw new Error(`no mutant ${id}`)
  return found
}
