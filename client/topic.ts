/** Typed topics: a topic name together with codecs for its keys and values. */
import { TidemarkError } from '../protocol/errors.ts'
import { thrownMessage } from '../runtime/identity.ts'
import { checkKnown } from './known-options.ts'
import { parseLossless, stringifyLossless, survivesJson } from './lossless-json.ts'
import { argumentError, describeType } from './arguments.ts'
import { parseJson, stringifyJson } from './plain-json.ts'
import { decodeText, encodeText } from './text.ts'

/**
 * Serializes and deserializes keys or values. The produced type (`Written`) can differ from the consumed type (`T`). Both methods can be
 * asynchronous. An exception is reported as `SERIALIZATION_FAILED`.
 */
export interface Codec<T, Written = T> {
  /** Serializes a key or value. */
  encode(value: Written): Buffer | Promise<Buffer>
  /** Deserializes a key or value. */
  decode(bytes: Buffer): T | Promise<T>
}

/** Where a key, value or job result is encoded or decoded. */
export interface CodecContext {
  /** Identifies the connection. Its properties are not public. */
  readonly client: object
  readonly topic: string
  readonly part: 'key' | 'value' | 'result'
  /** The group whose job result is being encoded. */
  readonly group?: string | undefined
  /** The headers of a record that is being decoded. */
  readonly headers?: readonly (readonly [name: string, value: Buffer | null])[] | undefined
  /** True for a lookup or a plan, which must not register a schema. */
  readonly isReadOnly?: boolean | undefined
}

/**
 * A codec that receives a context, such as those of `tidemark/schemas`. Its `TidemarkError`s keep their codes, and only
 * `SERIALIZATION_FAILED` makes a record undecodable.
 */
export interface ContextCodec<T, Written = T> extends Codec<T, Written> {
  readonly usesContext: true
  /** Serializes a key, value or result for the topic in `context`. */
  encode(value: Written, context?: CodecContext): Buffer | Promise<Buffer>
  /** Deserializes a key, value or result of the topic in `context`. */
  decode(bytes: Buffer, context?: CodecContext): T | Promise<T>
  /** Loads the state that `encode` needs to be synchronous. Returns undefined if it is already loaded. */
  prepare?(context: CodecContext): Promise<unknown> | undefined
  /** Converts a value to the JSON text that field filters test. */
  jsonText?(bytes: Buffer, context: CodecContext): string | Promise<string>
}

/** A validator that follows Standard Schema, such as those of zod, valibot and arktype. See standardschema.dev. */
export interface StandardSchema<T, Input = unknown> {
  readonly '~standard': {
    readonly version: 1
    readonly vendor: string
    readonly validate: (value: unknown) => StandardResult<T> | Promise<StandardResult<T>>
    readonly types?: { readonly input: Input; readonly output: T } | undefined
  }
}

type StandardResult<T> =
  | { readonly value: T; readonly issues?: undefined }
  | {
      readonly issues: readonly {
        readonly message: string
        readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
      }[]
    }

/** A typed topic, created by `topic`. `K` and `V` are the consumed types; `KeyWritten` and `ValueWritten` are the produced types. */
export interface TopicRef<K, V, KeyWritten = K, ValueWritten = V> {
  readonly name: string
  readonly key: Codec<K, KeyWritten>
  readonly value: Codec<V, ValueWritten>
}

/** A typed topic, whatever its types. */
export type AnyTopic = TopicRef<unknown, unknown, never, never>

/** The type of the keys that are consumed from a typed topic or a topic name. */
export type KeyOf<Topic> = Topic extends TopicRef<infer K, unknown, never, never> ? K : Buffer

/** The type of the values that are consumed from a typed topic or a topic name. */
export type ValueOf<Topic> = Topic extends TopicRef<unknown, infer V, never, never> ? V : Buffer

/** A typed topic or a topic name. With a name, keys and values are consumed as bytes, and produced strings are encoded as UTF-8. */
export type TopicLike<K, V, KeyWritten = K, ValueWritten = V> = TopicRef<K, V, KeyWritten, ValueWritten> | string

/** A topic from which `K` and `V` are consumed, regardless of its produced types. */
export type ReadTopic<K, V> = TopicLike<K, V, never, never>

/** A topic to which `K` and `V` are produced, regardless of its consumed types. */
export type WrittenTopic<K, V> = TopicLike<unknown, unknown, K, V>

