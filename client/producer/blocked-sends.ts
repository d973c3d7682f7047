/**
 * Holds sends whose records cannot be appended to a batch immediately, because topic metadata is missing or the buffer is full.
 *
 * Sends are queued per topic to preserve their order. The timeout of a send starts when `send` is called, not when the send reaches the
 * head of its queue. Sends that wait for the same condition therefore time out together.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { waitAtMost, BACKOFF_MAX_MS, untilAborted } from '../../protocol/retry.ts'
import { withinSizeLimit } from '../tracing/record-headers.ts'
import type { Accumulator } from './accumulator.ts'
import type { SendGroup } from './send-group.ts'
import type { EncodedRecord } from './record-encoding.ts'
import type { RecreatedTopics } from './recreated-topics.ts'
import type { ProducerSettings } from './settings.ts'

/** A send with records that have not been appended to a batch yet. */
export interface BlockedSend {
  readonly topic: string
  readonly records: readonly (EncodedRecord | Promise<EncodedRecord>)[]
  /** The index of the first record that has not been appended. */
  readonly from: number
  readonly group: SendGroup
  readonly signal: AbortSignal | undefined
}

export class BlockedSends {
  readonly #client: ClusterClient
  readonly #accumulator: Accumulator
  readonly #recreated: RecreatedTopics
  readonly #maxBlockMs: number
  /** For each topic, a promise that resolves when its last queued send has been appended or has failed. */
  readonly #queueTails = new Map<string, Promise<void>>()
  readonly #waiting = new Set<SendGroup>()
  #closed: TidemarkError | undefined

  constructor(client: ClusterClient, accumulator: Accumulator, recreated: RecreatedTopics, { maxBlockMs }: ProducerSettings) {
    this.#client = client
    this.#accumulator = accumulator
    this.#recreated = recreated
    this.#maxBlockMs = maxBlockMs
  }

  /**
   * Whether a new send to this topic must be queued: earlier sends are blocked, or the topic was recreated and its records are being
   * repartitioned.
   */
  mustWait(topic: string): boolean {
    const isQueued = this.#queueTails.size > 0 && this.#queueTails.has(topic)
    return isQueued || this.#recreated.held(topic) !== undefined
  }

  /** Queues a send behind the other sends to its topic. Errors are reported to its `group`. */
  add(send: BlockedSend): void {
    const { topic, group } = send
    const done = this.#wait(send, this.#queueTails.get(topic)).catch((caught: unknown) => group.failRest(TidemarkError.from(caught)))
    this.#queueTails.set(topic, done)
    this.#waiting.add(group)
    void done.then(() => {
      this.#waiting.delete(group)
      if (this.#queueTails.get(topic) === done) this.#queueTails.delete(topic)
    })
  }

  /** Resolves when the currently blocked sends (to one topic, or all) have been appended or have failed. */
  async drained(topic?: string): Promise<void> {
    await (topic === undefined ? Promise.all(this.#queueTails.values()) : this.#queueTails.get(topic))
  }

  /** Fails all blocked sends. */
  close(error: TidemarkError): void {
    this.#closed = error
    for (const group of this.#waiting) group.failRest(error)
    this.#accumulator.buffer.close(error)
  }

  async #wait({ topic, records, from, group, signal }: BlockedSend, before: Promise<void> | undefined): Promise<void> {
    const { clock } = this.#client.runtime
    const { buffer } = this.#accumulator
    const recreated = this.#recreated
    let sinceMs = clock.monotonic()
    // Encoding and the metadata lookup start now but are awaited later, so suppress unhandled rejections.
    const encoded = Promise.all(records.map(async (record) => record))
    encoded.catch(() => {})
    const found = this.#client.lastKnownTopic(topic) === undefined ? this.#lookUp(topic, before !== undefined, signal) : undefined
    found?.catch(() => {})
    await before
    if (group.failure !== undefined) throw group.failure
    const known = this.#client.lastKnownTopic(topic) ?? (await (found ?? this.#lookUp(topic, false, signal)))
    const ready = (await untilAborted(encoded, signal)).map((record) => withinSizeLimit(record, known.maxMessageBytes))
    if (from === 0) await this.#validate(known, ready, sinceMs, signal)
    for (const [index, record] of ready.entries()) {
      if (index < from) continue
      await buffer.take(record.sizeBytes, sinceMs + this.#maxBlockMs - clock.monotonic(), signal)
      try {
        for (let held = recreated.held(topic); held !== undefined && this.#closed === undefined; held = recreated.held(topic))
          await untilAborted(held, signal)
        const failure = this.#closed ?? group.failure
        if (failure !== undefined) throw failure
        this.#accumulator.append(this.#client.lastKnownTopic(topic) ?? known, record, group, index)
      } catch (error) {
        buffer.release(record.sizeBytes)
        throw error
      }
      // Restart the timeout after each record. It limits the time without progress, not the duration of a large send.
      sinceMs = clock.monotonic()
    }
  }

  /**
   * Throws if a record is too large or specifies a partition that does not exist. Before rejecting a record, tries to refresh the metadata,
   * because the partition count or size limit may have increased.
   */
  async #validate(known: TopicInfo, records: readonly EncodedRecord[], calledMs: number, signal: AbortSignal | undefined): Promise<void> {
    const client = this.#client
    const { clock, timers } = client.runtime
    const findError = (): TidemarkError | undefined => {
      const info = client.lastKnownTopic(known.name) ?? known
      return records
        .values()
        .map((record) => this.#accumulator.validate(info, record))
        .find((error) => error !== undefined)
    }
    if (findError() === undefined) return
    const remainingMs = Math.max(0, calledMs + client.requestTimeoutMs - clock.monotonic())
    const refreshed = Promise.resolve(client.topicSince(known.name, calledMs))
    await waitAtMost(timers, remainingMs, untilAborted(refreshed, signal)).catch(() => {})
    const confirmedError = findError()
    if (confirmedError !== undefined) throw confirmedError
  }

  /** Fetches the topic's metadata, waiting up to the request timeout from now. */
  async #lookUp(topic: string, isQueuedBehindOthers: boolean, signal: AbortSignal | undefined): Promise<TopicInfo> {
    const client = this.#client
    const { clock, timers } = client.runtime
    const untilMs = clock.monotonic() + client.requestTimeoutMs
    try {
      return client.knownTopic(topic) ?? (await untilAborted(client.refresh(topic, true), signal))
    } catch (caught) {
      const error = TidemarkError.from(caught)
      const remainingMs = untilMs - clock.monotonic()
      // This send may have joined an earlier send's metadata request, which times out sooner. Retry for the rest of this send's own
      // timeout.
      if (!isQueuedBehindOthers || !error.retriable || remainingMs < BACKOFF_MAX_MS) throw error
      await waitAtMost(timers, remainingMs, untilAborted(client.refresh(topic, true), signal))
      const info = client.lastKnownTopic(topic)
      if (info === undefined) throw error
      return info
    }
  }
}
