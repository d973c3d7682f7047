/** Converts framed keys and values to JSON text: finds their schemas, and sends them to the decoding thread in chunks. */
import { hash } from 'node:crypto'
import { LRUCache } from 'lru-cache'
import { TidemarkError } from '../../protocol/errors.ts'
import { nextTurn } from '../../runtime/turns.ts'
import { type Frame, isJsonContainer, type SchemaId } from '../../schemas/framing.ts'
import type { Decoded, DecodeOptions, FrameDecoder } from '../records/framed-records.ts'
import type { RegistryDeps } from './operations/registry.ts'
import { type FoundSchema, type Lookup, SchemaCache } from './schema-cache.ts'
import type { SchemaThreads } from './threads.ts'

const CHUNK_FRAMES = 1000
const CHUNK_BYTES = 128 * 1024

/** Binary data that only looks framed can name another id in every record. After this many unknown ids, a batch uses only the cache. */
const UNKNOWN_IDS_MAX = 100

/** A schema or payload that the thread has refused is not retried for this long, because an attempt can delay all decoding. */
const REFUSAL_MS = 300_000
const REFUSALS_MAX = 1000

export type DecoderDeps = RegistryDeps & { readonly schemaThreads: SchemaThreads }

interface Work {
  readonly schema: FoundSchema
  readonly payload: Buffer
}

export class Decoder implements FrameDecoder {
  readonly #node: DecoderDeps
  readonly #schemas: SchemaCache
  /** By the digest of a schema, or by `keyOf`. */
  readonly #refusals = new LRUCache<string, { readonly error: TidemarkError; readonly untilMs: number }>({ max: REFUSALS_MAX })
  #hasRefusalsUntilMs = 0

  constructor(node: DecoderDeps) {
    this.#node = node
    this.#schemas = new SchemaCache(node, 'READ')
  }

  async *decode(frames: readonly Frame[], options: DecodeOptions): AsyncGenerator<Decoded> {
    const lookups = new Map<SchemaId, Lookup>()
    const find = this.#finder(options)
    const { namesBranches = false } = options
    let chunk: (Work | Decoded)[] = []
    let bytes = 0
    for (const { id, payload } of frames) {
      let hasFailed = false
      // JSON without a member is ambiguous: `{}` is also two Avro integers.
      const isJson = isJsonContainer(payload) && payload.includes('":')
      // JSON is readable without its schema, unless an external registry has a rule for it.
      if (isJson && this.#node.config.schemaRegistryUrl === '') chunk.push(asJson(payload))
      else {
        const schema = lookups.get(id) ?? (await find(id))
        hasFailed = !lookups.has(id) && TidemarkError.is(schema)
        lookups.set(id, schema)
        if (!TidemarkError.is(schema)) chunk.push(isJson ? asJson(payload) : { schema, payload })
        else chunk.push(schema.code === 'UNKNOWN_SCHEMA' && isJsonContainer(payload) ? asJson(payload) : { error: schema })
      }
      bytes += payload.length
      // A filter stops at a failure, and needs no further lookups.
      if (!hasFailed && chunk.length < CHUNK_FRAMES && bytes < CHUNK_BYTES) continue
      yield* this.#decodeChunk(chunk, namesBranches)
      chunk = []
      bytes = 0
    }
    yield* this.#decodeChunk(chunk, namesBranches)
  }

  /** Returns the lookup function for one batch, which waits for an unavailable registry only once. */
  #finder(options: DecodeOptions): (id: SchemaId) => Promise<Lookup> {
    let unknownCount = 0
    let stopped: TidemarkError | undefined
    return async (id) => {
      if (stopped !== undefined) return this.#schemas.peek(id, options.access) ?? stopped
      const lookup = await this.#schemas.find(id, options)
      if (!TidemarkError.is(lookup)) return lookup
      if (lookup.retriable) stopped = lookup
      else if (lookup.code === 'UNKNOWN_SCHEMA' && ++unknownCount >= UNKNOWN_IDS_MAX)
        stopped = new TidemarkError('LIMIT_EXCEEDED', `the schema was not looked up, because the batch has ${unknownCount} unknown ids`)
      return lookup
    }
  }

  async *#decodeChunk(chunk: readonly (Work | Decoded)[], namesBranches: boolean): AsyncGenerator<Decoded> {
    const remaining = chunk.filter((entry) => 'schema' in entry)
    // Without a thread to wait for, a large batch would never yield to the event loop.
    if (remaining.length === 0) await nextTurn(this.#node.runtime.timers)
    let ready: Decoded[] = []
    for (const entry of chunk) {
      if ('schema' in entry && ready.length === 0) {
        ready = await this.#decodeSome(remaining, namesBranches).catch((error: unknown) =>
          remaining.map(() => ({ error: TidemarkError.from(error) })),
        )
        remaining.splice(0, ready.length)
      }
      yield 'schema' in entry ? (ready.shift() as Decoded) : entry
    }
  }

  /** Returns the results of one or more leading entries. */
  async #decodeSome(entries: readonly Work[], namesBranches: boolean): Promise<Decoded[]> {
    const threads = this.#node.schemaThreads
    const [first] = entries as [Work]
    for (;;) {
      const refusal = this.#refusalOf(first)
      if (refusal !== undefined) return [{ error: refusal }]
      const end = entries.findIndex((entry) => this.#refusalOf(entry) !== undefined)
      const sent = end < 0 ? entries : entries.slice(0, end)
      const progress = new Int32Array(new SharedArrayBuffer(4))
      const batch = {
        digests: sent.map(({ schema }) => schema.digest),
        lengths: sent.map(({ payload }) => payload.length),
        bytes: Buffer.concat(sent.map(({ payload }) => payload)),
        namesBranches,
        progress,
      }
      const results = await threads.decode(batch).catch((error: unknown) => this.#refuse(keyOf(sent[progress[0] ?? 0] ?? first), error))
      if (results === undefined) continue
      if (results.length > 0)
        return results.map((result, at) => {
          const { type } = (sent[at] as Work).schema.source
          if (typeof result === 'string') return { type, json: result }
          return 'json' in result ? { type, ...result } : { error: new TidemarkError(result.code, result.message) }
        })
      const { digest, source, size } = first.schema
      await threads.compile(digest, source, size).catch((error: unknown) => this.#refuse(digest, error))
    }
  }

  #refuse(key: string, error: unknown): undefined {
    if (!TidemarkError.is(error) || error.code !== 'INVALID_SCHEMA') throw error
    this.#hasRefusalsUntilMs = this.#node.runtime.clock.monotonic() + REFUSAL_MS
    this.#refusals.set(key, { error, untilMs: this.#hasRefusalsUntilMs })
  }

  #refusalOf(work: Work): TidemarkError | undefined {
    if (this.#hasRefusalsUntilMs === 0) return undefined
    const nowMs = this.#node.runtime.clock.monotonic()
    if (nowMs >= this.#hasRefusalsUntilMs) this.#hasRefusalsUntilMs = 0
    return [work.schema.digest, keyOf(work)].map((key) => this.#refusals.get(key)).find((one) => one && nowMs < one.untilMs)?.error
  }
}

function keyOf({ schema, payload }: Work): string {
  return schema.digest + hash('sha256', payload, 'base64')
}

function asJson(payload: Buffer): Decoded {
  return { type: 'JSON', json: payload.toString() }
}