export type CodecLike<T> = Codec<T> | (T extends string ? 'string' : never) | (T extends Buffer ? 'bytes' : never)

type CodecKind = 'string' | 'bytes' | 'json' | 'custom'

const KIND = Symbol.for('tidemark.codec.kind')

/** Marks a built-in codec. The mark is not enumerable, so a codec that is derived with spread syntax is a custom one. */
function builtIn<C>(kind: CodecKind, codec: C): C {
  return Object.defineProperty(codec, KIND, { value: kind })
}

/** Identifies a built-in codec, including one from another copy of the library. */
export function codecKind(codec: unknown): CodecKind {
  return (codec as { readonly [KIND]?: CodecKind } | undefined)?.[KIND] ?? 'custom'
}

/** The codec for UTF-8 strings, which refuses other bytes. Equivalent to `'string'`. */
export const stringCodec: Codec<string> = builtIn('string', { encode: encodeText, decode: decodeText })
/** The codec that passes bytes through unchanged. Equivalent to `'bytes'`. */
export const bytesCodec: Codec<Buffer> = builtIn('bytes', { encode: (value) => value, decode: (bytes) => bytes })

/** The options of `json`. */
export interface JsonOptions {
  /**
   * How numbers are read. By default, an integer whose digits a `number` would change is a `bigint`. True preserves the text of every
   * number: any unsafe integer is a `bigint`, and another number that would be rounded or reformatted, such as `19.90`, is a `JsonNumber`.
   * False rounds like `JSON.parse`. A schema must accept each type that a field can have.
   */
  readonly lossless?: boolean | undefined
}

/** Creates a JSON codec without a schema. The type `T` is not checked at run time. */
export function json<T = unknown>(options: JsonOptions & { readonly '~standard'?: never }): Codec<T>
/**
 * Creates a JSON codec.
 *
 * With a schema, invalid values fail with `SERIALIZATION_FAILED` on both produce and consume. The original value is stored, and consumers
 * receive the output of the schema. A value is also invalid if its parsed JSON does not match the schema, as with a `Date`.
 *
 * Without a schema, the type `T` is not checked at run time.
 */
export function json<T = unknown, Input = unknown>(
  schema?: StandardSchema<T, Input>,
  options?: JsonOptions,
): Codec<T, unknown extends Input ? T : Input>
export function json<T>(first?: StandardSchema<T> | JsonOptions, second?: JsonOptions): Codec<T, unknown> {
  const schema = isSchema(first) ? first : undefined
  const options = (isSchema(first) ? second : (first ?? second)) ?? {}
  checkKnown<JsonOptions>(options, { lossless: true }, 'json()')
  const parse = options.lossless === true ? parseLossless : options.lossless === false ? parseRounding : parseJson
  const stringify = options.lossless === true ? stringifyLossless : stringifyJson
  const codec: Codec<T, unknown> = {
    encode: (value) => {
      // Serialize first, because the application may modify the value during asynchronous validation.
      const text: string | undefined = stringify(value)
      if (text === undefined) throw new TidemarkError('SERIALIZATION_FAILED', `JSON cannot represent ${describeType(value)}`)
      const bytes = Buffer.from(text)
      if (schema === undefined) return bytes
      // Consumers validate the parsed text, in which a Date, for example, is a string.
      const isChanged = !survivesJson(value)
      const checked = check(schema, value)
      const stored = isChanged ? andThen(checked, () => check(schema, parse(text, bytes), ' after conversion to JSON')) : checked
      return stored instanceof Promise ? stored.then(() => bytes) : bytes
    },
    decode: (bytes) => {
      const value = fromJson(bytes, parse)
      return schema === undefined ? (value as T) : check(schema, value)
    },
  }
  return builtIn('json', codec)
}

export type CodecOption = Codec<unknown> | 'string' | 'bytes'

/** The type of the keys or values that a codec reads. */
export type ReadBy<C extends CodecOption> = C extends Codec<infer T, never> ? T : C extends 'string' ? string : Buffer
/** The type of the keys or values that a codec writes. */
export type WrittenBy<C extends CodecOption> = C extends Codec<unknown, infer T> ? T : C extends 'string' ? string : Buffer

/**
 * Defines a typed topic from its name and its key and value codecs: `'string'`, `'bytes'` (the default), `json(...)` or a custom codec.
 * This does not create the topic in the cluster.
 */
