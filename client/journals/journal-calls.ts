/** Combines the calls about the journals of one topic into a request for each coordinator, and retries each call by itself. */
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import type {
  ChangeJournalsResponse,
  JournalChange,
  JournalCursor,
  JournalPage,
  ReadJournalsResponse,
} from '../../protocol/gen/tidemark/v1/journals.ts'
import { STREAMED_WAIT_MS_MAX } from '../../protocol/grpc/call-stream.ts'
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { SharedPolls } from '../../protocol/jobs/shared-polls.ts'
import { JOURNALS_PER_REQUEST_MAX, shardOfJournal } from '../../protocol/journals/entries.ts'
import { cancelled, untilAborted, withRetries } from '../../protocol/retry.ts'
import { observeAbort, unobserveAbort } from '../../runtime/abort.ts'
import type { CallControl, ClusterClient } from '../cluster-client.ts'

const REQUEST_BYTES_MAX = 2 * 1024 * 1024
const LONG_WAIT_MS = 20_000

/** Unlike a job's result, a journal is waited for again and again. */
const POLL_SPREAD = 10

/** The extra time allowed for a response. It covers a failover, for which the node waits. */
export const RESPONSE_GRACE_MS = 15_000

export interface CallLimits {
  readonly signal?: AbortSignal | undefined
  /** Default: the client's request timeout. */
  readonly timeoutMs?: number
}

/** The coordinators of a topic's journals, as of the last response. */
export class Coordinators {
  leaders: readonly number[] = []
  readonly #topic: string

  constructor(topic: string) {
    this.#topic = topic
  }

  nodeOf(id: string): number | undefined {
    return this.leaders.length === 0 ? undefined : this.leaders[shardOfJournal(this.#topic, id, this.leaders.length)]
  }
}

/** A failed request is not repeated as a whole, because its journals may have other coordinators by then. */
export function oneAttempt(nodeId: number | undefined, waitMs = 0, signal?: AbortSignal): CallControl {
  const timeoutMs = waitMs + RESPONSE_GRACE_MS
  return { nodeId, signal, timeoutMs, attemptTimeoutMs: timeoutMs, isRepeatable: true, shouldRetry: () => false }
}

interface Queued<Item, Result> extends PromiseWithResolvers<Result> {
  readonly id: string
  readonly item: Item
  readonly bytes: number
}

type Send<Item, Result> = (items: Item[], control: CallControl) => Promise<{ readonly results: Result[]; readonly leaders: number[] }>

/** Sends the items of one turn of the event loop together. They must be idempotent. */
export class Batches<Item, Result extends { readonly error: ErrorDetail | undefined } = JournalChange> {
  readonly #client: ClusterClient
  readonly #coordinators: Coordinators
  readonly #send: Send<Item, Result>
  #queued: Queued<Item, Result>[] = []

  constructor(client: ClusterClient, coordinators: Coordinators, send: Send<Item, Result>) {
    this.#client = client
    this.#coordinators = coordinators
    this.#send = send
  }

  /** The error has an `outcome`. */
  async call(id: string, item: Item, bytes: number, { signal, timeoutMs = this.#client.requestTimeoutMs }: CallLimits): Promise<Result> {
    const { runtime } = this.#client
    let count = 0
    const attempt = (): Promise<Result> => {
      const queued = { ...Promise.withResolvers<Result>(), id, item, bytes }
      if (this.#queued.push(queued) === 1) runtime.timers.nextTurn(() => this.#flush())
      count++
      return untilAborted(queued.promise, signal)
    }
    try {
      return await withRetries(runtime, runtime.clock.monotonic() + timeoutMs, signal, attempt)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      const isRefused = count === 1 && !error.retriable && !['CANCELLED', 'CLOSED', 'INTERNAL'].includes(error.code)
      throw withOutcome(error, count === 0 || isRefused ? 'failed' : 'indeterminate')
    }
  }

  #flush(): void {
    const byNode = Map.groupBy(this.#queued, ({ id }) => this.#coordinators.nodeOf(id))
    this.#queued = []
    for (const [nodeId, all] of byNode)
      while (all.length > 0) {
        let bytes = 0
        const end = all.findIndex((one, at) => at === JOURNALS_PER_REQUEST_MAX || ((bytes += one.bytes) > REQUEST_BYTES_MAX && at > 0))
        void this.#request(nodeId, all.splice(0, end < 0 ? all.length : end))
      }
  }

  async #request(nodeId: number | undefined, queued: readonly Queued<Item, Result>[]): Promise<void> {
    try {
      const { results, leaders } = await this.#send(
        queued.map(({ item }) => item),
        oneAttempt(nodeId),
      )
      this.#coordinators.leaders = leaders
      for (const [at, { resolve, reject }] of queued.entries()) {
        const result = results[at] as Result
        if (result.error === undefined) resolve(result)
        else reject(fromErrorDetail(result.error))
      }
    } catch (error) {
      for (const { reject } of queued) reject(error)
    }
  }
}

export type SendChanges<Item> = (items: Item[], control: CallControl) => Promise<ChangeJournalsResponse>
type SendRead = (cursors: JournalCursor[], maxWaitMs: number, control: CallControl) => Promise<ReadJournalsResponse>

interface Wait {
  /** Monotonic: when the wait began. */
  readonly order: number
  readonly cursor: JournalCursor
  readonly end: (result: JournalPage | TidemarkError) => void
}

export class JournalReads {
  readonly #client: ClusterClient
  readonly #coordinators: Coordinators
  readonly #send: SendRead
  readonly #reads: Batches<JournalCursor, JournalPage>
  readonly #polls = new Map<number | undefined, SharedPolls<Wait>>()

  constructor(client: ClusterClient, coordinators: Coordinators, send: SendRead) {
    this.#client = client
    this.#coordinators = coordinators
    this.#send = send
    this.#reads = new Batches(client, coordinators, async (cursors, control) => {
      const { pages, leaders } = await send(cursors, 0, control)
      return { results: pages, leaders }
    })
  }

