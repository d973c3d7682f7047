/** The stream of produce requests to one node. */
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { Acks as WireAcks } from '../../protocol/gen/tidemark/v1/log.ts'
import type { ProduceRequestMessage, ProduceResponseMessage } from '../../protocol/grpc/log-codec.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { RequestStream, type SentRequest } from '../transport/request-stream.ts'
import type { Acks } from '../types.ts'
import type { PartitionQueue, ProducerBatch } from './partition-queue.ts'
import type { ProducerSettings } from './settings.ts'

export interface SentBatch {
  readonly queue: PartitionQueue
  readonly batch: ProducerBatch
  readonly topicId: Buffer
  readonly leaderEpoch: number
  readonly events: BatchEvents
}

/** Each batch results in exactly one call to `acknowledged`, `rejected` or `lost`. */
export interface BatchEvents {
  acknowledged(sent: SentBatch, baseOffset: number, appendTimeMs: number): void
  /** The node returned an error. `isUnwritten` is true if it confirmed that nothing was written. `invalid` marks the records at fault. */
  rejected(sent: SentBatch, error: TidemarkError, isUnwritten: boolean, invalid?: Buffer): void
  /** No response will arrive. The batch may have been written. */
  lost(sent: SentBatch, error: TidemarkError): void
}

interface ProduceRequest extends SentRequest {
  readonly sent: readonly SentBatch[]
  readonly bytes: number
}

const WIRE_ACKS: Readonly<Record<Acks, WireAcks>> = { all: WireAcks.ALL, leader: WireAcks.LEADER, none: WireAcks.NONE }

/** The extra time allowed for a produce response, on top of the timeout that the request gives the node. */
const RESPONSE_GRACE_MS = 5000
/** The lowest supported network bandwidth. A request's timeout is extended by the time to transfer the request at this rate. */
const BYTES_PER_SECOND_MIN = 16 * 1024

/**
 * The maximum size of a request with several batches, because nodes buffer whole requests and reject those that are too large. A request
 * with a single batch may exceed it.
 */
const REQUEST_BYTES_MAX = 4 * 1024 * 1024

export class ProduceStream {
  readonly #client: ClusterClient
  readonly #address: string
  readonly #settings: ProducerSettings
  readonly #requests: RequestStream<ProduceRequest, ProduceRequestMessage, ProduceResponseMessage>
  /**
   * Monotonic time of the last response to the oldest pending request. The next request's timeout starts no earlier, because on a slow link
   * that request was waiting behind the previous one.
   */
  #headCompletedMs = 0

  constructor(client: ClusterClient, address: string, settings: ProducerSettings) {
    this.#client = client
    this.#address = address
    this.#settings = settings
    this.#requests = new RequestStream(client, address, (connection, stream) => connection.openProduce(stream), {
      onResponse: (request, response) => this.#onResponse(request, response),
      onLost: (requests, error) => {
        for (const request of requests) for (const sent of request.sent) sent.events.lost(sent, error)
      },
      targetsOf: ({ sent }) => sent.map(({ queue }) => queue),
      // The next request may be smaller than the oldest, and time out earlier.
      nextCheckMs: () => Math.min(this.#remainingMs, RESPONSE_GRACE_MS),
      checkTimeouts: () => {
        if (this.#remainingMs <= 0) this.#requests.timeOut()
      },
    })
  }

  /** Sends one batch of each of several partitions, in as few requests as their size allows. */
  send(sent: readonly SentBatch[]): void {
    let from = 0
    let bytes = 0
    for (const [at, { batch }] of sent.entries()) {
      const batchBytes = batch.bytes?.length ?? 0
      if (at > from && bytes + batchBytes > REQUEST_BYTES_MAX) {
        this.#sendRequest(sent.slice(from, at), bytes)
        from = at
        bytes = 0
      }
      bytes += batchBytes
    }
    this.#sendRequest(from === 0 ? sent : sent.slice(from), bytes)
  }

  isIdle(nowMs: number): boolean {
    return this.#requests.isIdle(nowMs)
  }

  close(): void {
    this.#requests.close()
  }

  #sendRequest(sent: readonly SentBatch[], bytes: number): void {
    const correlationId = this.#requests.nextId()
    this.#requests.send(
      { correlationId, sentMs: this.#client.runtime.clock.monotonic(), sent, bytes },
      {
        correlationId,
        acks: WIRE_ACKS[this.#settings.acks],
        timeoutMs: this.#settings.requestTimeoutMs,
        partitions: sent.map(({ queue, batch, topicId, leaderEpoch }) => ({
          topic: queue.topic,
          topicId,
          partition: queue.partition,
          leaderEpochPlusOne: leaderEpoch + 1,
          batch: batch.bytes as Buffer,
        })),
      },
    )
  }

  #onResponse({ correlationId, sent: batches }: ProduceRequest, response: ProduceResponseMessage): void {
    const oldest = this.#oldest
    if (oldest === undefined || oldest.correlationId > correlationId) this.#headCompletedMs = this.#client.runtime.clock.monotonic()
    for (const [index, sent] of batches.entries()) {
      const result = response.partitions[index]
      if (result === undefined) {
        sent.events.lost(
          sent,
          new TidemarkError('INTERNAL', `the produce response from ${this.#address} does not include a requested partition`),
        )
        continue
      }
      this.#client.updatePartitionCount(sent.queue.topic, result.partitionCount, sent.topicId)
      if (result.error !== undefined)
        sent.events.rejected(sent, fromErrorDetail(result.error), result.notWritten === true, result.invalidRecords)
      else sent.events.acknowledged(sent, result.baseOffset, result.logAppendTimeMs)
    }
  }

  /** The time until the oldest request times out. */
  get #remainingMs(): number {
    const { sentMs, bytes } = this.#oldest as ProduceRequest
    const timeoutMs = this.#settings.requestTimeoutMs + RESPONSE_GRACE_MS + (1000 * bytes) / BYTES_PER_SECOND_MIN
    return Math.max(sentMs, this.#headCompletedMs) + timeoutMs - this.#client.runtime.clock.monotonic()
  }

  get #oldest(): ProduceRequest | undefined {
    const [oldest] = this.#requests.pendingRequests.values()
    return oldest
  }
}
