/** Implements `Queue.receive`: yields jobs that the application settles itself. */
import { TidemarkError } from '../../protocol/errors.ts'
import { JobOutcome } from '../../protocol/gen/tidemark/v1/queues.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { reasonOf, stackWithCauses } from '../reason.ts'
import { waitAtMost } from '../../protocol/retry.ts'
import type { TopicRef } from '../topic.ts'
import { ENLIST, type Enlistable, type Enlistments } from '../transactions/enlistment.ts'
import { AckEnlistment } from './ack-enlistment.ts'
import { DeliveredJob } from './job.ts'
import { encodeResult } from './job-output.ts'
import type { Lease } from './lease.ts'
import { leaseMs, pauseMs, pauseOutcome, retryDelayMs, type ReceiveSettings, type WorkerSettings } from './settings.ts'
import type { ReceivedJob } from './types.ts'
import { Worker } from './worker.ts'
import { checkKnown } from '../known-options.ts'

const LAST_SETTLEMENTS_MS = 2000

export class ReceiveSession<K, V> {
  readonly #client: ClusterClient
  readonly #ref: TopicRef<K, V, never, never>
  readonly #queue: WorkerSettings
  readonly #worker: Worker
  readonly #ended = Promise.withResolvers<void>()
  /** Prefetched jobs that have not been yielded yet. */
  #waiting: Lease[] = []
  /** Jobs that were yielded and are not settled yet. */
  readonly #unsettled = new Set<Lease>()
  /** Set while the application is waiting for a job. */
  #wakeUp: PromiseWithResolvers<void> | undefined
  #failure: { readonly error: unknown } | undefined
  #isShutDown = false
  #closing: Promise<void> | undefined

