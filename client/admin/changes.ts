/**
 * Makes admin changes safe to retry when responses are lost.
 *
 * - An attempt without a response may have been applied. `Attempts` counts such attempts to determine the `outcome` of the final error.
 * - An attempt can arrive long after it timed out. Each change therefore carries the metadata (or group) version that it is based on, and
 *   is rejected if its target has changed since.
 * - `ChangeQueue` limits the number of concurrent changes per client.
 */
import { fromErrorDetail } from '../../protocol/error-wire.ts'
import { type ErrorCode, TidemarkError, withOutcome } from '../../protocol/errors.ts'
import type { TopicDescription } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { withRetries } from '../../protocol/retry.ts'
import { metadataRequest } from '../topic-metadata.ts'

/**
 * Runs a change with optimistic concurrency control: calls `readState`, passes the result to `change`, and repeats both after a version
 * conflict. Returns any other error from the response, or undefined on success. Throws `INVALID_UPDATE_VERSION` if conflicts persist until
 * the request timeout.
 */
export function changeWithVersionCheck<State>(
  client: ClusterClient,
  attempts: Attempts,
  readState: () => Promise<State>,
  change: (state: State) => Promise<ErrorDetail | undefined>,
): Promise<ErrorDetail | undefined> {
  const changeOnce = async (): Promise<ErrorDetail | undefined> => {
    const state = await readState()
    const countBefore = attempts.count
    const error = await change(state)
    if (error?.code !== 'INVALID_UPDATE_VERSION') return error
    const conflict = attempts.rejectionError(error)
    // If the request was sent only once, the rejection proves that it was not applied, so do not count it as a possibly applied attempt.
    if (attempts.count === countBefore + 1) attempts.count = countBefore
    throw conflict
  }
  const { runtime, requestTimeoutMs, changes } = client
  return changes.run(async () => {
    try {
      return await withRetries(runtime, runtime.clock.monotonic() + requestTimeoutMs, attempts.signal, changeOnce)
    } catch (error) {
      throw attempts.noResponseError(TidemarkError.from(error))
    }
  }, attempts.signal)
}

/** Runs an idempotent change through the client's `ChangeQueue`. `send` must record its attempts in `attempts`. */
export function change<Result>(client: ClusterClient, attempts: Attempts, send: () => Promise<Result>): Promise<Result> {
  return client.changes.run(async () => {
    try {
      return await send()
    } catch (error) {
      throw attempts.noResponseError(TidemarkError.from(error))
    }
  }, attempts.signal)
}

/** Reads a topic and the metadata version, including all changes committed before this call. */
export async function readCurrentTopic(
  client: ClusterClient,
  name: string,
  signal: AbortSignal | undefined,
): Promise<{ readonly topic: TopicDescription; readonly version: number }> {
  const { topics, metadataVersion } = await client.call('describeTopics', { ...metadataRequest([name]), current: true }, { signal })
  const [topic] = topics
  if (topic === undefined) throw new TidemarkError('INTERNAL', `the metadata response does not include topic ${name}`)
  return { topic, version: metadataVersion }
}

/** Reads a metadata version that includes all changes committed before this call. */
export async function readCurrentVersion(client: ClusterClient, signal: AbortSignal | undefined): Promise<number> {
  return (await client.call('describeTopics', { ...metadataRequest([]), current: true }, { signal })).metadataVersion
}

/** Counts how often one admin change was sent, to determine whether a change that failed may still have been applied. */
export class Attempts {
  readonly signal: AbortSignal | undefined
  /** The number of attempts that may have been applied. */
  count = 0

  constructor({ signal }: { readonly signal?: AbortSignal | undefined } = {}) {
    this.signal = signal
  }

  readonly onAttempt = (): void => void this.count++

  /** Whether `error` has this code and an earlier attempt may have caused it, such as `TOPIC_ALREADY_EXISTS` after a retried create. */
  mayHaveCaused(error: Pick<ErrorDetail, 'code'> | undefined, code: ErrorCode): boolean {
    return error?.code === code && this.count > 1
  }

  /**
   * The error for a rejected attempt. Its outcome is `failed` for the first attempt, and otherwise `indeterminate`, because an earlier
   * attempt may have been applied.
   */
  rejectionError(error: ErrorDetail): TidemarkError {
    return fromErrorDetail(error, this.count > 1 ? 'indeterminate' : 'failed')
  }

  /** The error for a change whose last attempt got no response. */
  noResponseError(error: TidemarkError): TidemarkError {
    return withOutcome(error, error.outcome ?? (this.count === 0 ? 'failed' : 'indeterminate'))
  }

  throwIf(error: ErrorDetail | undefined): void {
    if (error !== undefined) throw this.rejectionError(error)
  }
}
