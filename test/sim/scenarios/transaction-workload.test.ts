/** Runs the transaction workload without node faults. Its clients still fail, and are killed and paused. */
import { it } from 'vitest'
import { TRANSACTION_CONFIG, TransactionWorkload } from '../transaction-workload.ts'
import { play } from './scenario.ts'

it('keeps transfers atomic, and gives every input of the chain one result', () =>
  play({ config: TRANSACTION_CONFIG }, async (s) => {
    const workload = new TransactionWorkload(s.cluster)
    await workload.start(1)
    await s.advance(1500)
    workload.stop()
    await workload.checkFinal()
  }))
