/** Model-checks the transaction protocols. The mutants that these searches must detect are in `../mutants/transaction-table.ts`. */
import { describe, expect, it } from 'vitest'
import { search } from './breadth-first.ts'
import { boundsOf } from './search-command.ts'
import { TRANSACTION_SEARCHES } from './transaction-bounds.ts'
import { TransactionModel } from './transaction-model.ts'

const STATES_MIN = 1000
const STATES_MAX = 10_000_000

describe('exhaustive search of two transactions', () => {
  it.each(TRANSACTION_SEARCHES)('finds no violation for $about', (selected) => {
    const bounds = boundsOf(selected, undefined)
    const model = new TransactionModel(bounds)
    const { violation, isComplete, states } = search(model, STATES_MAX)
    expect(violation?.rule, violation?.path.join('\n')).toBeUndefined()
    expect(isComplete, 'all states within the bounds were explored').toBe(true)
    // A partition that the client has not added refuses its batch, so that transaction cannot commit.
    expect(model.hasCommittedAll).toBe(bounds.protocol !== 'classic' || !bounds.omitsPartition)
    expect(states).toBeGreaterThan(STATES_MIN)
  })
})
