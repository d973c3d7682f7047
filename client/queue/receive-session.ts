/** `receive` of a queue: jobs that the application settles itself. */
import { JobOutcome } from '../../protocol/gen/tidemark/v1/queues.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { decodeRecord } from '../consumer/messages.ts'
import { reasonOf } from '../reason.ts'
import { atMost } from '../../protocol/retry.ts'
import type { TopicRef } from '../topic.ts'
import type { Lease } from './lease.ts'
import { leaseMs, pauseMs, type ReceiveSettings } from './settings.ts'
import type { ReceivedJob } from './types.ts'
import { Worker, type WorkerSettings } from './worker.ts'

const LAST_SETTLEMENTS_MS = 2000

export class ReceiveSession<K, V> {
  readonly #client: ClusterClient
  readonly #ref: TopicRef<K, V, never, never>
  readonly #worker: Worker
  readonly #ended = Promise.withResolvers<void>()
  /** Jobs that the application has not got yet. */
  #waiting: Lease[] = []
  /** The application has them, and has not settled them. */
  readonly #inHand = new Set<Lease>()
  /** The application waits for a job. */
  #asking: PromiseWithResolvers<void> | undefined
  #failure: { readonly error: unknown } | undefined
  #closing: Promise<void> | undefined

  constructor(client: ClusterClient, ref: TopicRef<K, V, never, never>, settings: ReceiveSettings & WorkerSettings) {
    this.#client = client
    this.#ref = ref
    this.#worker = new Worker(client, settings, {
      room: () => {
        this.#waiting = this.#waiting.filter(({ state }) => state === 'waiting')
        // While the application is at work, the next job comes with the answer to what it settles.
        return settings.max - this.#waiting.length - (this.#asking === undefined ? this.#inHand.size : 0)
      },
      arrived: (lease) => {
        this.#waiting.push(lease)
        this.#asking?.resolve()
      },
      failed: (error) => {
        this.#failure ??= { error }
        this.#asking?.resolve()
      },
    })
  }

  /** Resolves when nothing is left of it. */
  get ended(): Promise<void> {
    return this.#ended.promise
  }

  /** Throws `UNKNOWN_TOPIC`. */
  async start(): Promise<void> {
    try {
      await this.#worker.start()
    } catch (error) {
      // One that is closed while it starts just ends.
      if (this.#closing === undefined) throw error
    }
  }

  /** The next job. Undefined after `close`. Throws what retries cannot solve. */
  async next(): Promise<ReceivedJob<K, V> | undefined> {
    for (;;) {
      if (this.#failure !== undefined) throw this.#failure.error
      if (this.#closing !== undefined) return undefined
      const lease = this.#waiting.shift()
      if (lease === undefined) {
        this.#asking = Promise.withResolvers<void>()
        this.#worker.schedule()
        await this.#asking.promise
        this.#asking = undefined
        continue
      }
      if (lease.isSuspect) await this.#worker.startAlone(lease)
      if (!this.#worker.begin(lease)) continue
      try {
        const message = await decodeRecord(this.#ref, lease.partition, lease.record)
        lease.isKept = false
        this.#inHand.add(lease)
        return Object.assign(message, this.#callsOf(lease))
      } catch (error) {
        await this.#worker.settle(lease, JobOutcome.REJECT, { reason: reasonOf(error) })
      }
    }
  }

  /** Gives back what the application has not got. What it has it may still settle, until the lease runs out or the client closes. */
  close(): Promise<void> {
    this.#closing ??= this.#stop()
    return this.#closing
  }

  /** Ends at once. */
  end(): void {
    this.#worker.end()
    this.#ended.resolve()
  }

  async #stop(): Promise<void> {
    this.#worker.stop()
    this.#asking?.resolve()
    void this.#worker.drained(true).then(() => this.end())
    await atMost(this.#client.runtime.timers, LAST_SETTLEMENTS_MS, this.#worker.drained())
  }

  #callsOf(lease: Lease): Pick<ReceivedJob<K, V>, 'attempt' | 'ack' | 'retry' | 'reject' | 'extend'> {
    const settle = (outcome: JobOutcome, told?: { readonly afterMs?: number; readonly reason?: string }): Promise<void> => {
      this.#inHand.delete(lease)
      return this.#worker.settle(lease, outcome, told)
    }
    return {
      attempt: lease.attempt,
      ack: () => settle(JobOutcome.DONE),
      retry: async ({ after = 0, reason = '' } = {}) => settle(JobOutcome.RETRY, { afterMs: pauseMs(after, 'after'), reason }),
      reject: (reason = '') => settle(JobOutcome.REJECT, { reason }),
      extend: async (duration) => this.#worker.settle(lease, JobOutcome.EXTEND, { afterMs: leaseMs(duration, 'the lease') }),
    }
  }
}
