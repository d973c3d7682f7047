/** Requests of a worker to the leaders of its partitions: one stream to each node, and more where a node leads very many. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { WorkRequest, WorkResponse } from '../../protocol/gen/tidemark/v1/queues.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { RequestStream, type SentRequest } from '../transport/request-stream.ts'
import type { Settling } from './lease.ts'
import type { QueuePartition } from './queue-partition.ts'

/** Each partition has at most two requests under way. A node reads no more of a stream with `limits.requests_per_stream` (1,024) of them. */
const PARTITIONS_PER_STREAM = 250

/** A request for one partition. */
export interface Ask extends SentRequest {
  readonly partition: QueuePartition
  readonly address: string
  readonly settlements: readonly Settling[]
  readonly maxJobs: number
  /** The node may wait for jobs. */
  readonly isParked: boolean
  /** When an answer is overdue. */
  readonly deadlineMs: number
}

export interface WorkStreamEvents {
  answered(ask: Ask, response: WorkResponse): void
  lost(ask: Ask, error: TidemarkError): void
}

type Stream = RequestStream<Ask, WorkRequest, WorkResponse>

export class WorkStreams {
  readonly #client: ClusterClient
  readonly #events: WorkStreamEvents
  readonly #streams = new Map<string, Stream>()

  constructor(client: ClusterClient, events: WorkStreamEvents) {
    this.#client = client
    this.#events = events
  }

  /** Returns the request as it was sent. */
  send(ask: Omit<Ask, 'correlationId'>, message: Omit<WorkRequest, 'correlationId'>): Ask {
    const key = `${ask.address} ${Math.floor(ask.partition.partition / PARTITIONS_PER_STREAM)}`
    let stream = this.#streams.get(key)
    if (stream === undefined) {
      this.#closeIdle(ask.sentMs)
      stream = this.#open(ask.address)
      this.#streams.set(key, stream)
    }
    const correlationId = stream.nextId()
    const sent = { ...ask, correlationId }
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
      answered: (ask, response) => this.#events.answered(ask, response),
      lost: (asks, error) => {
        for (const ask of asks) this.#events.lost(ask, error)
      },
      nextLookMs: () => Math.min(...[...stream.unanswered.values()].map(({ deadlineMs }) => deadlineMs)) - clock.monotonic(),
      look: () => {
        const nowMs = clock.monotonic()
        if (stream.unanswered.values().some(({ deadlineMs }) => deadlineMs <= nowMs)) stream.timeOut()
      },
    })
    return stream
  }

  /** A node that was asked for nothing for long leads none of the partitions. */
  #closeIdle(nowMs: number): void {
    for (const [key, stream] of this.#streams) {
      if (!stream.isIdle(nowMs)) continue
      stream.close()
      this.#streams.delete(key)
    }
  }
}
