/** Converts the arguments of an outbox's writes to rows. It makes every check that needs no cluster, while the application can roll back. */
import { TidemarkError } from '../../protocol/errors.ts'
import { checkJobOptions } from '../../protocol/jobs/job-options.ts'
import { checkName, checkValueSize } from '../../protocol/workflows/runs.ts'
import type { Clock } from '../../runtime/runtime.ts'
import { argumentError, isObject } from '../arguments.ts'
import { checkKnown } from '../known-options.ts'
import { checkRecords } from '../producer/record-checks.ts'
import { type EncodedRecord, encodeRecord, isMany } from '../producer/record-encoding.ts'
import type { AddOptions } from '../queue/add-types.ts'
import { ADDERS, checkAddOptions } from '../queue/job-adder.ts'
import { encodeField } from '../serialization.ts'
import { type Codec, type CodecLike, type CodecOption, codecOf, refOf, type TopicRef, type WrittenTopic } from '../topic.ts'
import type { OutgoingRecord } from '../types.ts'
import type { Workflow } from '../workflow/definition.ts'
import type { SignalOptions, StartOptions } from '../workflow/types.ts'
import type { NewRow } from './table.ts'
import type { OutboxOptions, OutboxQueue } from './types.ts'

/** A promise only if a codec is asynchronous. */
export type PendingRow = NewRow | Promise<NewRow>

type AnyRecord = OutgoingRecord<unknown, unknown>

export class RowEncoder {
  readonly #client: object | undefined
  readonly #clock: Clock

  constructor({ tm }: OutboxOptions, clock: Clock) {
    this.#clock = clock
    this.#client = tm && Reflect.get(tm, Symbol.for('tidemark.client'))
  }

  records(topic: WrittenTopic<unknown, unknown>, records: AnyRecord | readonly AnyRecord[]): PendingRow[] {
    const ref = refOf(topic)
    checkRecords(ref, records)
    return (isMany(records) ? records : [records]).map((record) => {
      const { timestamp, delay, deliverAt } = record
      return this.#record('record', ref, record, { timestamp, delay, deliverAt })
    })
  }

  job(queue: object, value: unknown, options: AddOptions = {}): PendingRow {
    const { topic, group } = ADDERS.get(queue)?.target ?? ((queue ?? {}) as Partial<OutboxQueue<unknown, unknown>>)
    if (topic === undefined || typeof group !== 'string')
      throw argumentError('the queue', queue, 'a queue from tm.queue(), or { topic, group }')
    checkAddOptions(options)
    const { key, headers, partition, signal: _, ...rest } = options
    const [ref, record] = [refOf(topic), { key, value, headers, partition } as AnyRecord]
    checkJobOptions(rest, { topic: ref.name, group }, this.#clock.now())
    checkRecords(ref, record)
    return this.#record('job', ref, record, { ...rest, group })
  }

  start(workflow: Workflow, input: unknown, options: StartOptions = {}): PendingRow {
    checkWorkflow(workflow)
    checkKnown(options, { id: true }, 'start')
    const key = options.id === undefined ? null : idOf(options.id)
    const { topic, version } = workflow
    const row = { kind: 'start', topic: topic.name, key, options: JSON.stringify({ version }) }
    return then(this.#value(workflow.input, input, topic.name), (value) => ({ ...row, value }))
  }

  signal(workflow: Workflow, id: string, event: string, value: unknown, options: SignalOptions<unknown> = {}): PendingRow {
    checkWorkflow(workflow)
    checkKnown(options, { dedupe: true, start: true }, 'signal')
    const { name, topic, version, events } = workflow
    const { dedupe, start } = options
    if (!Object.hasOwn(events, event)) throw new TidemarkError('USAGE', `workflow ${name} has no event ${event}`)
    if (dedupe !== undefined) checkName(dedupe, 'dedupe', 'USAGE')
    if (start !== undefined) checkKnown(start, { input: true }, 'the start option of signal')
    const row = { kind: 'signal', topic: topic.name, key: idOf(id) }
    return then(this.#value(events[event] as CodecOption, value, `${topic.name}.${event}`), (bytes) =>
      then(this.#value(workflow.input, start?.input, topic.name), (input) => ({
        ...row,
        value: bytes,
        options: JSON.stringify({ version, event, dedupe, start: start && { input: input && textOf(input) } }),
      })),
    )
  }

  #record(kind: string, ref: TopicRef<unknown, unknown, never, never>, record: AnyRecord, options: object): PendingRow {
    const client = this.#clientFor(ref.name, ref.key, ref.value)
    const encoded = encodeRecord(client, ref as TopicRef<unknown, unknown>, record, this.#clock.now())
    return then(encoded, ({ key, value, headers, partition }: EncodedRecord) => {
      const pairs = headers.length === 0 ? undefined : headers.map(([name, bytes]) => [name, bytes && textOf(bytes)])
      const text = JSON.stringify({ ...options, partition, headers: pairs })
      return { kind, topic: ref.name, key, value, options: text === '{}' ? null : text }
    })
  }

  /** As in a run's journal, undefined is no value, and null is a value. */
  #value(option: CodecOption, value: unknown, topic: string): Buffer | null | Promise<Buffer | null> {
    const codec = codecOf(option as CodecLike<unknown>)
    const encoded = value === null ? codec.encode(null) : encodeField(codec, value, this.#clientFor(topic, codec), topic, 'value')
    return then(encoded, (bytes) => {
      checkValueSize(bytes ?? undefined, `a value for ${topic}`)
      return bytes
    })
  }

  #clientFor(topic: string, ...codecs: readonly Codec<unknown, never>[]): object {
    if (this.#client !== undefined || !codecs.some((codec) => 'usesContext' in codec)) return this.#client ?? this
    throw new TidemarkError('USAGE', `a codec of ${topic} looks up its schema in the cluster; create the outbox with the option tm`)
  }
}

function checkWorkflow(workflow: Workflow): void {
  if (!isObject(workflow?.events)) throw argumentError('the workflow', workflow, 'a definition from workflow()')
}

function idOf(id: string): Buffer {
  return Buffer.from(checkName(id, 'the id of a run', 'USAGE'))
}

/** How `options` holds bytes. */
function textOf(bytes: Buffer): string | { readonly base64: string } {
  const text = bytes.toString()
  return Buffer.from(text).equals(bytes) ? text : { base64: bytes.toString('base64') }
}

function then<A, B>(value: A | Promise<A>, next: (value: A) => B | Promise<B>): B | Promise<B> {
  return value instanceof Promise ? value.then(next) : next(value)
}
