/**
 * Fails an archive operation when its object store stops responding. A restore can take minutes, so a deadline cannot tell a long
 * operation from a hung store. Instead, the store is probed for as long as the operation runs.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ArchiveSource } from '../../../protocol/gen/tidemark/v1/archive.ts'
import { sleep } from '../../../protocol/retry.ts'
import { linkAbort, type LinkedAbort } from '../../../runtime/abort.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { ArchiveServices } from '../services.ts'

type WatchdogDeps = Pick<NodeServices, 'config' | 'runtime'> & { readonly archive: ArchiveServices }

type Operation<Deps, Request, Result> = (context: RequestContext, broker: Deps, request: Request) => Promise<Result>

const PROBE_INTERVAL_MS = 3000
const PROBE_TIMEOUT_MS = 20_000

/** No object has this key. Any response, including an error, shows that the store is up. */
const PROBE_KEY = 'probe'

export function withStoreWatchdog<Deps, Request extends object, Result>(
  operation: Operation<Deps, Request, Result>,
): Operation<Deps & WatchdogDeps, Request, Result> {
  return async (context, broker, request) => {
    const abort = linkAbort(context.signal)
    const { source } = request as { readonly source?: ArchiveSource | undefined }
    const outage = Promise.withResolvers<never>()
    // The probes end with an error when the operation has ended or its URL is invalid, which the operation itself reports.
    probe(broker, source?.url ?? '', abort.signal, outage.reject).catch(() => {})
    try {
      return await Promise.race([operation(withSignal(context, abort), broker, request), outage.promise])
    } finally {
      abort.abort(new TidemarkError('CANCELLED'))
      abort.release()
    }
  }
}

async function probe(broker: WatchdogDeps, url: string, signal: AbortSignal, onOutage: (error: TidemarkError) => void): Promise<void> {
  const { timers } = broker.runtime
  const { stores } = broker.archive
  for (;;) {
    await sleep(PROBE_INTERVAL_MS, timers, signal)
    const store = await stores.at(stores.relativeUrl(url))
    const message = `the object store ${store.url} has not responded to node ${broker.config.nodeId} for ${PROBE_TIMEOUT_MS / 1000} s`
    const timer = timers.after(PROBE_TIMEOUT_MS, () => onOutage(new TidemarkError('ARCHIVE_UNAVAILABLE', message)))
    await store.get(PROBE_KEY, undefined, signal).catch(() => {})
    timer.cancel()
  }
}

function withSignal(context: RequestContext, { signal }: LinkedAbort): RequestContext {
  // The other fields are getters, which must keep reading the original context.
  return new Proxy(context, { get: (target, key) => (key === 'signal' ? signal : Reflect.get(target, key)) })
}
