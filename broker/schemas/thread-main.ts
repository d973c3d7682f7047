/** The entry point of a schema thread. See `threads.ts`. */
import workerpool from 'workerpool'
import { LRUCache } from 'lru-cache'
import type { ErrorCode } from '../../protocol/errors.ts'
import type { PreparedSchema, SchemaFormat, SchemaSource } from '../../schemas/format.ts'
import { checkLimits, type DecodedPayload, decodingError, loadFormat, type PayloadDecoder, payloadDecoder } from '../../schemas/formats.ts'
import { type EncodedPayload, encodePayload, type JsonEncoder, type PayloadInput } from '../../schemas/payload-encoding.ts'

/** The total size of the schemas whose decoders or encoders are kept. Each is many times as large as its schema. */
const DECODERS_SIZE_MAX = 4 * 1024 * 1024
const DECODER_SIZE_MIN = 2048

const JSON_LENGTH_MAX = 32 * 1024 * 1024

/** The results of a task exceed this length only if there is just one. */
const RESULTS_LENGTH_MAX = 512 * 1024

const decoders = new LRUCache<string, Readonly<Record<'plain' | 'named', PayloadDecoder>>>({ maxSize: DECODERS_SIZE_MAX })
const encoders = new LRUCache<string, JsonEncoder>({ maxSize: DECODERS_SIZE_MAX })

export interface PayloadBatch {
  /** For each payload, the digest of its schema and its length in `bytes`. */
  readonly digests: readonly string[]
  readonly lengths: readonly number[]
  readonly bytes: Uint8Array
  readonly namesBranches?: boolean
  /** Shared memory with the index of the current payload, which identifies the one that has exceeded a limit of the thread. */
  readonly progress: Int32Array
}

/** A string is JSON without a message name, which is cheaper to transfer than an object. */
export type PayloadResult = string | DecodedPayload | { readonly code: ErrorCode; readonly message: string }

/** Loads the libraries of a format, and only then starts the task's time limit. */
async function begin(source: SchemaSource): Promise<SchemaFormat> {
  checkLimits(source)
  const format = await loadFormat(source.type)
  workerpool.workerEmit('started')
  return format
}

async function prepare(source: SchemaSource): Promise<PreparedSchema> {
  return (await begin(source)).prepare(source)
}

async function incompatibilities(reader: SchemaSource, writer: SchemaSource): Promise<readonly string[]> {
  checkLimits(writer)
  return (await begin(reader)).incompatibilities(reader, writer)
}

async function serialized(source: SchemaSource): Promise<string> {
  return (await begin(source)).serialized?.(source) ?? source.text
}

async function compile(digest: string, source: SchemaSource, size: number): Promise<void> {
  if (decoders.get(digest) !== undefined) return
  const format = await begin(source)
  const plain = payloadDecoder(format, source)
  const named = source.type === 'AVRO' ? payloadDecoder(format, source, true) : plain
  decoders.set(digest, { plain, named }, { size: cachedSize(named === plain ? size : 2 * size) })
}

/** The cache would not store an entry that is larger than its limit. */
function cachedSize(size: number): number {
  return Math.min(DECODERS_SIZE_MAX, Math.max(size, DECODER_SIZE_MIN))
}

/** Decodes the leading payloads. Returns no results if the first one needs `compile`. */
function decode({ digests, lengths, bytes, namesBranches, progress }: PayloadBatch): PayloadResult[] {
  workerpool.workerEmit('started')
  const results: PayloadResult[] = []
  let [position, resultsLength] = [bytes.byteOffset, 0]
  for (const [at, digest] of digests.entries()) {
    const decoder = decoders.get(digest)?.[namesBranches ? 'named' : 'plain']
    if (decoder === undefined || resultsLength > RESULTS_LENGTH_MAX) break
    progress[0] = at
    const payload = Buffer.from(bytes.buffer, position, lengths[at])
    const result = decodeOne(decoder, payload)
    position += payload.length
    resultsLength += (typeof result === 'string' ? result : 'json' in result ? result.json : result.message).length
    if (at === 0 || resultsLength <= RESULTS_LENGTH_MAX) results.push(result)
  }
  return results
}

function decodeOne(decoder: PayloadDecoder, payload: Buffer): PayloadResult {
  try {
    const decoded = decoder(payload)
    if (decoded.json.length <= JSON_LENGTH_MAX) return decoded.message === undefined ? decoded.json : decoded
    return { code: 'LIMIT_EXCEEDED', message: `the decoded JSON exceeds the limit of ${JSON_LENGTH_MAX} characters` }
  } catch (error) {
    const { code, message } = decodingError(error)
    return { code, message }
  }
}

/** Encodes the leading inputs. Returns no results if the thread needs `schema`, which is too large to send with every task. */
async function encode(
  digest: string,
  inputs: readonly PayloadInput[],
  schema?: { readonly source: SchemaSource; readonly size: number },
): Promise<EncodedPayload[]> {
  if (schema !== undefined && encoders.get(digest) === undefined)
    encoders.set(digest, (await begin(schema.source)).jsonEncoder(schema.source), { size: cachedSize(schema.size) })
  workerpool.workerEmit('started')
  const encoder = encoders.get(digest)
  const results: EncodedPayload[] = []
  let resultsLength = 0
  for (const input of inputs) {
    if (encoder === undefined || resultsLength > RESULTS_LENGTH_MAX) break
    const result = encodePayload(encoder, input)
    // A view would be sent with all of its underlying buffer.
    results.push(typeof result === 'string' ? result : new Uint8Array(result))
    resultsLength += result.length
  }
  return results
}

export interface ThreadTasks {
  readonly encode: typeof encode
  readonly compile: typeof compile
  readonly decode: typeof decode
  readonly prepare: typeof prepare
  readonly incompatibilities: typeof incompatibilities
  readonly serialized: typeof serialized
}

workerpool.worker({ compile, decode, encode, prepare, incompatibilities, serialized } satisfies ThreadTasks)
