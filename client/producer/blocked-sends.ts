/**
 * Sends that cannot put their records into batches at once: the topic is not known yet, a codec is still loading, or the buffer is full.
 *
 * Sends to one topic wait in line, so that records keep the order of the calls. How long a send may wait counts from its call, not from its
 * turn: sends that wait for the same thing time out together, not one after the other.
 */
import { loadCodec } from '../../protocol/compression.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { atMost, BACKOFF_MAX_MS, untilAborted } from '../../protocol/retry.ts'
import type { Accumulator } from './accumulator.ts'
import type { SendGroup } from './send-group.ts'
import type { EncodedRecord } from './record-encoding.ts'
import type { RecreatedTopics } from './recreated-topics.ts'
import type { ProducerSettings } from './settings.ts'

/** The records of one send that are in no batch yet. */
export interface BlockedSend {
  readonly topic: string
  readonly records: readonly (EncodedRecord | Promise<EncodedRecord>)[]
  /** Index of the first record that is in no batch. */
  readonly from: number
  readonly group: SendGroup
  readonly signal: AbortSignal | undefined
}

export class BlockedSends {
  readonly #client: ClusterClient
  readonly #accumulator: Accumulator
  readonly #recreated: RecreatedTopics
  readonly #maxBlockMs: number
  #codecLoading: Promise<unknown> | undefined
  /** By topic, the end of its line: resolves when everybody in it has left. */
  readonly #lines = new Map<string, Promise<void>>()
  readonly #waiting = new Set<SendGroup>()
  #closed: TidemarkError | undefined

  constructor(client: ClusterClient, accumulator: Accumulator, recreated: RecreatedTopics, { maxBlockMs, compression }: ProducerSettings) {
    this.#client = client
    this.#accumulator = accumulator
    this.#recreated = recreated
    this.#maxBlockMs = maxBlockMs
    if (compression !== 'none') this.#codecLoading = loadCodec(compression).finally(() => (this.#codecLoading = undefined))
    this.#codecLoading?.catch(() => {})
  }

  /** Whether a send to this topic has to wait, if only because others do. */
  mustWait(topic: string): boolean {
    return this.#codecLoading !== undefined || this.#lines.has(topic) || this.#recreated.held(topic) !== undefined
  }

  /** Waits behind the other sends to the topic. The group is told what becomes of it. */
  add(send: BlockedSend): void {
    const { topic, group } = send
    const left = this.#wait(send, this.#lines.get(topic)).catch((caught: unknown) => group.failRest(TidemarkError.from(caught)))
    this.#lines.set(topic, left)
    this.#waiting.add(group)
    void left.then(() => {
      this.#waiting.delete(group)
      if (this.#lines.get(topic) === left) this.#lines.delete(topic)
    })
  }

  /** Resolves when records can be compressed; undefined: they can, or need not be. */
  get codecLoading(): Promise<unknown> | undefined {
    return this.#codecLoading
  }

  /** Resolves when the sends that wait now, to one topic or to all, have their records in batches or have failed. */
  async passed(topic?: string): Promise<void> {
    await (topic === undefined ? Promise.all(this.#lines.values()) : this.#lines.get(topic))
  }

  /** Fails all sends that wait. */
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
    // Encoding and looking up the topic begin now and are awaited in turn. Until then their failures must not count as unhandled.
    const encoded = Promise.all(records.map(async (record) => record))
    encoded.catch(() => {})
    const found = this.#client.lastKnownTopic(topic) === undefined ? this.#lookUp(topic, before !== undefined, signal) : undefined
    found?.catch(() => {})
    await before
    if (group.failure !== undefined) throw group.failure
    const known = this.#client.lastKnownTopic(topic) ?? (await (found ?? this.#lookUp(topic, false, signal)))
    await this.#codecLoading
    const ready = await untilAborted(encoded, signal)
    if (from === 0) await this.#check(known, ready, sinceMs, signal)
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
      // The last of many records may wait long for its turn. Only the time without any progress is limited.
      sinceMs = clock.monotonic()
    }
  }

  /**
   * Throws what is wrong with a record. The topic may have grown, or may allow larger records, since the client last asked for it. So a
   * record is only refused after asking again, unless no node answers.
   */
  async #check(known: TopicInfo, records: readonly EncodedRecord[], calledMs: number, signal: AbortSignal | undefined): Promise<void> {
    const client = this.#client
    const { clock, timers } = client.runtime
    const refusal = (): TidemarkError | undefined => {
      const info = client.lastKnownTopic(known.name) ?? known
      return records
        .values()
        .map((record) => this.#accumulator.refusalOf(info, record))
        .find((error) => error !== undefined)
    }
    if (refusal() === undefined) return
    const leftMs = Math.max(0, calledMs + client.requestTimeoutMs - clock.monotonic())
    const asked = Promise.resolve(client.topicSince(known.name, calledMs))
    await atMost(timers, leftMs, untilAborted(asked, signal)).catch(() => {})
    const certain = refusal()
    if (certain !== undefined) throw certain
  }

  /** Asks for the topic, for as long as a request may take from now on. */
  async #lookUp(topic: string, isBehind: boolean, signal: AbortSignal | undefined): Promise<TopicInfo> {
    const client = this.#client
    const { clock, timers } = client.runtime
    const untilMs = clock.monotonic() + client.requestTimeoutMs
    try {
      return client.knownTopic(topic) ?? (await untilAborted(client.refresh(topic, true), signal))
    } catch (caught) {
      const error = TidemarkError.from(caught)
      const leftMs = untilMs - clock.monotonic()
      // Requests for the same topic are joined: this may have been the request of an earlier send, which timed out sooner.
      if (!isBehind || !error.retriable || leftMs < BACKOFF_MAX_MS) throw error
      await atMost(timers, leftMs, untilAborted(client.refresh(topic, true), signal))
      const info = client.lastKnownTopic(topic)
      if (info === undefined) throw error
      return info
    }
  }
}
