/** Interrupts long polls, streams and uploads when the node shuts down, or when the caller loses its credential or a permission. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { linkAbort } from '../../../runtime/abort.ts'
import { authorize, type Permission } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'

/**
 * Authorizes a request and runs it. Its signal aborts as soon as the node shuts down, the caller's credential is revoked or expires, or the
 * caller loses one of `permissions`. `interruptionOf` then returns the reason.
 */
export async function runLongRequest(
  broker: Broker,
  context: RequestContext,
  permissions: readonly Permission[],
  run: (context: RequestContext) => Promise<void>,
): Promise<void> {
  authorize(context.access, permissions)
  broker.checkServing()
  const { signal, abort, release } = linkAbort(context.signal)
  const cleanups = [
    release,
    broker.onStop(() => abort(new TidemarkError('SHUTTING_DOWN', undefined, { retryAfterMs: 500 }))),
    broker.guard?.whenEnded(context.access, abort),
    broker.view.subscribe((_, { changedAccess }) => {
      try {
        if (changedAccess.length > 0) authorize(context.access, permissions)
      } catch (refusal) {
        abort(refusal)
      }
    }),
  ]
  try {
    await run({ ...context, budget: context.budget, signal })
  } catch (caught) {
    const error = TidemarkError.from(caught)
    throw error.code === 'CANCELLED' ? (interruptionOf(signal) ?? error) : error
  } finally {
    for (const cleanup of cleanups) cleanup?.()
  }
}

/** The reason why the node interrupted the request. Undefined if it did not, even if the client has disconnected. */
export function interruptionOf({ reason }: AbortSignal): TidemarkError | undefined {
  return TidemarkError.is(reason) ? reason : undefined
}

/**
 * Throws if the request was interrupted because the caller has lost its credential or a permission. It does not throw for a shutdown, so
 * that a stopping node still returns the results that it has.
 */
export function throwIfRevoked(signal: AbortSignal): void {
  const error = interruptionOf(signal)
  if (error !== undefined && error.code !== 'SHUTTING_DOWN') throw error
}
