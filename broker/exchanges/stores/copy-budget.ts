/**
 * Bounds the copies of messages that a node is writing. The queues of a message share its buffers until each encodes its own batch, so
 * without this limit a fan-out would multiply the memory.
 */
import { ByteBudget } from '../../limits/backpressure.ts'
import type { ExchangeDeps } from '../services.ts'

type Deps = Pick<ExchangeDeps, 'config' | 'runtime'>

/** Each size class has its own budget, so that the large batches of a few stalled queues do not hold up small ones. */
const CLASS_BYTES_MAX = [64 * 1024, 1024 * 1024, Number.POSITIVE_INFINITY]
/** The fraction of `limits.produce_inflight_bytes` for each class. A write keeps several buffers of its size. */
const CLASS_FRACTION = 1 / 4

/** The budgets of each node in this process. */
const BUDGETS = new WeakMap<Deps, readonly ByteBudget[]>()

/** Runs `write` when a batch of `bytes` fits. To keep a queue's order, the caller awaits one write before it starts the next. */
export async function withCopyBudget<Result>(broker: Deps, bytes: number, write: () => Promise<Result>): Promise<Result> {
  const budget = budgetsOf(broker)[CLASS_BYTES_MAX.findIndex((max) => bytes <= max)] as ByteBudget
  if (budget.isOpen && budget.fits(bytes)) budget.takeAhead(bytes)
  else await new Promise<void>((resolve) => budget.whenRoom(bytes, () => resolve(budget.take(bytes))))
  try {
    return await write()
  } finally {
    budget.release(bytes)
  }
}

function budgetsOf(broker: Deps): readonly ByteBudget[] {
  let budgets = BUDGETS.get(broker)
  if (budgets === undefined) {
    const maxBytes = broker.config.limits.produceInflightBytesMax * CLASS_FRACTION
    budgets = CLASS_BYTES_MAX.map(() => new ByteBudget('bytes of messages being written to queues', maxBytes, broker.runtime.clock))
    BUDGETS.set(broker, budgets)
  }
  return budgets
}
