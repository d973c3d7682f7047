/** `work` of a queue: calls a handler for each job, for many at once, and settles each by what becomes of the handler. */
import { TidemarkError } from '../../protocol/errors.ts'
import { JobOutcome } from '../../protocol/gen/tidemark/v1/queues.ts'
import { formatDuration } from '../../protocol/units.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { decodeRecord, StoredMessage } from '../consumer/messages.ts'
import { HandlerPool } from '../group/handler-pool.ts'
import { reasonOf } from '../reason.ts'
import { atMost } from '../../protocol/retry.ts'
import type { TopicRef } from '../topic.ts'
import type { Lease } from './lease.ts'
import { Reject } from './reject.ts'
import type { WorkSettings } from './settings.ts'
import type { Job, JobHandler, WorkOptions } from './types.ts'
import { Worker, type WorkerSettings } from './worker.ts'

/** How many jobs were done in so long says how many are taken ahead, so that free handlers need not wait for the node. */
const AHEAD_MS = 100
const AHEAD_MAX = 1000
/** Whoever else is free may have a job that waits longer than that. */
export const PATIENCE_MS = 1000
/** Settlements get at least this much of the closing time. */
const LAST_SETTLEMENTS_MS = 2000

export class WorkSession<K, V> {
  readonly #client: ClusterClient
  readonly #ref: TopicRef<K, V, never, never>
  readonly #handler: JobHandler<K, V>
  readonly #settings: WorkSettings
  readonly #onError: WorkOptions<K, V>['onError']
  readonly #worker: Worker
  readonly #pool: HandlerPool
  readonly #ended = Promise.withResolvers<void>()
  /** Jobs that were done since `sinceMs`, and in as long as `AHEAD_MS` before that. */
  #recent = { sinceMs: 0, doneCount: 0, beforeCount: 0 }
  /** Suspects that wait to run alone; the first may be running. No other job starts while there are any. */
  readonly #suspects: Lease[] = []
  #isolated: Promise<void> = Promise.resolve()
  #failure: { readonly error: unknown } | undefined
  #closing: Promise<void> | undefined

