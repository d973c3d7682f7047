/** Shared by the search commands: argument parsing, bounds and output. */
import { type Model, search } from './breadth-first.ts'
import type { Mutant } from '../mutants/mutant.ts'

/** A search that reaches this number of states stops and is reported as incomplete. */
const STATES_MAX = 30_000_000

interface Search<Bounds> {
  readonly bounds: Bounds
  readonly full?: Partial<Bounds>
}

/** Returns the search and the optional mutant that the command-line arguments select. */
export function parseArguments<Bounds>(
  searches: Readonly<Record<string, Search<Bounds>>>,
  mutants: readonly Mutant[],
): { readonly search: Search<Bounds>; readonly mutant: Mutant | undefined } {
  const [name = '', id] = process.argv.slice(2)
  const selected = searches[name]
  if (selected === undefined) throw new Error(`unknown search ${JSON.stringify(name)}; choose one of: ${Object.keys(searches).join(' · ')}`)
  const mutant = mutants.find((one) => one.id === id)
  if (id !== undefined && mutant === undefined)
    throw new Error(`unknown mutant ${id}; choose one of: ${mutants.map((one) => one.id).join(' · ')}`)
  return { search: selected, mutant }
}

export function boundsOf<Bounds>({ bounds, full }: Search<Bounds>, mutant: Mutant | undefined): Bounds {
  return process.env.TIDEMARK_EXHAUSTIVE === 'full' && mutant === undefined ? { ...bounds, ...full } : bounds
}

export function report(model: Model): void {
  const { violation, ...outcome } = search(model, STATES_MAX)
  if (violation !== undefined) process.stdout.write(`${violation.path.join('\n')}\n`)
  process.stdout.write(`${JSON.stringify({ ...outcome, rule: violation?.rule })}\n`)
}
