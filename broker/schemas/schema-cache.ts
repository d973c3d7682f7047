/**
 * Finds the schemas that records name, in the built-in registry or the one at `schema_registry_url`. The node fetches a schema once for all
 * callers, together with its subjects, and authorizes every use against the current ACLs.
 */
import { hash } from 'node:crypto'
import { LRUCache } from 'lru-cache'
import { TidemarkError } from '../../protocol/errors.ts'
import { waitAtMost } from '../../protocol/retry.ts'
import type { SchemaSource } from '../../schemas/format.ts'
import type { SchemaId } from '../../schemas/framing.ts'
import { httpTransport } from '../../schemas/http-transport.ts'
import { RegistryClient } from '../../schemas/registry-client.ts'
import type { RuleMode } from '../../schemas/rules.ts'
import type { Access } from '../access/access.ts'
import type { DecodeOptions } from '../records/framed-records.ts'
import { THIS_NODE } from '../records/router.ts'
import { callRegistry, type RegistryDeps } from './operations/registry.ts'

const CACHE_BYTES = 32 * 1024 * 1024
const ENTRY_BYTES = 2048

/** A schema is fetched again after this time, because it may have been deleted. */
const SCHEMA_TTL_MS = 30_000
const FAILURE_TTL_MS = 500

/** An expired schema is used if fetching it again takes longer than this. */
const REFRESH_WAIT_MS = 500
const EXTERNAL_TIMEOUT_MS = 10_000

export interface FoundSchema {
  readonly source: SchemaSource
  /** The hash and the size of `source`. */
  readonly digest: string
  readonly size: number
  /** The caller needs `read` on one subject of each list. */
  readonly subjects: readonly (readonly string[])[]
}

export type Lookup = FoundSchema | TidemarkError

export class SchemaCache {
  readonly #node: RegistryDeps
  readonly #mode: RuleMode
  readonly #cache = new LRUCache<SchemaId, { readonly lookup: Lookup; readonly atMs: number }>({ maxSize: CACHE_BYTES })
  readonly #pending = new Map<SchemaId, { readonly done: Promise<void>; readonly sinceMs: number }>()

  constructor(node: RegistryDeps, mode: RuleMode) {
    this.#mode = mode
    this.#node = node
  }

  /** Returns what is cached, however old it is. */
  peek(id: SchemaId, access: Access): Lookup | undefined {
    const lookup = this.#cache.get(id)?.lookup
    if (lookup === undefined || TidemarkError.is(lookup)) return lookup
    if (lookup.subjects.every((list) => list.some((subject) => access.allows('read', 'subject', subject)))) return lookup
    const message = `${access.principal} needs read on one of the subjects of schema ${id}, and on the subjects that it references`
    return new TidemarkError('SUBJECT_AUTHORIZATION_FAILED', message)
  }

  /** Never rejects. */
  async find(id: SchemaId, { access, waitMs }: DecodeOptions): Promise<Lookup> {
    const { clock, timers } = this.#node.runtime
    const nowMs = clock.monotonic()
    const known = this.peek(id, access)
    const isUsable = known !== undefined && !TidemarkError.is(known)
    if (known !== undefined && nowMs - (this.#cache.get(id)?.atMs ?? 0) < (isUsable ? SCHEMA_TTL_MS : FAILURE_TTL_MS)) return known
    const pending = this.#pending.get(id) ?? { done: this.#refresh(id), sinceMs: nowMs }
    this.#pending.set(id, pending)
    const remainingMs = pending.sinceMs + (isUsable ? REFRESH_WAIT_MS : waitMs) - nowMs
    if (remainingMs > 0) await waitAtMost(timers, Math.ceil(remainingMs), pending.done)
    return this.peek(id, access) ?? new TidemarkError('REGISTRY_UNAVAILABLE', `the schema registry has not returned schema ${id} in time`)
  }

  async #refresh(id: SchemaId): Promise<void> {
    const lookup = await this.#fetch(id).catch((caught: unknown): Lookup => {
      const { code, message } = TidemarkError.from(caught)
      if (code === 'UNKNOWN_SCHEMA' || code === 'INVALID_SCHEMA') return new TidemarkError(code, `cannot load schema ${id}: ${message}`)
      const previous = this.#cache.get(id)?.lookup
      if (previous !== undefined && !TidemarkError.is(previous)) return previous
      return new TidemarkError('REGISTRY_UNAVAILABLE', `cannot load schema ${id}: ${message}`)
    })
    const size = TidemarkError.is(lookup) ? lookup.message.length : lookup.size + lookup.subjects.join().length
    this.#cache.set(id, { lookup, atMs: this.#node.runtime.clock.monotonic() }, { size: Math.min(CACHE_BYTES, ENTRY_BYTES + size) })
    this.#pending.delete(id)
  }

  async #fetch(id: SchemaId): Promise<FoundSchema> {
    if (this.#node.config.schemaRegistryUrl !== '')
      return foundSchema(await registryOfNode(this.#node).sourceOf(id, { mode: this.#mode }), [])
    const referenced: string[][] = []
    const registry = new RegistryClient((request) => {
      const [, collection, subject = ''] = request.path.split('/')
      if (collection === 'subjects') referenced.push([decodeURIComponent(subject)])
      return callRegistry(THIS_NODE, this.#node, request)
    })
    const own = await registry.call<string[]>('GET', `/schemas/${typeof id === 'number' ? 'ids' : 'guids'}/${id}/subjects?deleted=true`)
    const source = await registry.sourceOf(id)
    return foundSchema(source, [own, ...referenced])
  }
}

/** A client with the node's own permissions. */
export function registryOfNode(node: RegistryDeps): RegistryClient {
  const url = node.config.schemaRegistryUrl
  return new RegistryClient(
    url === '' ? (request) => callRegistry(THIS_NODE, node, request) : httpTransport({ url, timeoutMs: EXTERNAL_TIMEOUT_MS }),
  )
}

function foundSchema(source: SchemaSource, subjects: FoundSchema['subjects']): FoundSchema {
  const text = JSON.stringify(source)
  return { source, digest: hash('sha256', text, 'base64'), size: text.length, subjects }
}