export function topic<K extends CodecOption = 'bytes', V extends CodecOption = 'bytes'>(
  name: string,
  codecs?: { readonly key?: K; readonly value?: V },
): TopicRef<ReadBy<K>, ReadBy<V>, WrittenBy<K>, WrittenBy<V>>
/** Defines a typed topic with explicit type arguments: `topic<string, Order>('orders', ...)`. */
export function topic<K, V>(name: string, codecs: { readonly key?: CodecLike<K>; readonly value?: CodecLike<V> }): TopicRef<K, V>
export function topic<K, V>(name: string, codecs: { readonly key?: CodecLike<K>; readonly value?: CodecLike<V> } = {}): TopicRef<K, V> {
  const ref = { name, key: codecOf(codecs.key), value: codecOf(codecs.value) }
  if (!isCodec(ref.value)) throw argumentError(`the value codec of topic ${name}`, ref.value, CODECS)
  return ref
}

const CODECS = "'string', 'bytes', json(), json(schema), or an object with encode and decode"

/** One method is enough for a program that only produces or only consumes. */
function isCodec(codec: Partial<Codec<unknown, never>> | null): boolean {
  return typeof codec?.encode === 'function' || typeof codec?.decode === 'function'
}

/** Reused, because a producer converts the name for every record. */
let lastNamed: { readonly name: string; readonly key: unknown; readonly value: unknown } | undefined

/** Converts a topic name to a `TopicRef` with the default codecs. */
export function refOf<K, V, KeyWritten, ValueWritten>(
  like: TopicLike<K, V, KeyWritten, ValueWritten>,
): TopicRef<K, V, KeyWritten, ValueWritten> {
  if (typeof like !== 'string') {
    if (typeof like?.name !== 'string' || like.value === undefined) throw topicError(like)
    return like
  }
  if (lastNamed?.name !== like) lastNamed = { name: like, key: looseCodec, value: looseCodec }
  return lastNamed as TopicRef<K, V, KeyWritten, ValueWritten>
}

export const looseCodec: Codec<Buffer | string> = {
  encode: (value) => (typeof value === 'string' ? encodeText(value) : value),
  decode: (bytes) => bytes,
}

export function codecOf<T>(like: CodecLike<T> | undefined): Codec<T> {
  if (like === undefined || like === 'bytes') return bytesCodec as unknown as Codec<T>
  return like === 'string' ? (stringCodec as unknown as Codec<T>) : (like as Codec<T>)
}

function isSchema<T>(argument: StandardSchema<T> | JsonOptions | undefined): argument is StandardSchema<T> {
  return argument !== undefined && '~standard' in Object(argument)
}

function parseRounding(text: string): unknown {
  return JSON.parse(text)
}

function fromJson(bytes: Buffer, parse: (text: string, bytes: Buffer) => unknown): unknown {
  const text = decodeText(bytes)
  try {
    return parse(text, bytes)
  } catch (error) {
    throw new TidemarkError('SERIALIZATION_FAILED', `a value is not JSON: ${thrownMessage(error)}`, {
      cause: error,
    })
  }
}

function andThen(first: unknown, next: () => unknown): unknown {
  return first instanceof Promise ? first.then(next) : next()
}

function check<T>(schema: StandardSchema<T, unknown>, value: unknown, when = ''): T | Promise<T> {
  const result = schema['~standard'].validate(value)
  return 'then' in result ? Promise.resolve(result).then((settled) => valueOf(settled, when)) : valueOf(result, when)
}

function valueOf<T>(result: StandardResult<T>, when: string): T {
  if (result.issues === undefined) return result.value
  const [first] = result.issues
  const path = first?.path?.map((part) => String(typeof part === 'object' ? part.key : part)).join('.')
  throw new TidemarkError(
    'SERIALIZATION_FAILED',
    `a value does not match the schema${path ? ` at ${path}` : ''}${when}: ${first?.message ?? 'invalid'}`,
    { outcome: 'failed' },
  )
}

/** A topic, by name or by its typed reference. */
export type TopicName = string | { readonly name: string }

export function nameOf(topic: TopicName): string {
  const name = typeof topic === 'string' ? topic : topic?.name
  if (typeof name !== 'string') throw topicError(topic)
  return name
}

function topicError(given: unknown): TidemarkError {
  return argumentError('the topic', given, 'a topic name or a typed topic from topic()')
}
