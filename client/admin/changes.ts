/**
 * Makes admin changes safe to retry when responses are lost.
 *
 * - An attempt without a response may have been applied. `Attempts` counts such attempts to determine the `outcome` of the final error.
 * - An attempt can arrive long after it timed out. Each change therefore carries the metadata (or group) version that it is based on, and
 *   is rejected if its target has changed since.
 * - `ChangeQueue` limits the number of concurrent changes per client.
 */
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { type ErrorCode, TidemarkError, withOutcome } from '../../protocol/errors.ts'
import type { TopicDescription } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { withRetries } from '../../protocol/retry.ts'
import { metadataRequest } from '../topic-metadata.ts'
import type { UnaryCalls } from '../transport/transport.ts'

/** Errors that are not retriable, but can interrupt a change that is being applied. */
const INTERRUPTIONS: ReadonlySet<ErrorCode> = new Set(['CANCELLED', 'CLOSED', 'INTERNAL'])

/**
 * Runs a change with optimistic concurrency control: calls `readState`, passes the result to `change`, and repeats both after a version
 * conflict. Returns any other error from the response, or undefined on success. Throws `INVALID_UPDATE_VERSION` if conflicts persist until
 * the request timeout, and `REQUEST_TIMED_OUT` if no time was left to retry the first one.
 */
export function changeWithVersionCheck<State>(
  client: ClusterClient,
  attempts: Attempts,
  readState: () => Promise<State>,
  change: (state: State) => Promise<ErrorDetail | undefined>,
): Promise<ErrorDetail | undefined> {
  let firstConflict: TidemarkError | undefined
  const changeOnce = async (): Promise<ErrorDetail | undefined> => {
    const state = await readState()
    const countBefore = attempts.count
    const error = await change(state)
    if (error?.code !== 'INVALID_UPDATE_VERSION') return error
    const conflict = attempts.rejectionError(error)
    // If the request was sent only once, the rejection proves that it was not applied, so do not count it as a possibly applied attempt.
    if (attempts.count === countBefore + 1) attempts.count = countBefore
    firstConflict ??= conflict
    throw conflict
  }
  const { runtime, requestTimeoutMs, changes } = client
  const send = (): Promise<ErrorDetail | undefined> =>
    withRetries(runtime, runtime.clock.monotonic() + requestTimeoutMs, attempts.signal, changeOnce).catch((error: unknown) => {
      if (firstConflict === undefined || error !== firstConflict) throw error
      // One conflict does not indicate contention: a cached version or an earlier attempt of this change also causes it.
      const { message, outcome } = firstConflict
      throw new TidemarkError('REQUEST_TIMED_OUT', `the change timed out before it could be retried: ${message}`, { cause: error, outcome })
    })
  return changes.run(() => attempts.run(send), attempts.signal)
}

export interface ChangeControl<Response> {
  readonly signal?: AbortSignal | undefined
  /** Extracts the error from a response that reports errors per entry. */
  readonly errorOf?: (response: Response) => ErrorDetail | undefined
}

/**
 * Sends an idempotent change through the client's `ChangeQueue`, with retries. Its errors have an `outcome`.
 *
 * A deletion passes the error code for a missing target as `notFound`. On a retry that code counts as success, because an earlier attempt
 * may have deleted the target.
 */
export function change<Name extends keyof UnaryCalls>(
  client: ClusterClient,
  name: Name,
  request: UnaryCalls[Name][0],
  control: ChangeControl<UnaryCalls[Name][1]> & { readonly notFound: ErrorCode | undefined },
): Promise<unknown>
export function change<Name extends keyof UnaryCalls>(
  client: ClusterClient,
  name: Name,
  request: UnaryCalls[Name][0],
  control: ChangeControl<UnaryCalls[Name][1]>,
): Promise<UnaryCalls[Name][1]>
export function change<Name extends keyof UnaryCalls>(
  client: ClusterClient,
  name: Name,
  request: UnaryCalls[Name][0],
  { signal, errorOf, notFound }: ChangeControl<UnaryCalls[Name][1]> & { readonly notFound?: ErrorCode | undefined },
): Promise<unknown> {
  const attempts = new Attempts({ signal })
  const isDeleted = (error: Pick<ErrorDetail, 'code'> | undefined): boolean =>
    notFound !== undefined && attempts.mayHaveCaused(error, notFound)
  const send = (): Promise<UnaryCalls[Name][1]> => attempts.run(() => client.call(name, request, attempts))
  return client.changes.run(send, signal).then(
    (response) => {
      const error = errorOf?.(response)
      if (!isDeleted(error)) attempts.throwIf(error)
      return response
    },
    (error: unknown) => {
      if (!isDeleted(TidemarkError.from(error))) throw error
    },
  )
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

/**
 * Counts how often one admin change was sent, to determine whether a change that failed may still have been applied. Pass it to
 * `ClusterClient.call` as the `CallControl`.
 */
export class Attempts {
  readonly signal: AbortSignal | undefined
  readonly isChange = true
  /** The number of attempts that were sent. */
  count = 0
  /** The number of attempts that a node rejected without applying any part of them. */
  #rejectedCount = 0

  constructor({ signal }: { readonly signal?: AbortSignal | undefined } = {}) {
    this.signal = signal
  }

  readonly onAttempt = (): void => {
    this.count++
  }

  readonly onFailure = (error: TidemarkError): void => {
    if (isRejection(error)) this.#rejectedCount++
  }

  /** Runs the whole change, including its reads and retries, and gives its error an `outcome`. */
  async run<Result>(work: () => Promise<Result>): Promise<Result> {
    try {
      return await work()
    } catch (caught) {
      const error = TidemarkError.from(caught)
      throw withOutcome(error, error.outcome ?? (this.count > this.#rejectedCount ? 'indeterminate' : 'failed'))
    }
  }

  /** Records one attempt of a change that does not use `ClusterClient.call`. */
  async record<Result>(attempt: () => Promise<Result>): Promise<Result> {
    this.onAttempt()
    try {
      return await attempt()
    } catch (error) {
      this.onFailure(TidemarkError.from(error))
      throw error
    }
  }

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

  throwIf(error: ErrorDetail | undefined): void {
    if (error !== undefined) throw this.rejectionError(error)
  }

  /** Throws the first error among the results of a change that nodes apply to each partition separately. */
  throwIfAny(results: readonly { readonly error: ErrorDetail | undefined }[]): void {
    const error = results.find((result) => result.error !== undefined)?.error
    if (error === undefined) return
    const isRejected = results.every((result) => result.error !== undefined && isRejection(fromErrorDetail(result.error)))
    throw isRejected ? this.rejectionError(error) : fromErrorDetail(error, 'indeterminate')
  }
}

/** Whether the error of an attempt proves that the attempt changed nothing. */
function isRejection({ code, retriable, outcome }: TidemarkError): boolean {
  return !retriable && outcome !== 'indeterminate' && !INTERRUPTIONS.has(code)
}
