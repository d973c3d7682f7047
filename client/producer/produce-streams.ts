/** One produce stream per node. Streams open on demand. */
import type { ClusterClient } from '../cluster-client.ts'
import { ProduceStream, type SentBatch } from './produce-stream.ts'
import type { ProducerSettings } from './settings.ts'

export class ProduceStreams {
  readonly #client: ClusterClient
  readonly #settings: ProducerSettings
  /** The streams, keyed by node address. */
  readonly #streams = new Map<string, ProduceStream>()

  constructor(client: ClusterClient, settings: ProducerSettings) {
    this.#client = client
    this.#settings = settings
  }

  /** Sends one batch of each of several partitions to their leader. */
  send(address: string, sent: readonly SentBatch[]): void {
    let stream = this.#streams.get(address)
    if (stream === undefined) {
      this.#closeIdle()
      stream = new ProduceStream(this.#client, address, this.#settings)
      this.#streams.set(address, stream)
    }
    stream.send(sent)
  }

  /** Closes all streams without reporting their pending batches. */
  close(): void {
    for (const stream of this.#streams.values()) stream.close()
    this.#streams.clear()
  }

  /** Closes streams that have been idle for a long time, which indicates that their node no longer leads any partition that is written to. */
  #closeIdle(): void {
    const nowMs = this.#client.runtime.clock.monotonic()
    for (const [address, stream] of this.#streams) {
      if (!stream.isIdle(nowMs)) continue
      stream.close()
      this.#streams.delete(address)
    }
  }
}
