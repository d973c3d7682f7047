/** The stream of fetch requests (long polls) to one node. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { TransferSample } from '../../protocol/grpc/adaptive-fetch-size.ts'
import type { FetchRequestMessage, FetchResponseMessage, PartitionFetchResultMessage } from '../../protocol/grpc/log-codec.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { RequestStream, type SentRequest } from '../transport/request-stream.ts'
import { leaderEpochPlusOne } from '../topic-metadata.ts'
import type { PendingFetch } from './partition-fetch.ts'

/** The extra time allowed for a fetch response, on top of the request's `maxWaitMs`. */
const RESPONSE_GRACE_MS = 30_000
/**
 * The lowest supported network bandwidth. A fetch deadline includes the time to transfer the largest possible response at this rate,
 * because a batch cannot be split.
 */
const BYTES_PER_SECOND_MIN = 16 * 1024
/**
 * The maximum number of pending requests per stream. A node stops reading a stream at `limits.requests_per_stream` (1,024), so a further
 * request would be blocked behind the parked ones.
 */
const REQUESTS_MAX = 500
/** How long the node may push responses to one request. A stream can switch to a renewed token only between requests. */
const PUSH_MS = 2000

export interface FetchSettings {
  readonly prefetchBytes: number
  readonly fetchBytes: number
  /** Limits a response to this many bytes for each requested partition, if they all have small records. */
  readonly smallRecordsFetchBytes: number
  readonly maxWaitMs: number
  readonly minBytes: number
  readonly isUncommitted?: boolean
  /** With `error`, a tombstone that expires before it is fetched puts the position out of range. */
  readonly onOutOfRange?: 'error' | 'earliest' | 'latest' | undefined
}

interface FetchRequest extends SentRequest {
  /** A pushed response counts as a new request, so that a busy stream does not look overdue. */
  sentMs: number
  readonly pending: readonly PendingFetch[]
  readonly deadlineMs: number
}

export interface FetchStreamEvents {
  onResult(pending: PendingFetch, result: PartitionFetchResultMessage, isPushed: boolean): void
  onLost(pending: PendingFetch, error: TidemarkError): void
  /** Called for the last response to a request, before `onResult` is called for its partitions. */
  onTransfer(carried: TransferSample): void
  /** Called after all partitions of a response, or of lost requests, have been reported. */
  onDone(): void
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
      onResponse: (request, response) => this.#onResponse(request, response),
      onLost: (requests, error) => {
        for (const request of requests) for (const pending of request.pending) events.onLost(pending, error)
        events.onDone()
      },
      targetsOf: ({ pending }) =>
        pending
          .filter((entry) => entry.partition.pending === entry)
          .map(({ partition: { topic, partition, follower } }) => ({ topic, partition, isFollowerRead: follower !== undefined })),
      nextCheckMs: () => {
        const deadlinesMs = [...this.#requests.pendingRequests.values()].map(({ deadlineMs }) => deadlineMs)
        return Math.min(...deadlinesMs) - client.runtime.clock.monotonic()
      },
      checkTimeouts: () => {
        const nowMs = client.runtime.clock.monotonic()
        if (this.#requests.pendingRequests.values().some(({ deadlineMs }) => deadlineMs <= nowMs)) this.#requests.timeOut()
      },
    })
  }

  isIdle(nowMs: number): boolean {
    return this.#requests.isIdle(nowMs)
  }

  get hasCapacity(): boolean {
    return this.#requests.pendingRequests.size < REQUESTS_MAX
  }

  /**
   * Resets the stream if at least half of its request slots are not needed by a current fetch, which happens when many seeks have made
   * parked requests obsolete. Fetches that are still needed are retried. Returns true if the stream was reset.
   */
  resetIfMostlyObsolete(): boolean {
    const active = [...this.#requests.pendingRequests.values()].filter(({ pending }) =>
      pending.some((entry) => entry.partition.pending === entry),
    )
    if (active.length > REQUESTS_MAX / 2) return false
    this.#requests.abandon(new TidemarkError('BUSY'))
    return true
  }

  /** Fetches these partitions in one request, with a response of about `maxBytes`, of which the node may push `pushBytes` earlier. */
  fetch(pending: readonly PendingFetch[], maxBytes: number, pushBytes: number): void {
    const { clock, random } = this.#client.runtime
    // Add jitter, so that the long polls of many idle consumers do not expire at once.
    const jitter = 0.8 + random.float() * 0.2
    const maxWaitMs = Math.round(this.#settings.maxWaitMs * jitter)
    const correlationId = this.#requests.nextId()
    const sentMs = clock.monotonic()
    const largestBytes = Math.max(
      maxBytes,
      ...pending.map(({ partition }) => this.#client.knownTopic(partition.topic)?.maxMessageBytes ?? 0),
    )
    const deadlineMs = sentMs + maxWaitMs + RESPONSE_GRACE_MS + (1000 * largestBytes) / BYTES_PER_SECOND_MIN
    this.#requests.send(
      { correlationId, sentMs, pending, deadlineMs },
      {
        correlationId,
        maxWaitMs,
        // Ignore `minBytes` if a partition has an end position, because less data than that may remain before the end.
        minBytes: pending.some(({ partition }) => Number.isFinite(partition.endOffset)) ? 1 : this.#settings.minBytes,
        maxBytes,
        pushBytes,
        pushMs: Math.round(PUSH_MS * jitter),
        rack: this.#client.rack,
        uncommitted: this.#settings.isUncommitted || undefined,
        partitions: pending.map(({ partition }) => {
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
            maxBytes: Math.max(info?.maxMessageBytes ?? 1, Math.floor(maxBytes / pending.length)),
          }
        }),
      },
    )
  }

  close(): void {
    this.#requests.close()
  }

  #onResponse(request: FetchRequest, response: FetchResponseMessage): void {
    const nowMs = this.#client.runtime.clock.monotonic()
    const isPushed = response.pushed === true
    if (!isPushed)
      this.#events.onTransfer({
        bytes: response.partitions.reduce((sum, { batches }) => sum + batches.reduce((bytes, { length }) => bytes + length, 0), 0),
        requestedAtMs: request.sentMs,
        nowMs,
        mayHaveWaited: !request.pending.some(({ expectedBytes }) => expectedBytes > 0),
      })
    request.sentMs = nowMs
    for (const [index, pending] of request.pending.entries()) {
      const result = response.partitions[index]
      if (result === undefined)
        this.#events.onLost(pending, new TidemarkError('UNAVAILABLE', 'the fetch response does not include a requested partition'))
      else this.#events.onResult(pending, result, isPushed)
    }
    this.#events.onDone()
  }
}
