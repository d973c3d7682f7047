/** What ends a long poll, a stream or an upload, besides its client. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { linkAbort } from '../../../runtime/abort.ts'
import { authorize, type Permission } from '../../access/access.ts'
import type { Broker } from '../../broker.ts'
import type { RequestContext } from '../../access/request-context.ts'

/**
 * Authorizes a request and runs it. Its signal aborts as soon as the node stops, the caller's credential is revoked or expires, or the
 * caller loses one of `permissions`; `interruptionOf` then says which.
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
  const stops = [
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
    await run({ ...context, signal })
  } catch (caught) {
    const error = TidemarkError.from(caught)
    throw error.code === 'CANCELLED' ? (interruptionOf(signal) ?? error) : error
  } finally {
    for (const stop of stops) stop?.()
  }
}

/** Why the node has ended the request. Undefined: it has not, though the client may have left. */
export function interruptionOf({ reason }: AbortSignal): TidemarkError | undefined {
  return TidemarkError.is(reason) ? reason : undefined
}

/** Throws if the caller has lost its credential or a permission. A node that stops still responds with what it has. */
export function throwIfRevoked(signal: AbortSignal): void {
  const error = interruptionOf(signal)
  if (error !== undefined && error.code !== 'SHUTTING_DOWN') throw error
}
