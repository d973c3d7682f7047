/** The simulated object store behaves like the real ones. */
import { describeStoreContract } from '../broker/archive/store-contract.ts'
import { chanceOf } from '../support/random.ts'
import { SimBucket } from './object-store.ts'

/** A clock on which no request has latency. */
const IMMEDIATE = {
  now: () => Date.now(),
  monotonic: () => 0,
  after: (_: number, run: () => void) => {
    const handle = setImmediate(run)
    return { cancel: () => clearImmediate(handle) }
  },
}

describeStoreContract(async (_, name = 'store') =>
  new SimBucket(IMMEDIATE, chanceOf(1)).open(`file:///${name}`, { host: 'test', run: (deliver) => deliver() }),
)
