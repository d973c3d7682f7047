/**
 * In-memory streams between test nodes. Messages are serialized, delayed and delivered in order. Each direction of a link can be cut
 * separately.
 */
import type { ReplicaChannel, ReplicaStream, ReplicaStreamEvents } from '../../../../broker/partitions/replication/replica-fetcher.ts'
import { ReplicaFetchRequest } from '../../../../protocol/gen/tidemark/v1/replica.ts'
import {
  decodeReplicaFetchResponse,
  encodeReplicaFetchResponse,
  type ReplicaFetchResponseMessage,
} from '../../../../protocol/grpc/replica-codec.ts'
import type { VirtualTime } from '../../../sim/virtual-time.ts'

/** Handles the replica fetch requests of one stream. */
export interface StreamHandler {
  handle(request: ReplicaFetchRequest, done: (response: ReplicaFetchResponseMessage) => void): { cancel(): void } | undefined
  close(): void
}

/** Accepts a stream on a node. */
export type Answerer = () => StreamHandler

export class MemoryNetwork {
  readonly #time: VirtualTime
  readonly #chance: () => number
  readonly #answerers = new Map<number, Answerer>()
  readonly #streams = new Set<MemoryStream>()
  /** Cut links, as `from>to`. */
  readonly #cut = new Set<string>()

  constructor(time: VirtualTime, chance: () => number) {
    this.#time = time
    this.#chance = chance
  }

  serve(nodeId: number, answerer: Answerer): void {
    this.#answerers.set(nodeId, answerer)
  }

  /** Removes the node and breaks its streams, which notifies their other ends. */
  drop(nodeId: number): void {
    this.#answerers.delete(nodeId)
    this.breakStreams(nodeId)
  }

  breakStreams(nodeId: number): void {
    for (const stream of [...this.#streams]) if (stream.from === nodeId || stream.to === nodeId) stream.breakOff()
  }

  cut(from: number, to: number): void {
    this.#cut.add(`${from}>${to}`)
  }

  heal(): void {
    this.#cut.clear()
  }

  channelOf(from: number): ReplicaChannel {
    return {
      open: (to, events) => {
        const stream = new MemoryStream(this, from, to, events)
        this.#streams.add(stream)
        if (!this.#answerers.has(to)) this.#time.after(1, () => stream.breakOff())
        return stream
      },
    }
  }

  // Methods used by streams.

  /** Calls `arrive` after a random delay, preserving the send order. Calls `lose` instead if the link is cut. */
  carry(from: number, to: number, earliestMs: number, arrive: () => void, lose: () => void): number {
    const atMs = Math.max(earliestMs, this.#time.nowMs + this.#chance() * 8)
    this.#time.after(atMs - this.#time.nowMs, () => {
      if (this.#cut.has(`${from}>${to}`)) lose()
      else arrive()
    })
    return atMs
  }

  answererOf(nodeId: number): Answerer | undefined {
    return this.#answerers.get(nodeId)
  }

  forget(stream: MemoryStream): void {
    this.#streams.delete(stream)
  }
}

class MemoryStream implements ReplicaStream {
  readonly from: number
  readonly to: number
  readonly #network: MemoryNetwork
  readonly #events: ReplicaStreamEvents
  readonly #inHand = new Set<{ cancel(): void }>()
  #handler: StreamHandler | undefined
  #requestAtMs = 0
  #answerAtMs = 0
  #isOver = false
  /** Set when a message is lost. No later message is delivered, and neither end is notified. */
  #isStuck = false
  readonly #lose = (): void => {
    this.#isStuck = true
  }

  constructor(network: MemoryNetwork, from: number, to: number, events: ReplicaStreamEvents) {
    this.#network = network
    this.from = from
    this.to = to
    this.#events = events
  }

  send(request: ReplicaFetchRequest): void {
    const bytes = ReplicaFetchRequest.encode(request).finish()
    const arrive = (): void => {
      const answerer = this.#network.answererOf(this.to)
      if (this.#isOver || this.#isStuck || answerer === undefined) return
      this.#handler ??= answerer()
      const fetch = this.#handler.handle(ReplicaFetchRequest.decode(bytes), (response) => this.#answer(response))
      if (fetch !== undefined) this.#inHand.add(fetch)
    }
    this.#requestAtMs = this.#network.carry(this.from, this.to, this.#requestAtMs, arrive, this.#lose)
  }

  close(): void {
    this.#isOver = true
    for (const fetch of this.#inHand) fetch.cancel()
    this.#inHand.clear()
    this.#handler?.close()
    this.#network.forget(this)
  }

  breakOff(): void {
    if (this.#isOver) return
    this.close()
    this.#events.broken(new Error('the other end is gone'))
  }

  #answer(response: ReplicaFetchResponseMessage): void {
    const message = encodeReplicaFetchResponse(response)
    const bytes = Buffer.alloc(message.length)
    message.copy(bytes)
    const arrive = (): void => {
      if (!this.#isOver && !this.#isStuck) this.#events.received(decodeReplicaFetchResponse(bytes))
    }
    this.#answerAtMs = this.#network.carry(this.to, this.from, this.#answerAtMs, arrive, this.#lose)
  }
}
