/** Watches for the server-side events that end a record stream. */
import type { Broker } from '../broker.ts'
import type { StreamCall } from './stream-call.ts'

/**
 * Calls `stopped` when the node stops, and fails the stream when the caller's credential expires or is revoked. Returns a function that
 * stops watching.
 */
export function watchEnds(
  broker: Broker,
  { context, fail }: Pick<StreamCall<never, never>, 'context' | 'fail'>,
  stopped: () => void,
): () => void {
  const unwatchStop = broker.onStop(stopped)
  const unwatchLogin = broker.guard?.whenEnded(context.access, fail)
  return () => {
    unwatchStop()
    unwatchLogin?.()
  }
}
