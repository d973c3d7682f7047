/**
 * How a client changes topics, settings, nodes and groups although answers get lost.
 *
 * - An attempt whose answer was lost may have been carried out. `Attempts` counts them, so that the error of the last attempt says whether
 *   any may have been.
 * - An attempt may arrive long after the client gave it up. So every change names the version of the metadata (or of the group) that it was
 *   made for, and does nothing to what was changed later.
 * - Only a few changes of a client are sent at once, see `ChangeQueue`.
 */
import { fromErrorDetail } from '../../protocol/error-wire.ts'
import { type ErrorCode, TidemarkError, withOutcome } from '../../protocol/errors.ts'
import type { TopicDescription } from '../../protocol/gen/tidemark/v1/cluster.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import type { Clock } from '../../runtime/runtime.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { cancelled, untilAborted, withRetries } from '../../protocol/retry.ts'
import { topicsNow } from '../topic-metadata.ts'

/**
 * Makes a change to what `look` finds. Looks again and repeats it when somebody else has changed the same meanwhile. Returns the error of
 * the change, and throws `INVALID_UPDATE_VERSION` when others were always quicker.
 */
export function changePresent<Present>(
  client: ClusterClient,
  attempts: Attempts,
  look: () => Promise<Present>,
  change: (present: Present) => Promise<ErrorDetail | undefined>,
): Promise<ErrorDetail | undefined> {
  const changeOnce = async (): Promise<ErrorDetail | undefined> => {
    const present = await look()
    const countBefore = attempts.count
    const error = await change(present)
    if (error?.code !== 'INVALID_UPDATE_VERSION') return error
    const refusal = attempts.refusal(error)
    // A single attempt that was refused has done nothing: it need not be counted.
    if (attempts.count === countBefore + 1) attempts.count = countBefore
    throw refusal
  }
  const { runtime, requestTimeoutMs, changes } = client
  return changes.pass(async () => {
    try {
      return await withRetries(runtime, runtime.clock.monotonic() + requestTimeoutMs, attempts.signal, changeOnce)
    } catch (error) {
      throw attempts.lost(TidemarkError.from(error))
    }
  }, attempts.signal)
}

/** Makes a change in its turn that comes to the same when it is made twice. `send` uses `attempts`. */
export function change<Answer>(client: ClusterClient, attempts: Attempts, send: () => Promise<Answer>): Promise<Answer> {
  return client.changes.pass(async () => {
    try {
      return await send()
    } catch (error) {
      throw attempts.lost(TidemarkError.from(error))
    }
  }, attempts.signal)
}

/** A topic with everything that was decided before the call, and the version of the metadata that says so. */
export async function presentTopic(
  client: ClusterClient,
  name: string,
  signal: AbortSignal | undefined,
): Promise<{ readonly topic: TopicDescription; readonly version: number }> {
  const { topics, metadataVersion } = await client.call('describeTopics', { ...topicsNow([name]), current: true }, { signal })
  const [topic] = topics
  if (topic === undefined) throw new TidemarkError('INTERNAL', `the node says nothing of topic ${name}`)
  return { topic, version: metadataVersion }
}

/** A version of the metadata that has everything that was decided before the call. */
export async function presentVersion(client: ClusterClient, signal: AbortSignal | undefined): Promise<number> {
  return (await client.call('describeTopics', { ...topicsNow([]), current: true }, { signal })).metadataVersion
}

/** The attempts to make one change. */
export class Attempts {
  readonly signal: AbortSignal | undefined
  /** Attempts that may have been carried out. */
  count = 0

  constructor({ signal }: { readonly signal?: AbortSignal | undefined } = {}) {
    this.signal = signal
  }

  readonly onAttempt = (): void => void this.count++

  /** Whether `error` is what an attempt finds when an earlier one was carried out. */
  mayExplain(error: ErrorDetail | undefined, code: ErrorCode): boolean {
    return error?.code === code && this.count > 1
  }

  /**
   * The error of the last attempt. If it was the first, nothing was done; otherwise an earlier attempt, whose answer was lost, may have
   * been carried out.
   */
  refusal(error: ErrorDetail): TidemarkError {
    return fromErrorDetail(error, this.count > 1 ? 'indeterminate' : 'failed')
  }

  /** The error of a change whose last attempt was not answered. */
  lost(error: TidemarkError): TidemarkError {
    return withOutcome(error, error.outcome ?? (this.count === 0 ? 'failed' : 'indeterminate'))
  }

  throwIf(error: ErrorDetail | undefined): void {
    if (error !== undefined) throw this.refusal(error)
  }
}

/**
 * Changes of one client that are under way at once. That is enough for the controller to commit many together. More would be no quicker,
 * because nodes have to open what is created. Each would only take longer, on a slow disk until it times out.
 */
export const UNDER_WAY_MAX = 16

/** The changes that one client makes, a few at a time. The others wait here, where it is certain that they were not made. */
export class ChangeQueue {
  readonly #clock: Clock
  readonly #timeoutMs: number
  readonly #places = new Semaphore(UNDER_WAY_MAX)
  /** When a change was last answered, monotonic. */
  #answeredMs = Number.NEGATIVE_INFINITY

  /** `timeoutMs`: how long to wait while no change is answered. */
  constructor(clock: Clock, timeoutMs: number) {
    this.#clock = clock
    this.#timeoutMs = timeoutMs
  }

  /** Does `work` in its turn. Work that does not begin, because of `signal` or of the timeout, has certainly failed. */
  async pass<Result>(work: () => Promise<Result>, signal: AbortSignal | undefined): Promise<Result> {
    const calledMs = this.#clock.monotonic()
    const entered = this.#places.acquire()
    try {
      await untilAborted(entered, signal)
    } catch {
      void entered.then(() => this.#places.release())
      throw cancelled(signal, 'failed')
    }
    try {
      const stillMs = this.#clock.monotonic() - Math.max(calledMs, this.#answeredMs)
      if (stillMs >= this.#timeoutMs)
        throw new TidemarkError('REQUEST_TIMED_OUT', `no change was answered for ${Math.round(stillMs)} ms, this one was not sent`, {
          outcome: 'failed',
        })
      const result = await work()
      this.#answeredMs = this.#clock.monotonic()
      return result
    } finally {
      this.#places.release()
    }
  }
}
