/** Admin calls that wait for an external system: the object store, or the source of a mirror. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { CallControl, ClusterClient } from '../cluster-client.ts'
import type { UnaryCalls } from '../transport/transport.ts'
import { Attempts } from './changes.ts'

/** The node ends the call much earlier if the external system stops responding. */
const LONG_CALL_TIMEOUT_MS = 30 * 60_000

/** A call that has failed because of the store is not retried later than this after its start. */
const OUTAGE_RETRY_MS = 7000

/** Lets an attempt run for long, but retries only for the client's request timeout, counted from the first failure. */
export function longCall({ runtime: { clock }, requestTimeoutMs }: ClusterClient, signal: AbortSignal | undefined): CallControl {
  const startedMs = clock.monotonic()
  let failedMs: number | undefined
  const shouldRetry = ({ code }: TidemarkError): boolean => {
    const nowMs = clock.monotonic()
    failedMs ??= nowMs
    return nowMs - failedMs < requestTimeoutMs && (code !== 'ARCHIVE_UNAVAILABLE' || nowMs - startedMs < OUTAGE_RETRY_MS)
  }
  return { signal, shouldRetry, timeoutMs: LONG_CALL_TIMEOUT_MS, attemptTimeoutMs: LONG_CALL_TIMEOUT_MS }
}

/** Sends a long change. It bypasses the client's `ChangeQueue`, whose slot it could hold for minutes. */
export function longChange<Name extends keyof UnaryCalls>(
  client: ClusterClient,
  name: Name,
  request: UnaryCalls[Name][0],
  attempts: Attempts,
): Promise<UnaryCalls[Name][1]> {
  const { signal, isChange, onAttempt, onFailure } = attempts
  return attempts.run(() => client.call(name, request, { ...longCall(client, signal), isChange, onAttempt, onFailure }))
}