  constructor(client: ClusterClient, ref: TopicRef<K, V, never, never>, settings: ReceiveSettings & WorkerSettings) {
    this.#client = client
    this.#ref = ref
    this.#queue = settings
    this.#worker = new Worker(client, settings, {
      capacity: () => {
        this.#waiting = this.#waiting.filter(({ state }) => state === 'waiting')
        if (!this.#worker.mayPrefetch) return Number(this.#wakeUp !== undefined) - this.#waiting.length
        // Unless the application is waiting for a job, its unsettled jobs count towards `max`. The next job then arrives in the response to
        // a settlement.
        return settings.max - this.#waiting.length - (this.#wakeUp === undefined ? this.#unsettled.size : 0)
      },
      onJob: (lease) => {
        this.#waiting.push(lease)
        this.#wakeUp?.resolve()
      },
      onLeaseLost: (lease, error) => {
        this.#unsettled.delete(lease)
        this.#worker.warnings.failed(lease, error)
      },
      onFatalError: (error) => {
        this.#failure ??= { error }
        this.#wakeUp?.resolve()
      },
    })
  }

  /** Resolves when the session has ended completely. */
  get ended(): Promise<void> {
    return this.#ended.promise
  }

  /** Starts leasing jobs. Throws `UNKNOWN_TOPIC` if the topic does not exist. */
  async start(): Promise<void> {
    try {
      await this.#worker.start()
    } catch (error) {
      // Ignore the error if the session was closed during startup.
      if (this.#closing === undefined) throw error
    }
  }

  /** Returns the next job, or undefined after `close`. Throws non-retriable errors. */
  async next(): Promise<ReceivedJob<K, V, unknown> | undefined> {
    for (;;) {
      if (this.#client.slice.isSpent()) await this.#client.slice.next()
      if (this.#failure !== undefined) throw this.#failure.error
      if (this.#closing !== undefined) return undefined
      const lease = this.#waiting.shift()
      if (lease === undefined) {
        this.#wakeUp = Promise.withResolvers<void>()
        this.#worker.schedule()
        await this.#wakeUp.promise
        this.#wakeUp = undefined
        continue
      }
      if (lease.isSuspect) await this.#worker.startAlone(lease)
      if (!this.#worker.begin(lease)) continue
      try {
        const message = await this.#worker.decoder.decode(this.#ref, lease)
        if (message === undefined || !this.#worker.admit(lease)) continue
        lease.isAutoExtended = false
        this.#unsettled.add(lease)
        const job = new DeliveredJob(message, lease, this.#worker)
        // A copy such as `{ ...job }` keeps the methods of a received job.
        Object.defineProperty(job, 'progress', { value: job.progress, enumerable: true, writable: true, configurable: true })
        return Object.assign(job, this.#jobMethods(lease))
      } catch (error) {
        this.#worker.warnings.failed(lease, error)
        await this.#worker.settle(lease, JobOutcome.REJECT, { reason: reasonOf(error) })
      }
    }
  }

  /**
   * Stops leasing and releases prefetched jobs. The application can still settle the jobs that it received, until their leases expire or
   * the client closes.
   */
  close(): Promise<void> {
    this.#closing ??= this.#stop()
    return this.#closing
  }

  /** Closes the session because the application is stopping. */
  shutDown(): Promise<void> {
    this.#isShutDown ||= this.#closing === undefined
    return this.close()
  }

  /**
   * Ends the session, and releases the unsettled jobs if a shutdown ended the loop. If the application left the loop by itself, their
   * leases expire instead: an iterator cannot distinguish `break` from an exception, and a poison job must use up its attempts.
   */
  async closeWithClient(): Promise<void> {
    await this.shutDown()
    const interrupted = this.#isShutDown ? [...this.#unsettled].filter((lease) => !this.#worker.blocksOthers(lease)) : []
    for (const lease of interrupted) this.#worker.releaseInterrupted(lease)
    if (interrupted.length > 0) await waitAtMost(this.#client.runtime.timers, LAST_SETTLEMENTS_MS, this.#worker.drained())
    this.#end()
  }

  #end(): void {
    this.#worker.end()
    this.#ended.resolve()
  }

  async #stop(): Promise<void> {
    this.#worker.stop()
    this.#wakeUp?.resolve()
    void this.#worker.drained(true).then(() => this.#end())
    await waitAtMost(this.#client.runtime.timers, LAST_SETTLEMENTS_MS, this.#worker.drained())
  }

  #jobMethods(
    lease: Lease,
  ): Pick<ReceivedJob<K, V, unknown>, 'ack' | 'retry' | 'reject' | 'release' | 'rateLimited' | 'extend'> & Enlistable {
    const settle = (outcome: JobOutcome, details?: { readonly afterMs?: number; readonly reason?: string }): Promise<void> => {
      this.#unsettled.delete(lease)
      if (lease.output === undefined) return this.#worker.settle(lease, outcome, details)
      const flushed = outcome === JobOutcome.DONE ? lease.output.flush() : lease.output.flush().catch(() => {})
      return flushed.then(() => this.#worker.settle(lease, outcome, details))
    }
    return {
      ack: async (result) => {
        // Without the option, ignore the argument: `ack` may be passed as a callback.
        if (this.#queue.results !== undefined) lease.result = await encodeResult(this.#queue, result, this.#client)
        return settle(JobOutcome.DONE)
      },
      retry: async (options = {}) => {
        checkKnown(options, { after: true, reason: true }, 'job.retry')
        lease.stack = stackWithCauses(options.reason)
        return settle(JobOutcome.RETRY, { afterMs: retryDelayMs(options.after ?? 0, 'after'), reason: reasonOf(options.reason) })
      },
      reject: (reason) => {
        lease.stack = stackWithCauses(reason)
        return settle(JobOutcome.REJECT, { reason: reasonOf(reason) })
      },
      release: () => settle(JobOutcome.RETURN),
      rateLimited: async (pause, options) => {
        const settled = this.#worker.rateLimited(lease, pauseOutcome(options), pauseMs(pause))
        this.#unsettled.delete(lease)
        return settled
      },
      extend: async (duration) => this.#worker.settle(lease, JobOutcome.EXTEND, { afterMs: leaseMs(duration, 'the lease') }),
      [ENLIST]: (enlistments) => this.#enlist(lease, enlistments),
    }
  }

  #enlist(lease: Lease, enlistments: Enlistments): void {
    if (enlistments.client !== this.#client)
      throw new TidemarkError('USAGE', 'a transaction can acknowledge only jobs that were received through the same connection')
    this.#unsettled.delete(lease)
    enlistments.of(this, () => new AckEnlistment(this.#worker, this.#queue)).leases.add(lease)
  }
}
