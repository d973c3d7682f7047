/** The path from encoded records to acknowledged batches. A producer has one pipeline, and so does each attempt of a transaction. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { withinSizeLimit } from '../tracing/record-headers.ts'
import type { OutgoingRecord } from '../types.ts'
import { Accumulator, type AccumulatorEvents } from './accumulator.ts'
import { BlockedSends } from './blocked-sends.ts'
import type { DelayStaging } from './delayed-records.ts'
import { type EncodedRecord, isEncoded, withOwnBytes } from './record-encoding.ts'
import { RecreatedTopics } from './recreated-topics.ts'
import type { SendGroup } from './send-group.ts'
import { Sender, type SenderOverrides } from './sender.ts'
import type { ProducerSettings } from './settings.ts'

export interface PipelineOverrides extends SenderOverrides {
  /** Set in a transaction. */
  readonly staging?: DelayStaging
}

export class Pipeline {
  readonly accumulator: Accumulator
  readonly recreated: RecreatedTopics
  readonly blocked: BlockedSends
  readonly sender: Sender
  readonly #client: ClusterClient

  constructor(client: ClusterClient, settings: ProducerSettings, lost: AccumulatorEvents['lost'], overrides: PipelineOverrides = {}) {
    this.#client = client
    this.accumulator = new Accumulator(
      client,
      settings,
      {
        opened: (queue) => this.sender.wake(queue),
        lost,
        dropped: (topics) => {
          this.recreated.forget(topics)
          this.sender.renewProducerId()
        },
      },
      overrides.staging,
    )
    this.recreated = new RecreatedTopics(client, this.accumulator)
    this.blocked = new BlockedSends(client, this.accumulator, this.recreated, settings)
    this.sender = new Sender(client, this.accumulator, this.recreated, settings, overrides)
  }

  /**
   * Appends the records to batches if possible, and otherwise queues them as a blocked send. `given` are the application's records, if
   * `encoded` may still share buffers with them.
   */
  submit<K, V>(
    topic: string,
    encoded: readonly (EncodedRecord | Promise<EncodedRecord>)[],
    group: SendGroup,
    signal?: AbortSignal,
    given?: readonly OutgoingRecord<K, V>[],
  ): void {
    const info = this.#client.lastKnownTopic(topic)
    const from =
      info !== undefined && !this.blocked.mustWait(topic) && encoded.every(isEncoded) ? this.#appendFitting(info, encoded, group) : 0
    if (from < encoded.length) this.blocked.add({ topic, records: given ? withOwnBytes(encoded, given) : encoded, from, group, signal })
  }

  /** Appends one record to a batch. Returns false if the record must wait or is invalid; `submit` handles those cases. */
  tryAppend(topic: string, record: EncodedRecord, group: SendGroup): boolean {
    const { accumulator } = this
    const info = this.#client.lastKnownTopic(topic)
    if (info === undefined || this.blocked.mustWait(topic) || accumulator.validate(info, record) !== undefined) return false
    if (!accumulator.buffer.tryTake(record.sizeBytes)) return false
    accumulator.append(info, record, group, 0)
    return true
  }

  /** Fails the records in batches with `unacknowledged`, and blocked sends with `unsent`. */
  close(unacknowledged: TidemarkError, unsent: TidemarkError = unacknowledged): void {
    this.sender.close(unacknowledged)
    this.accumulator.close(unacknowledged)
    this.blocked.close(unsent)
    this.recreated.close()
  }

  /**
   * Appends as many records as fit in the buffer, and returns their number. Appends none if any record is invalid according to the cached
   * metadata; `BlockedSends` then checks again with fresh metadata.
   */
  #appendFitting(info: TopicInfo, encoded: readonly EncodedRecord[], group: SendGroup): number {
    if (encoded.some((record) => this.accumulator.validate(info, record) !== undefined)) return 0
    for (const [index, traced] of encoded.entries()) {
      const record = withinSizeLimit(traced, info.maxMessageBytes)
      if (!this.accumulator.buffer.tryTake(record.sizeBytes)) return index
      this.accumulator.append(info, record, group, index)
    }
    return encoded.length
  }
}
