/** Carries a worker's requests to the partition leaders: one stream per node, or several if the node leads many partitions. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { WorkRequest, WorkResponse } from '../../protocol/gen/tidemark/v1/queues.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { RequestStream } from '../transport/request-stream.ts'
import type { InFlightRequest } from './queue-partition.ts'

/**
 * The maximum number of partitions that share a stream. Each partition has at most two requests in flight, and a node stops reading a
 * stream that has `limits.requests_per_stream` (1,024) pending requests.
 */
const PARTITIONS_PER_STREAM = 250

/** Deadlines are polled, because that of a settlement is much earlier than that of a long poll which was sent before it. */
const TIMEOUT_CHECK_MS = 1000

export interface WorkStreamEvents {
  onResponse(request: InFlightRequest, response: WorkResponse): void
  onLost(request: InFlightRequest, error: TidemarkError): void
}

type Stream = RequestStream<InFlightRequest, WorkRequest, WorkResponse>

export class WorkStreams {
  readonly #client: ClusterClient
  readonly #topic: string
  readonly #events: WorkStreamEvents
  readonly #streams = new Map<string, Stream>()

  constructor(client: ClusterClient, topic: string, events: WorkStreamEvents) {
    this.#client = client
    this.#topic = topic
    this.#events = events
  }

  /** Sends a request on the stream for its node and partition. Returns the request with its correlation id added. */
  send(request: Omit<InFlightRequest, 'correlationId'>, message: Omit<WorkRequest, 'correlationId'>): InFlightRequest {
    const key = `${request.address} ${Math.floor(request.partition.partition / PARTITIONS_PER_STREAM)}`
    let stream = this.#streams.get(key)
    if (stream === undefined) {
      this.#closeIdle(request.sentMs)
      stream = this.#open(request.address)
      this.#streams.set(key, stream)
    }
    const correlationId = stream.nextId()
    const sent = { ...request, correlationId }
    stream.send(sent, { ...message, correlationId })
    return sent
  }

  close(): void {
    for (const stream of this.#streams.values()) stream.close()
    this.#streams.clear()
  }

  #open(address: string): Stream {
    const { clock } = this.#client.runtime
    const stream: Stream = new RequestStream(this.#client, address, (connection, events) => connection.openWork(events), {
      onResponse: (request, response) => this.#events.onResponse(request, response),
      onLost: (requests, error) => {
        for (const request of requests) this.#events.onLost(request, error)
      },
      targetsOf: ({ partition: { partition } }) => [{ topic: this.#topic, partition }],
      nextCheckMs: () => TIMEOUT_CHECK_MS,
      checkTimeouts: () => {
        const nowMs = clock.monotonic()
        if (stream.pendingRequests.values().some(({ deadlineMs }) => deadlineMs <= nowMs)) stream.timeOut()
      },
    })
    return stream
  }

  /** Closes streams that have long been unused: their nodes no longer lead any of the partitions. */
  #closeIdle(nowMs: number): void {
    for (const [key, stream] of this.#streams) {
      if (!stream.isIdle(nowMs)) continue
      stream.close()
      this.#streams.delete(key)
    }
  }
}
