/** Defines a workflow, and encodes its values. */
import { TidemarkError } from '../../protocol/errors.ts'
import { checkName, checkValueSize, topicOfWorkflow } from '../../protocol/workflows/runs.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import { argumentError, checkNames, isObject, showNumber } from '../arguments.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import { decodeField, encodeField, isSchemaMissing } from '../serialization.ts'
import {
  type Codec,
  codecKind,
  type CodecLike,
  codecOf,
  type CodecOption,
  json,
  type ReadBy,
  type TopicRef,
  topic,
  type WrittenBy,
} from '../topic.ts'

/** The codec of each event, by name. */
export type EventCodecs = Readonly<Record<string, CodecOption>>

/** The options of `workflow`. */
export interface WorkflowOptions<Input extends CodecOption, Result extends CodecOption, Events extends EventCodecs> {
  /** The codec of a run's input. Default `json()`. */
  readonly input?: Input
  /** The codec of a run's result. Default `json()`. */
  readonly result?: Result
  /** The events with which a run can be signalled. Default: none. */
  readonly events?: Events
  /** A run keeps the version with which it was started, and only the workers of that version get it. Default 1. */
  readonly version?: number
}

/** A workflow, created by `workflow`. Its type parameters are its codecs. */
export interface Workflow<
  Input extends CodecOption = CodecOption,
  Result extends CodecOption = CodecOption,
  Events extends EventCodecs = EventCodecs,
> extends Required<WorkflowOptions<Input, Result, Events>> {
  /** The name of the workflow. */
  readonly name: string
  /** The topic `workflow.NAME`. Each record that is written to it, for example by a schedule, starts a run. */
  readonly topic: TopicRef<Buffer, ReadBy<Input>, Buffer, WrittenBy<Input>>
}

const KNOWN: KnownOptions<WorkflowOptions<CodecOption, CodecOption, EventCodecs>> = {
  input: true,
  result: true,
  events: true,
  version: true,
}

export const JSON_CODEC: Codec<unknown> = json()

/** Defines a workflow from its name and its codecs. This changes nothing in the cluster. */
export function workflow<
  Input extends CodecOption = Codec<unknown>,
  Result extends CodecOption = Codec<unknown>,
  Events extends EventCodecs = Record<never, never>,
>(name: string, options: WorkflowOptions<Input, Result, Events> = {}): Workflow<Input, Result, Events> {
  checkNames({ name })
  checkKnown(options, KNOWN, `workflow ${name}`)
  const { input = JSON_CODEC as Input, result = JSON_CODEC as Result, events = {} as Events, version = 1 } = options
  if (!isObject(events) || Array.isArray(events)) throw argumentError(`the events of workflow ${name}`, events, 'an object of codecs')
  for (const event of Object.keys(events)) checkName(event, 'the name of an event', 'USAGE')
  for (const [part, codec] of [...Object.entries({ input, result }), ...Object.entries(events)])
    checkCodec(codec, `the ${part} of workflow ${name}`)
  return { name, input, result, events, version: checkVersion(version), topic: topic(topicOfWorkflow(name), { value: input }) }
}

export function checkVersion(version: number): number {
  if (Number.isInteger(version) && version >= 1 && version < 2 ** 32) return version
  throw new TidemarkError('USAGE', `version is ${showNumber(version)}, expected a whole number from 1`)
}

export function checkCodec(codec: unknown, subject: string): void {
  const { encode, decode } = (codec ?? {}) as Partial<Codec<unknown>>
  if (codec !== 'string' && codec !== 'bytes' && (typeof encode !== 'function' || typeof decode !== 'function'))
    throw argumentError(`the codec for ${subject}`, codec, "json(), 'string', 'bytes', or an object with encode and decode")
}

/** Encodes and decodes one kind of value of a workflow. Its errors name the value. */
export class Values {
  readonly #client: ClusterClient
  readonly #codec: Codec<unknown>
  readonly #topic: string

  /** A codec with a schema registers it for the values of `topicName`. */
  constructor(client: ClusterClient, codec: CodecOption, topicName: string) {
    this.#client = client
    this.#codec = codecOf(codec as CodecLike<unknown>)
    this.#topic = topicName
  }

  /** Undefined is stored as no value. Rejects unless the codec can read the value back. */
  async encode(value: unknown, subject: string): Promise<Buffer | undefined> {
    if (value === undefined) return undefined
    const codec = this.#codec
    let bytes: Buffer | null
    try {
      bytes = await (value === null ? codec.encode(value) : encodeField(codec, value, this.#client, this.#topic, 'value'))
      if (codecKind(codec) === 'custom') await this.#decode(Buffer.from(bytes as Buffer))
      // The application may reuse its buffer.
      if (codecKind(codec) === 'bytes') bytes = Buffer.from(bytes as Buffer)
    } catch (error) {
      throw failure(error, `${subject} cannot be stored`)
    }
    checkValueSize(bytes as Buffer, subject)
    return bytes as Buffer
  }

  async decode(bytes: Buffer | undefined, subject: string): Promise<unknown> {
    try {
      // The application may change a buffer that the codec passes through.
      return bytes && (await this.#decode(codecKind(this.#codec) === 'json' ? bytes : Buffer.from(bytes)))
    } catch (error) {
      throw failure(error, `${subject} cannot be decoded`)
    }
  }

  #decode(bytes: Buffer): unknown {
    return decodeField(this.#codec, bytes, this.#client, this.#topic, 0, { offset: 0 }, 'value')
  }
}

function failure(error: unknown, problem: string): unknown {
  if (isSchemaMissing(error)) return error
  const cause = TidemarkError.is(error) ? (error.cause ?? error) : error
  return new TidemarkError('SERIALIZATION_FAILED', `${problem}: ${thrownMessage(cause)}`, { cause, outcome: 'failed' })
}
