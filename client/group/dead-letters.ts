/**
 * Dead-letters records that a member of a consumer group cannot handle, so that the group can continue after them. A record counts as
 * handled only when its copy in the dead-letter topic is durable. If the member crashes between that write and the offset commit, the
 * record can be dead-lettered twice, unless both are part of one transaction.
 */
import {
  claimedHistory,
  createDeadLetterTopic,
  deadHeaders,
  deadLetterTopicOptions,
  deadLetterTopics,
  isRecordRefusal,
  type SourceTopic,
} from '../../protocol/jobs/dead-letters.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { backoffMs, sleep } from '../../protocol/retry.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { StoredMessage } from '../consumer/messages.ts'
import { claimedWorkOf } from '../offset-stores/claim.ts'
import { Producer } from '../producer/producer.ts'
import { reasonWithCauses, summaryOf } from '../reason.ts'
import { isSchemaMissing } from '../serialization.ts'
import { createTopic } from '../admin/topic-changes.ts'
import { metadataRequest } from '../topic-metadata.ts'
import type { Message, OutgoingRecord } from '../types.ts'
import type { GroupSession } from './session.ts'
import type { GroupHandler } from './types.ts'

type Session = Pick<GroupSession<unknown, unknown>, 'warnings' | 'isInterrupted' | 'assigned'>

/** The maximum backoff after the dead-letter topic has refused a letter. */
const RETRY_MAX_MS = 10_000

interface Destination {
  readonly name: string
  readonly partitionCount: number
}

interface AddressedLetter {
  readonly topic: string
  readonly record: OutgoingRecord<Buffer, Buffer>
}

export class DeadLetters {
  readonly #client: ClusterClient
  readonly #group: string
  readonly #session: Session
  readonly #producer: Producer
  /** The dead-letter topic of each source topic. */
  readonly #destinations = new Map<string, Promise<Destination>>()

  constructor(client: ClusterClient, group: string, session: Session) {
    this.#session = session
    this.#client = client
    this.#group = group
    this.#producer = new Producer(client)
  }

  /** Wraps the handler so that a failure dead-letters the record. */
  handlerOf<K, V>(handler: GroupHandler<K, V>): GroupHandler<K, V> {
    return async (message, context) => {
      try {
        await handler(message, context)
      } catch (error) {
        if (this.#session.isInterrupted(error, context.signal) || isSchemaMissing(error)) throw error
        const write = (): Promise<void> => this.write(error, message, context.signal)
        const claimed = claimedWorkOf(message)
        await (claimed === undefined ? write() : claimed.claim.deadLetter(claimed, error, write))
      }
    }
  }

  /**
   * Copies the message to its dead-letter topic. Resolves when the copy is durable. If the topic refuses the copy or was deleted, retries
   * until `signal` aborts. Stopping instead would repeat the letters of later records after every restart.
   */
  async write(error: unknown, message: Message<unknown, unknown>, signal = this.#signalOf(message)): Promise<void> {
    const { runtime, tracing, warnings } = this.#client
    const letter = this.#letterOf(error, message)
    for (let attempt = 1; ; attempt++) {
      const { topic, record } = await this.#addressed(letter, message)
      try {
        // A dead letter must have the headers of its original, so tracing must not add any.
        {
          await tracing.suppressed(() => this.#producer.send(topic, record))
          return
        }
      } catch (caught) {
        const refusal = TidemarkError.from(caught)
        const isDeleted = refusal.code === 'UNKNOWN_TOPIC' || refusal.code === 'UNKNOWN_TOPIC_ID'
        if (signal === undefined || !(isDeleted || refusal.code === 'BACKLOG_FULL' || isRecordRefusal(refusal))) throw caught
        if (isDeleted) this.#destinations.delete(message.topic)
        const problem = `${topic} refuses the dead letter of ${message.topic}-${message.partition} at offset ${message.offset}`
        // The first attempt may have failed because of another letter in its batch.
        if (attempt > 1)
          warnings.warn(
            'TIDEMARK_RETRYING',
            `group ${this.#group}`,
            `${problem}; retrying until its settings allow it: ${summaryOf(refusal)}`,
          )
      }
      await sleep(backoffMs(attempt, runtime.random, 0, RETRY_MAX_MS), runtime.timers, signal)
      // The producer checks the size of a record against the cached settings. A failure here shows again in the next attempt.
      await this.#client.refresh(topic).catch(() => {})
    }
  }

  /** Returns the message's dead-letter topic, which is created if necessary, and a copy with headers that describe the failure. */
  copyOf(error: unknown, message: Message<unknown, unknown>): Promise<AddressedLetter> {
    return this.#addressed(this.#letterOf(error, message), message)
  }

  close(): Promise<void> {
    return this.#producer.close()
  }

  #letterOf(error: unknown, message: Message<unknown, unknown>): OutgoingRecord<Buffer, Buffer> {
    const { topic, partition, offset, timestamp, rawKey, raw } = message
    this.#session.warnings.deadLettered(message, error)
    const death = {
      topic,
      partition,
      offset: Number(offset),
      group: this.#group,
      attempts: 1,
      reason: reasonWithCauses(error),
      timestampMs: timestamp,
    }
    const originalHeaders = StoredMessage.headersOf(message)
    // The dead-letter history in these headers is unverified. Nodes ignore history written by a client, and read it from the original
    // record instead.
    const headers = deadHeaders(originalHeaders, death, claimedHistory(originalHeaders))
    return { key: rawKey, value: raw, headers }
  }

  async #addressed(letter: OutgoingRecord<Buffer, Buffer>, { topic, partition }: Message<unknown, unknown>): Promise<AddressedLetter> {
    const { name, partitionCount } = await this.#destinationOf(topic)
    return { topic: name, record: { ...letter, partition: partition % partitionCount } }
  }

  /** The signal that aborts when the member loses the message's partition. Undefined if it has already lost it. */
  #signalOf({ topic, partition }: Message<unknown, unknown>): AbortSignal | undefined {
    return [...this.#session.assigned].find((one) => one.topic === topic && one.partition === partition)?.signal
  }

  #destinationOf(topic: string): Promise<Destination> {
    const destination = this.#destinations.get(topic) ?? this.#ensure(topic)
    this.#destinations.set(topic, destination)
    destination.catch(() => this.#destinations.delete(topic))
    return destination
  }

  /** Creates the dead-letter topic unless it exists. */
  async #ensure(topic: string): Promise<Destination> {
    const names = deadLetterTopics(topic, this.#group)
    // Check the candidate names one at a time. An ACL may cover only the first name, and an unnecessary request for the second would be
    // denied and appear in the audit log.
    for (const name of names) {
      const existing = await this.#describe(name)
      if (existing !== undefined) return { name, partitionCount: existing.partitions.length }
    }
    const source = await this.#describe(topic)
    if (source === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
    const name = await createDeadLetterTopic(names, (candidate) => createTopic(this.#client, candidate, deadLetterTopicOptions(source)))
    return { name, partitionCount: (await this.#client.refresh(name)).partitions.length }
  }

  async #describe(name: string): Promise<SourceTopic | undefined> {
    const [topic] = (await this.#client.call('describeTopics', metadataRequest([name]))).topics
    return topic?.error === undefined ? topic : undefined
  }
}
