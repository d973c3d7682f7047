/** Decodes the jobs of a worker. A job whose schema is missing is released, which does not count as an attempt. */
import { TidemarkError } from '../../protocol/errors.ts'
import { BACKOFF_FIRST_MS, sleep, untilAborted } from '../../protocol/retry.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { decodeRecord } from '../consumer/messages.ts'
import { isSchemaMissing, usesContext } from '../serialization.ts'
import type { TopicRef } from '../topic.ts'
import type { Message } from '../types.ts'
import type { Lease } from './lease.ts'
import type { QueueWarnings } from './warnings.ts'

/** How long such a job stays leased, so that the worker receives other jobs instead of the same one again. */
const HOLD_MS = 1000

export interface JobDecoderHost {
  readonly warnings: QueueWarnings
  release(lease: Lease): void
  onFatalError(error: TidemarkError): void
}

export class JobDecoder {
  readonly #client: ClusterClient
  readonly #host: JobDecoderHost
  /** The jobs that wait for a schema, or for their release. */
  readonly #held = new Set<Lease>()
  #isStopped = false

  constructor(client: ClusterClient, host: JobDecoderHost) {
    this.#client = client
    this.#host = host
  }

  /** The result is undefined if the job is released instead. Fails with `SERIALIZATION_FAILED`. */
  decode<K, V>(ref: TopicRef<K, V, never, never>, lease: Lease): Message<K, V> | Promise<Message<K, V> | undefined> {
    if (usesContext(ref.key) || usesContext(ref.value)) return this.#decodeOrRelease(ref, lease)
    return decodeRecord(this.#client, ref, lease.partition, lease.record)
  }

  /** Releases a job after `holdMs`, because it or the output of its handler lacks a schema. */
  postpone(lease: Lease, error: unknown, holdMs: number): void {
    const release = (): void => this.#release(lease)
    this.#held.add(lease)
    this.#host.warnings.schemaMissing(error)
    if (this.#isStopped) release()
    else sleep(holdMs, this.#client.runtime.timers, lease.signal).then(release, release)
  }

  /** Releases the held jobs, whose leases would otherwise expire. */
  stop(): void {
    this.#isStopped = true
    for (const lease of this.#held) this.#release(lease)
  }

  async #decodeOrRelease<K, V>(ref: TopicRef<K, V, never, never>, lease: Lease): Promise<Message<K, V> | undefined> {
    this.#held.add(lease)
    if (this.#isStopped) {
      this.#release(lease)
      return undefined
    }
    try {
      const decoding = decodeRecord(this.#client, ref, lease.partition, lease.record)
      const message = decoding instanceof Promise ? await untilAborted(decoding, lease.signal) : decoding
      this.#held.delete(lease)
      return message
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (error.code === 'SERIALIZATION_FAILED') {
        this.#held.delete(lease)
        throw error
      }
      if (isSchemaMissing(error)) {
        this.postpone(lease, error, HOLD_MS)
        // Limit the rate of requests to the registry.
        await sleep(BACKOFF_FIRST_MS, this.#client.runtime.timers)
      } else {
        if (!lease.isAborted) this.#host.onFatalError(error)
        this.#release(lease)
      }
      return undefined
    }
  }

  #release(lease: Lease): void {
    if (!this.#held.delete(lease)) return
    this.#host.release(lease)
    lease.abort(new TidemarkError('CANCELLED'))
  }
}
