/** The fetch stream to one node: long polls out, batches back. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Carried } from '../../protocol/link-pace.ts'
import type { FetchRequestMessage, FetchResponseMessage, PartitionFetchResultMessage } from '../../protocol/log-codec.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { RequestStream, type SentRequest } from '../transport/request-stream.ts'
import { leaderEpochPlusOne } from '../topic-metadata.ts'
import type { Asked } from './partition-fetch.ts'

/** An unanswered request is lost this long after the node was to answer it. */
const ANSWER_GRACE_MS = 30_000
/** A slow link gets more time: a second for so many bytes of the largest batch, which always comes whole. */
const BYTES_PER_SECOND_MIN = 16 * 1024
/**
 * Unanswered requests on one stream. A node reads no more of a stream that has `limits.requests_per_stream` (1,024) of them. Most may be
 * parked there, and a request behind them would wait until they end.
 */
const REQUESTS_MAX = 500

export interface FetchSettings {
  readonly prefetchBytes: number
  readonly fetchBytes: number
  readonly maxWaitMs: number
  readonly minBytes: number
}

interface FetchRequest extends SentRequest {
  readonly asked: readonly Asked[]
  readonly deadlineMs: number
}

export interface FetchStreamEvents {
  answered(asked: Asked, result: PartitionFetchResultMessage): void
  lost(asked: Asked, error: TidemarkError): void
  /** An answer arrived. Called before `answered` for its partitions. */
  carried(carried: Carried): void
  /** All partitions of an answer, or of lost requests, were told. */
  done(): void
}

export class FetchStream {
  readonly #client: ClusterClient
  readonly #settings: FetchSettings
  readonly #events: FetchStreamEvents
  readonly #requests: RequestStream<FetchRequest, FetchRequestMessage, FetchResponseMessage>

  constructor(client: ClusterClient, address: string, settings: FetchSettings, events: FetchStreamEvents) {
    this.#client = client
    this.#settings = settings
    this.#events = events
    this.#requests = new RequestStream(client, address, (connection, stream) => connection.openFetch(stream), {
      answered: (request, response) => this.#answered(request, response),
      lost: (requests, error) => {
        for (const request of requests) for (const asked of request.asked) events.lost(asked, error)
        events.done()
      },
      nextLookMs: () => {
        const deadlinesMs = [...this.#requests.unanswered.values()].map(({ deadlineMs }) => deadlineMs)
        return Math.min(...deadlinesMs) - client.runtime.clock.monotonic()
      },
      look: () => {
        const nowMs = client.runtime.clock.monotonic()
        if (this.#requests.unanswered.values().some(({ deadlineMs }) => deadlineMs <= nowMs)) this.#requests.timeOut()
      },
    })
  }

  isIdle(nowMs: number): boolean {
    return this.#requests.isIdle(nowMs)
  }

  get hasRoom(): boolean {
    return this.#requests.unanswered.size < REQUESTS_MAX
  }

  /**
   * After many seeks most requests are parked at the node for nobody. If ending the stream would make room, ends it: partitions that still
   * want an answer ask again.
   */
  makeRoom(): boolean {
    const wanted = [...this.#requests.unanswered.values()].filter(({ asked }) => asked.some((one) => one.partition.asked === one))
    if (wanted.length > REQUESTS_MAX / 2) return false
    this.#requests.abandon(new TidemarkError('BUSY'))
    return true
  }

  /** Asks for these partitions in one request, whose answer has about `maxBytes`. */
  ask(asked: readonly Asked[], maxBytes: number): void {
    const { clock, random } = this.#client.runtime
    // Spread, so that a thousand idle consumers do not all return in the same moment.
    const maxWaitMs = Math.round(this.#settings.maxWaitMs * (0.8 + random.float() * 0.2))
    const correlationId = this.#requests.nextId()
    const sentMs = clock.monotonic()
    const largestBytes = Math.max(maxBytes, ...asked.map(({ partition }) => this.#client.knownTopic(partition.topic)?.maxMessageBytes ?? 0))
    const deadlineMs = sentMs + maxWaitMs + ANSWER_GRACE_MS + (1000 * largestBytes) / BYTES_PER_SECOND_MIN
    this.#requests.send(
      { correlationId, sentMs, asked, deadlineMs },
      {
        correlationId,
        maxWaitMs,
        // Before an end position less may be left than `minBytes`, and nothing behind it is wanted.
        minBytes: asked.some(({ partition }) => Number.isFinite(partition.endOffset)) ? 1 : this.#settings.minBytes,
        maxBytes,
        partitions: asked.map(({ partition }) => {
          const info = this.#client.knownTopic(partition.topic)
          partition.topicId ??= info?.topicId
          return {
            topic: partition.topic,
            topicId: partition.topicId ?? Buffer.alloc(0),
            partition: partition.partition,
            leaderEpochPlusOne: leaderEpochPlusOne(info, partition.partition),
            lastEpochPlusOne: partition.lastEpoch + 1,
            offset: partition.fetchOffset,
            suspect: partition.isSuspect,
            maxBytes: Math.max(info?.maxMessageBytes ?? 1, Math.floor(maxBytes / asked.length)),
          }
        }),
      },
    )
  }

  close(): void {
    this.#requests.close()
  }

  #answered(request: FetchRequest, response: FetchResponseMessage): void {
    this.#events.carried({
      bytes: response.partitions.reduce((sum, { batches }) => sum + batches.reduce((bytes, { length }) => bytes + length, 0), 0),
      askedMs: request.sentMs,
      nowMs: this.#client.runtime.clock.monotonic(),
      mayHaveWaited: !request.asked.some(({ expectedBytes }) => expectedBytes > 0),
    })
    for (const [index, asked] of request.asked.entries()) {
      const result = response.partitions[index]
      if (result === undefined) this.#events.lost(asked, new TidemarkError('UNAVAILABLE', 'the node left a partition out of its answer'))
      else this.#events.answered(asked, result)
    }
    this.#events.done()
  }
}
