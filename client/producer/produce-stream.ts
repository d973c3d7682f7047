/** The produce stream to one node: batches out, and what became of each of them back. */
import { fromErrorDetail } from '../../protocol/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { Acks as WireAcks } from '../../protocol/gen/tidemark/v1/log.ts'
import type { ProduceRequestMessage, ProduceResponseMessage } from '../../protocol/log-codec.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { RequestStream, type SentRequest } from '../transport/request-stream.ts'
import type { Acks } from '../types.ts'
import type { PartitionQueue, ProducerBatch } from './accumulator.ts'
import type { ProducerSettings } from './settings.ts'

export interface SentBatch {
  readonly queue: PartitionQueue
  readonly batch: ProducerBatch
  readonly topicId: Buffer
  readonly leaderEpoch: number
}

/** Each batch gets one of the first three. */
export interface ProduceStreamEvents {
  acknowledged(sent: SentBatch, baseOffset: number, appendTimeMs: number): void
  /** The node answered with an error. `isUnwritten`: it says that this request wrote nothing. */
  refused(sent: SentBatch, error: TidemarkError, isUnwritten: boolean): void
  /** No answer will come. The batch may have been written. */
  lost(sent: SentBatch, error: TidemarkError): void
  /** The node has not answered for a while: another node may lead by now. Called again and again while that lasts. */
  silent(sent: readonly SentBatch[]): void
}

interface ProduceRequest extends SentRequest {
  readonly sent: readonly SentBatch[]
  readonly bytes: number
}

const WIRE_ACKS: Readonly<Record<Acks, WireAcks>> = { all: WireAcks.ALL, leader: WireAcks.LEADER, none: WireAcks.NONE }

/** An unanswered request is lost this long after the node's own timeout. */
const ANSWER_GRACE_MS = 5000
/** A slow link gets more time: a second for so many bytes of the request. */
const BYTES_PER_SECOND_MIN = 16 * 1024
/** A node that is silent for so long may hang. */
const SILENCE_MS = 500

/** A node reads a whole request before it looks into it, and refuses one that is too large. A single batch may be larger than this. */
const REQUEST_BYTES_MAX = 4 * 1024 * 1024

export class ProduceStream {
  readonly #client: ClusterClient
  readonly #address: string
  readonly #settings: ProducerSettings
  readonly #events: ProduceStreamEvents
  readonly #requests: RequestStream<ProduceRequest, ProduceRequestMessage, ProduceResponseMessage>
  /** When the oldest request was answered, monotonic. Over a slow link the answers to those behind it come only after that. */
  #turnMs = 0

  constructor(client: ClusterClient, address: string, settings: ProducerSettings, events: ProduceStreamEvents) {
    this.#client = client
    this.#address = address
    this.#settings = settings
    this.#events = events
    this.#requests = new RequestStream(client, address, (connection, stream) => connection.openProduce(stream), {
      answered: (request, response) => this.#answered(request, response),
      lost: (requests, error) => {
        for (const request of requests) for (const sent of request.sent) events.lost(sent, error)
      },
      nextLookMs: () => this.#nextLookMs(),
      look: () => this.#look(),
    })
  }

  /** Sends one batch of each of several partitions, in as few requests as their size allows. */
  send(sent: readonly SentBatch[]): void {
    let from = 0
    let bytes = 0
    for (const [at, { batch }] of sent.entries()) {
      const more = batch.bytes?.length ?? 0
      if (at > from && bytes + more > REQUEST_BYTES_MAX) {
        this.#sendRequest(sent.slice(from, at), bytes)
        from = at
        bytes = 0
      }
      bytes += more
    }
    this.#sendRequest(from === 0 ? sent : sent.slice(from), bytes)
  }

  isIdle(nowMs: number): boolean {
    return this.#requests.isIdle(nowMs)
  }

  /** Waits for no more answers: all unanswered batches are lost. */
  abandon(error: TidemarkError): void {
    this.#requests.abandon(error)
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

  #answered({ correlationId, sent: batches }: ProduceRequest, response: ProduceResponseMessage): void {
    const oldest = this.#oldest
    if (oldest === undefined || oldest.correlationId > correlationId) this.#turnMs = this.#client.runtime.clock.monotonic()
    for (const [index, sent] of batches.entries()) {
      const result = response.partitions[index]
      if (result === undefined) {
        this.#events.lost(sent, new TidemarkError('INTERNAL', `${this.#address} left a partition out of its answer`))
        continue
      }
      this.#client.learnGrowth(sent.queue.topic, result.partitionCount, sent.topicId)
      if (result.error !== undefined) this.#events.refused(sent, fromErrorDetail(result.error), result.notWritten === true)
      else this.#events.acknowledged(sent, result.baseOffset, result.logAppendTimeMs)
    }
  }

  #nextLookMs(): number {
    const { silentMs, longestMs } = this.#silence()
    return silentMs < SILENCE_MS ? SILENCE_MS - silentMs : Math.min(SILENCE_MS, longestMs - silentMs)
  }

  #look(): void {
    const { silentMs, longestMs } = this.#silence()
    if (silentMs >= longestMs) this.#requests.timeOut()
    else if (silentMs >= SILENCE_MS) this.#events.silent([...this.#requests.unanswered.values()].flatMap(({ sent }) => sent))
  }

  /** How long the node has owed the answer to the oldest request, and how long it may take. */
  #silence(): { readonly silentMs: number; readonly longestMs: number } {
    const { sentMs, bytes } = this.#oldest as ProduceRequest
    return {
      silentMs: this.#client.runtime.clock.monotonic() - Math.max(sentMs, this.#turnMs),
      longestMs: this.#settings.requestTimeoutMs + ANSWER_GRACE_MS + (1000 * bytes) / BYTES_PER_SECOND_MIN,
    }
  }

  get #oldest(): ProduceRequest | undefined {
    const [oldest] = this.#requests.unanswered.values()
    return oldest
  }
}
