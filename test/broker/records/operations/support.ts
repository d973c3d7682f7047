/** A caller for tests that call operations directly. */
import { FULL_ACCESS } from '../../../../broker/access/access.ts'
import { ByteBudget } from '../../../../broker/limits/backpressure.ts'
import type { RequestContext } from '../../../../broker/access/request-context.ts'

export function createRequestContext(changes: Partial<RequestContext> = {}): RequestContext {
  return {
    peer: '127.0.0.1:50000',
    listener: '127.0.0.1:9092',
    arrivedAt: 0,
    clientId: undefined,
    access: FULL_ACCESS,
    signal: new AbortController().signal,
    deadlineMs: Number.POSITIVE_INFINITY,
    budget: new ByteBudget('produce bytes in flight on this connection', 1 << 20, { now: () => 0, monotonic: () => 0 }),
    electionWaitMs: 0,
    isForwarded: false,
    ...changes,
  }
}
