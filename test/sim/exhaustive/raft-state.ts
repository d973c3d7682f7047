/** The layout of a Raft model state: the nodes, the history, the usage of each bound, and the in-flight messages. */
import { NODES } from './raft-input.ts'

/** The bounds whose usage a state tracks. */
export const BUDGETS = ['proposals', 'crashes', 'pauses', 'duplicates', 'compactions', 'transfers', 'removals', 'reads'] as const
export type Budget = (typeof BUDGETS)[number]

/** Positions in a state. The nodes come first. */
export const HISTORY = NODES.length
export const BUDGET_POSITIONS = Object.fromEntries(BUDGETS.map((budget, at) => [budget, HISTORY + 1 + at])) as Readonly<
  Record<Budget, number>
>
export const MESSAGES = HISTORY + 1 + BUDGETS.length