  /** Reads the next page, which may be empty although the journal has more. `id` selects the shard. */
  read(id: string, cursor: JournalCursor, limits: CallLimits): Promise<JournalPage> {
    return this.#reads.call(id, cursor, 0, limits)
  }

  /** Like `read`, but waits until the journal has something for the cursor. An outage does not end the wait. */
  watch(id: string, cursor: JournalCursor, signal: AbortSignal | undefined): Promise<JournalPage> {
    return withRetries(this.#client.runtime, Number.POSITIVE_INFINITY, signal, () => this.#wait(id, cursor, signal))
  }

  #wait(id: string, cursor: JournalCursor, signal: AbortSignal | undefined): Promise<JournalPage> {
    const { clock, timers } = this.#client.runtime
    const nodeId = this.#coordinators.nodeOf(id)
    const polls = this.#polls.getOrInsertComputed(
      nodeId,
      () =>
        new SharedPolls(
          timers,
          (waits, aborted) => this.#poll(nodeId, waits, aborted),
          () => {},
          POLL_SPREAD,
        ),
    )
    return new Promise((resolve, reject) => {
      const observer = { onAbort: () => wait.end(cancelled(signal)) }
      const end: Wait['end'] = (result) => {
        if (signal !== undefined) unobserveAbort(signal, observer)
        polls.remove(wait)
        if (TidemarkError.is(result)) reject(result)
        else resolve(result)
      }
      const wait = { order: clock.monotonic(), cursor, end }
      if (signal !== undefined) observeAbort(signal, observer)
      polls.add(wait)
    })
  }

  async #poll(nodeId: number | undefined, waits: readonly Wait[], signal: AbortSignal): Promise<(wait: Wait) => void> {
    // A short poll is much cheaper than a long one.
    const recentMs = this.#client.runtime.clock.monotonic() - STREAMED_WAIT_MS_MAX / 2
    const maxWaitMs = waits.some(({ order }) => order > recentMs) ? STREAMED_WAIT_MS_MAX : LONG_WAIT_MS
    try {
      const cursors = waits.map(({ cursor }) => cursor)
      const { pages, leaders } = await this.#send(cursors, maxWaitMs, oneAttempt(nodeId, maxWaitMs, signal))
      this.#coordinators.leaders = leaders
      const byWait = new Map(pages.map((page) => [waits[page.index], page]))
      return (wait) => {
        const page = byWait.get(wait)
        if (page !== undefined) wait.end(fromErrorDetail(page.error) ?? page)
      }
    } catch (error) {
      return (wait) => wait.end(TidemarkError.from(error))
    }
  }
}
