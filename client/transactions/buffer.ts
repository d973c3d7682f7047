/** Implements `Transaction`: keeps encoded records and acknowledgements in memory until they are committed. */
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import type { RunMessage } from '../../protocol/gen/tidemark/v1/workflows.ts'
import type { HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { parseDuration } from '../../protocol/text/units.ts'
import type { ClusterClient } from '../cluster-client.ts'
import type { MessageBatch } from '../consumer/messages.ts'
import { type EncodedRecord, encodeRecord, headerEntries, isEncoded, isMany, withOwnBytes } from '../producer/record-encoding.ts'
import type { AddOptions } from '../queue/add-types.ts'
import { ADDERS } from '../queue/job-adder.ts'
import { refOf, type WrittenTopic } from '../topic.ts'
import type { Message, OutgoingRecord } from '../types.ts'
import { type Messages, messagesOf } from '../workflow/messages.ts'
import type { SignalOptions, StartOptions } from '../workflow/types.ts'
import { type Enlistable, isEnlistable } from './enlistment.ts'
import type { Transaction } from './types.ts'
import { checkRecords, RECORD_FIELD_HINTS } from '../producer/record-checks.ts'
import { checkKnown } from '../known-options.ts'

/** The approximate memory use of a buffered record's objects. Without it, the limit would not bound a buffer of tiny records. */
const RECORD_OBJECT_BYTES = 256

/** Once records are being sent ahead, the buffer is emptied whenever it exceeds this size. */
const SEND_AHEAD_BYTES = 1024 * 1024

const DONE = Promise.resolve()

/** Records by topic, each list in the order of the sends. */
export type TopicRecords = ReadonlyMap<string, readonly EncodedRecord[]>

/** Takes over the records of a full buffer. Resolves when it can take more. */
export type SendAhead = (records: TopicRecords) => Promise<void>

/** What the records that are sent without a delay inherit from the input of a processor. */
export interface Derivation {
  readonly timeMs: number
  readonly header: HeaderEntry
}

export class TransactionBuffer implements Transaction {
  derivation: Derivation | undefined
  readonly #client: ClusterClient
  readonly #sendAhead: SendAhead | undefined
  readonly #acknowledged: Enlistable[] = []
  #records = new Map<string, EncodedRecord[]>()
  #sizeBytes = 0
  #limitBytes: number
  /** Resolves when all sends so far have been added or have failed. Undefined if none is pending. */
  #pending: Promise<void> | undefined
  #failure: TidemarkError | undefined
  #isClosed = false
  #jobIds: Map<string, string> | undefined
  #deliveryTimeoutMs: number | undefined

  /** Without `sendAhead`, exceeding `limitBytes` fails the transaction. */
  constructor(client: ClusterClient, limitBytes: number, sendAhead?: SendAhead) {
    this.#client = client
    this.#limitBytes = limitBytes
    this.#sendAhead = sendAhead
  }

  get records(): TopicRecords {
    return this.#records
  }

  /** Kept after a failure, so that consumers can tell which messages have failed. */
  get acknowledged(): readonly Enlistable[] {
    return this.#acknowledged
  }

  /** The approximate memory use of the records. */
  get sizeBytes(): number {
    return this.#sizeBytes
  }

  /** The shortest `deliveryTimeout` of the queues to which jobs were added. */
  get deliveryTimeoutMs(): number | undefined {
    return this.#deliveryTimeoutMs
  }

  get isEmpty(): boolean {
    return this.#records.size === 0 && this.#acknowledged.length === 0
  }

  /** Calls `work`, closes the buffer, and waits for the sends that were not awaited. Rejects if `work` or any use of the buffer failed. */
  async fill<Result>(work: (tx: Transaction) => Result | PromiseLike<Result>): Promise<Result> {
    let result: Result
    try {
      result = await work(this)
    } catch (error) {
      this.discard()
      throw error
    }
    this.#isClosed = true
    if (this.#pending !== undefined) await this.#pending
    if (this.#failure !== undefined) throw this.#failure
    return result
  }

  /** Closes the buffer and drops its content. A `fill` that is still running rejects when its function returns. */
  discard(): void {
    this.#isClosed = true
    this.#fail(closedError())
  }

  send<K, V>(topic: WrittenTopic<K, V>, records: OutgoingRecord<K, V> | readonly OutgoingRecord<K, V>[], options?: object): Promise<void> {
    if (this.#isClosed) return Promise.reject(closedError())
    try {
      if (this.#failure !== undefined) throw this.#failure
      const ref = refOf(topic)
      checkRecords(ref, records)
      if (options !== undefined) checkKnown(options, {}, 'tx.send', RECORD_FIELD_HINTS)
      const nowMs = this.#client.runtime.clock.now()
      const { derivation } = this
      const listed = isMany(records) ? records : [records]
      const given = derivation === undefined ? listed : listed.map((record) => derived(record, derivation, nowMs))
      const encoded = withOwnBytes(
        given.map((record) => encodeRecord(this.#client, ref, record, nowMs)),
        given,
      )
      return this.#submitTraced(ref.name, encoded)
    } catch (error) {
      return this.#track(Promise.reject(this.#fail(error)))
    }
  }

  add(queue: object, value: unknown, options: AddOptions = {}, ...extra: unknown[]): Promise<string> {
    if (this.#isClosed) return Promise.reject(closedError())
    const added = this.#addJob(queue, value, options, extra)
    // The result may be ignored, because `fill` also reports its rejection.
    added.catch(() => {})
    return added
  }

  async #addJob(queue: object, value: unknown, options: AddOptions, extra: readonly unknown[]): Promise<string> {
    try {
      if (this.#failure !== undefined) throw this.#failure
      const adder = ADDERS.get(queue)
      if (adder === undefined) throw new TidemarkError('USAGE', 'the first argument of tx.add must be a queue from tm.queue()')
      this.#jobIds ??= new Map()
      const { topic, built, deliveryTimeout } = adder.forTransaction(value, options, extra, this.#jobIds)
      if (deliveryTimeout !== undefined)
        this.#deliveryTimeoutMs = Math.min(
          parseDuration(deliveryTimeout, 'deliveryTimeout'),
          this.#deliveryTimeoutMs ?? Number.POSITIVE_INFINITY,
        )
      await this.#submitTraced(topic, [built.then(({ record }) => record)])
      const { id, generatedId } = await built
      if (generatedId !== undefined) this.#jobIds.set(id, generatedId).set(generatedId, generatedId)
      return id
    } catch (error) {
      throw this.#fail(error)
    }
  }

  start(workflow: object, input: unknown, options: StartOptions = {}): Promise<string> {
    return this.#addMessage(workflow, 'tx.start', (messages) => messages.start(input, options))
  }

  signal(workflow: object, id: string, event: string, value: unknown, options: SignalOptions<unknown> = {}): Promise<void> {
    const added = this.#addMessage(workflow, 'tx.signal', (messages) => messages.signal(id, event, value, options)).then(() => {})
    added.catch(() => {})
    return added
  }

  /** Adds a start or a signal after the earlier ones, and resolves with the id of its run. The result may be ignored, as for `send`. */
  #addMessage(workflow: object, call: string, build: (messages: Messages) => Promise<RunMessage>): Promise<string> {
    if (this.#isClosed) return Promise.reject(closedError())
    let id = ''
    const add = async (earlier: Promise<void> | undefined): Promise<void> => {
      const messages = messagesOf(workflow, call)
      const [message] = await Promise.all([build(messages), earlier])
      if (this.#failure !== undefined) throw this.#failure
      id = message.id
      this.#acknowledged.push(messages.calls.enlistable(message))
    }
    const added = this.#track(add(this.#pending)).then(() => id)
    added.catch(() => {})
    return added
  }

  #submitTraced(topic: string, encoded: readonly (EncodedRecord | Promise<EncodedRecord>)[]): Promise<void> {
    const { tracing } = this.#client
    if (!tracing.tracesSends) return this.#submit(topic, encoded)
    const { operation, records: traced } = tracing.startSend(topic, encoded)
    const submitted = operation.announce(() => this.#submit(topic, traced))
    operation.follow(submitted).catch(() => {})
    return submitted
  }

  /** Adds the records after those of all earlier sends. Never throws. */
  #submit(topic: string, encoded: readonly (EncodedRecord | Promise<EncodedRecord>)[]): Promise<void> {
    try {
      const added = this.#pending === undefined && encoded.every(isEncoded) ? this.#add(topic, encoded) : this.#addLater(topic, encoded)
      return added === undefined ? DONE : this.#track(added)
    } catch (error) {
      return this.#track(Promise.reject(this.#fail(error)))
    }
  }

  ack(message: Message<unknown, unknown> | MessageBatch<unknown, unknown>): void {
    if (this.#isClosed) throw closedError()
    if (this.#failure !== undefined) throw this.#failure
    if (!isEnlistable(message))
      throw this.#fail(
        new TidemarkError('USAGE', 'ack requires a message or batch from a consumer group or a job from a queue, not a copy of one'),
      )
    this.#acknowledged.push(message)
  }

  /** Returns a promise if the buffer is full and its records are being sent ahead. */
  #add(topic: string, encoded: readonly EncodedRecord[]): Promise<void> | undefined {
    if (encoded.length === 0) return undefined
    const records = this.#records.get(topic) ?? []
    this.#records.set(topic, records)
    for (const record of encoded) {
      records.push(record)
      this.#sizeBytes += record.sizeBytes + RECORD_OBJECT_BYTES
    }
    if (this.#sizeBytes <= this.#limitBytes) return undefined
    if (this.#sendAhead === undefined)
      throw new TidemarkError('LIMIT_EXCEEDED', `a handler can send at most ${this.#limitBytes} bytes in its transaction`)
    this.#limitBytes = Math.min(this.#limitBytes, SEND_AHEAD_BYTES)
    return this.#sendAhead(this.#takeRecords())
  }

  /** Adds the records when they are encoded and all earlier sends have been added. */
  async #addLater(topic: string, encoding: readonly (EncodedRecord | Promise<EncodedRecord>)[]): Promise<void> {
    const [encoded] = await Promise.all([Promise.all(encoding.map(async (record) => record)), this.#pending])
    if (this.#failure !== undefined) throw this.#failure
    await this.#add(
      topic,
      encoded.filter(({ isOmitted }) => isOmitted !== true),
    )
  }

  /** Makes `fill` and later sends wait for `added`. The result may be ignored, because `fill` also reports its rejection. */
  #track(added: Promise<void>): Promise<void> {
    const result = added.catch((error: unknown) => Promise.reject(this.#fail(error)))
    const settled = (): void => {
      if (this.#pending === pending) this.#pending = undefined
    }
    const pending = result.then(settled, settled)
    this.#pending = pending
    return result
  }

  /** Drops the content and records the failure, unless there was an earlier one. Returns the first failure. */
  #fail(error: unknown): TidemarkError {
    this.#takeRecords()
    return (this.#failure ??= withOutcome(TidemarkError.from(error), 'failed'))
  }

  #takeRecords(): TopicRecords {
    const records = this.#records
    this.#records = new Map()
    this.#sizeBytes = 0
    return records
  }
}

function derived<K, V>(record: OutgoingRecord<K, V>, { timeMs, header }: Derivation, nowMs: number): OutgoingRecord<K, V> {
  if (record.delay !== undefined || record.deliverAt !== undefined) return record
  const own = record.headers === undefined ? [] : headerEntries(record.headers).filter(([name]) => name !== header[0])
  return { ...record, timestamp: record.timestamp ?? Math.min(timeMs, nowMs), headers: [...own, header] }
}

function closedError(): TidemarkError {
  return new TidemarkError('CLOSED', 'the transaction has ended; tx can be used only until its function returns', { outcome: 'failed' })
}
