/**
 * The layout of a Raft model state, which is a list of integers: the three node states, the history of leaders and committed entries, a
 * count of each bounded event, and the in-flight messages.
 */
import { NODES } from './raft-input.ts'

/** The kinds of events that a search limits. A state counts how many of each have occurred. */
export const BUDGETS = ['proposals', 'crashes', 'pauses', 'duplicates', 'compactions', 'transfers', 'removals', 'reads'] as const
export type Budget = (typeof BUDGETS)[number]

/** Indexes into the list of integers that represents a state. The three node states come first. */
export const HISTORY = NODES.length
export const BUDGET_POSITIONS = Object.fromEntries(BUDGETS.map((budget, at) => [budget, HISTORY + 1 + at])) as Readonly<
  Record<Budget, number>
>
export const MESSAGES = HISTORY + 1 + BUDGETS.length