  constructor(
    client: ClusterClient,
    ref: TopicRef<K, V, never, never>,
    handler: JobHandler<K, V>,
    { settings, onError }: { readonly settings: WorkSettings & WorkerSettings; readonly onError: WorkOptions<K, V>['onError'] },
  ) {
    this.#client = client
    this.#ref = ref
    this.#handler = handler
    this.#settings = settings
    this.#onError = onError
    this.#worker = new Worker(client, settings, {
      room: () => (this.#suspects.length > 0 ? 0 : settings.concurrency + this.#aheadCount() - this.#pool.laneCount),
      arrived: (lease) => this.#arrived(lease),
      failed: (error) => this.#fail(error),
    })
    this.#pool = new HandlerPool(settings.concurrency, () => this.#worker.schedule())
  }

  /** Resolves when the work has ended, whoever ended it. */
  get ended(): Promise<void> {
    return this.#ended.promise
  }

  /** Resolves after `close`. Rejects with what retries cannot solve. */
  async run(): Promise<void> {
    await this.#worker.start().catch((error: unknown) => {
      // One that is closed while it starts just ends.
      if (this.#closing === undefined) this.#fail(error)
    })
    await this.ended
    if (this.#failure !== undefined) throw this.#failure.error
  }

  /** Gives handlers time to finish, and jobs that were not begun to others. */
  close(): Promise<void> {
    this.#closing ??= this.#end()
    return this.#closing
  }

  async #end(): Promise<void> {
    const { timers } = this.#client.runtime
    const { closeTimeoutMs } = this.#settings
    this.#worker.stop()
    this.#pool.clear()
    await atMost(timers, closeTimeoutMs, Promise.all([this.#pool.idle(), this.#isolated]))
    this.#worker.abortAll(new TidemarkError('CLOSED', 'the work was ended'))
    // Handlers that heed the signal end in this turn.
    await new Promise<void>((resolve) => timers.nextTurn(resolve))
    await atMost(timers, Math.max(LAST_SETTLEMENTS_MS, closeTimeoutMs / 2), this.#worker.drained())
    this.#worker.end()
    this.#ended.resolve()
  }

  #fail(error: unknown): void {
    this.#failure ??= { error }
    void this.close()
  }

  #arrived(lease: Lease): void {
    if (lease.isSuspect) {
      if (this.#suspects.push(lease) === 1) this.#isolated = this.#runSuspects()
    } else if (this.#suspects.length > 0) this.#worker.giveBack(lease)
    else this.#pool.add(`${lease.partition} ${lease.record.offset} ${lease.attempt}`, () => this.#handle(lease))
  }

  /** Never rejects. A suspect is settled before the next job starts, or a crash in that job would count against it. */
  async #runSuspects(): Promise<void> {
    this.#worker.giveBackWaiting()
    await this.#pool.idle()
    for (let [lease] = this.#suspects; lease !== undefined; [lease] = this.#suspects) {
      await this.#worker.startAlone(lease)
      await this.#handle(lease)
      await this.#worker.drained()
      this.#suspects.shift()
    }
    this.#worker.schedule()
  }

  #aheadCount(): number {
    const { sinceMs, doneCount, beforeCount } = this.#recent
    // Nothing was done for a while: handlers take long, or there was no work.
    if (this.#client.runtime.clock.monotonic() - sinceMs > 3 * AHEAD_MS) return 0
    return Math.min(AHEAD_MAX, 2 * Math.max(doneCount, beforeCount))
  }

  #countDone(): void {
    const nowMs = this.#client.runtime.clock.monotonic()
    const { sinceMs, doneCount } = this.#recent
    const tookMs = nowMs - sinceMs
    if (tookMs > AHEAD_MS) this.#recent = { sinceMs: nowMs, doneCount: 1, beforeCount: Math.floor((doneCount * AHEAD_MS) / tookMs) }
    else this.#recent.doneCount++
  }

  async #handle(lease: Lease): Promise<void> {
    if (!this.#worker.begin(lease)) return
    const { partition, attempt, record } = lease
    try {
      let job: Job<K, V>
      try {
        job = Object.assign(await decodeRecord(this.#ref, partition, record), { attempt })
      } catch (error) {
        const stored = new StoredMessage(this.#ref.name, partition, record, record.key, record.value)
        this.#settle(lease, Object.assign(stored, { attempt }), JobOutcome.REJECT, error)
        return
      }
      await this.#run(lease, job)
      this.#countDone()
    } catch (error) {
      this.#fail(error)
    }
  }

  async #run(lease: Lease, job: Job<K, V>): Promise<void> {
    const { signal } = lease
    try {
      await this.#inTime(lease, async () => this.#handler(job, { signal }))
      if (!signal.aborted) this.#settle(lease, job, JobOutcome.DONE)
    } catch (error) {
      if (!signal.aborted) this.#settle(lease, job, error instanceof Reject ? JobOutcome.REJECT : JobOutcome.RETRY, error)
    }
    // It was told to stop and has done so: others need not wait for the lease to run out.
    if (signal.aborted && lease.end === undefined) this.#settle(lease, job, JobOutcome.RETRY)
  }

  /** Settles as the handler does. Throws `STALLED` when it takes too long. */
  async #inTime(lease: Lease, handle: () => Promise<unknown>): Promise<void> {
    const { timeoutMs } = this.#settings
    if (timeoutMs === undefined) {
      await handle()
      return
    }
    const late = Promise.withResolvers<never>()
    const error = new TidemarkError('STALLED', `the handler has taken longer than ${formatDuration(timeoutMs)}`)
    const { timers } = this.#client.runtime
    const timer = timers.after(timeoutMs, () => {
      late.reject(error)
      // The job is settled by then: others get it, whatever the handler still does.
      timers.nextTurn(() => lease.abort(error))
    })
    try {
      await Promise.race([handle(), late.promise])
    } finally {
      timer.cancel()
    }
  }

  /** The handler does not wait for it, and neither does the next one. */
  #settle(lease: Lease, job: Job<K | Buffer, V | Buffer>, outcome: JobOutcome, error?: unknown): void {
    if (error !== undefined) this.#onError?.(error, job)
    const afterMs = outcome === JobOutcome.RETRY && !lease.signal.aborted ? this.#pauseMs(lease.attempt) : 0
    const told = this.#worker.settle(lease, outcome, { afterMs, reason: reasonOf(error) })
    told.catch((refusal: unknown) => this.#onError?.(refusal, job)).catch((failure: unknown) => this.#fail(failure))
  }

  /** Spread a little: jobs that have failed together would come back together. */
  #pauseMs(attempt: number): number {
    const { backoffMs, backoffMaxMs } = this.#settings
    return Math.round(Math.min(backoffMaxMs, backoffMs * 2 ** Math.min(attempt - 1, 50)) * (1 + this.#client.runtime.random.float() / 10))
  }
}
