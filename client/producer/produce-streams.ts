/** One produce stream per node. Streams open on demand, and are abandoned when their node stops responding and loses its leadership. */
import { TidemarkError } from '../../protocol/errors.ts'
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
      stream = new ProduceStream(this.#client, address, this.#settings, (pending) => this.#checkForNewLeaders(address, pending))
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

  /** Refreshes the metadata when a node is unresponsive, and abandons its stream if one of the partitions has a new leader. */
  #checkForNewLeaders(address: string, sent: readonly SentBatch[]): void {
    const topics = new Set(sent.map(({ queue }) => queue.topic))
    Promise.all([...topics].map((topic) => this.#client.refresh(topic))).then(
      () => {
        const hasMoved = sent.some(({ queue, batch }) => {
          const leader = this.#client.knownTopic(queue.topic)?.partitions[queue.partition]?.address
          return leader !== undefined && leader !== address && queue.inFlight.includes(batch)
        })
        if (!hasMoved) return
        this.#streams
          .get(address)
          ?.abandon(new TidemarkError('UNAVAILABLE', `${address} is not responding, and the partition has a new leader`))
      },
      // Ignore a failed refresh. The produce request still has its own timeout.
      () => {},
    )
  }
}
