/** Lists the ids and GUIDs of a subject's versions, from the built-in registry or the one at `schema_registry_url`. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import type { SchemaId } from '../../../schemas/framing.ts'
import { httpTransport } from '../../../schemas/http-transport.ts'
import type { SubjectVersion } from '../../../schemas/registry-api.ts'
import { RegistryClient, subjectPath } from '../../../schemas/registry-client.ts'
import { THIS_NODE } from '../../records/router.ts'
import { callRegistry, type RegistryDeps } from '../operations/registry.ts'

const EXTERNAL_TIMEOUT_MS = 10_000
const EXTERNAL_CONCURRENCY = 8

/** A permanent deletion frees version numbers, so the newest cached versions are always fetched again, and the others expire. */
const NEWEST_VERSIONS = 4
const VERSION_TTL_MS = 600_000

export interface IdSource {
  /** The minimum time between the starts of two listings. */
  readonly intervalMs: number
  /** With `error`, the list may lack the newest versions. */
  list(): Promise<{ readonly ids: readonly SchemaId[]; readonly error?: unknown }>
}

export function idSourceOf(node: RegistryDeps, subject: string): IdSource {
  const path = `${subjectPath(subject)}/versions`
  return node.config.schemaRegistryUrl === '' ? builtInSource(node, path) : externalSource(node, path)
}

function builtInSource(node: RegistryDeps, path: string): IdSource {
  const registry = new RegistryClient((request) => callRegistry(THIS_NODE, node, request))
  return {
    intervalMs: 10,
    async list() {
      // With stale metadata, the request could reach a deposed leader.
      const error = await node.catchUp.requireSync().catch((caught: unknown) => caught)
      return { ids: (await registry.find<SchemaId[]>('GET', `${path}?ids=true`)) ?? [], error }
    },
  }
}

function externalSource({ config, runtime: { clock } }: RegistryDeps, path: string): IdSource {
  const registry = new RegistryClient(httpTransport({ url: config.schemaRegistryUrl, timeoutMs: EXTERNAL_TIMEOUT_MS }))
  const cache = new Map<number, { readonly ids: readonly SchemaId[]; untilMs: number }>()
  const fetchVersion = async (version: number): Promise<void> => {
    const found = await registry.find<SubjectVersion | null>('GET', `${path}/${version}`)
    if (found === undefined) return void cache.delete(version)
    if (typeof found?.id !== 'number') throw unexpected(`${path}/${version}`)
    const { id, guid } = found
    // The subject was recreated.
    if ((cache.get(version)?.ids[0] ?? id) !== id) for (const entry of cache.values()) entry.untilMs = 0
    cache.set(version, { ids: guid ? [id, guid.toLowerCase()] : [id], untilMs: clock.monotonic() + VERSION_TTL_MS })
  }
  return {
    intervalMs: 250,
    async list() {
      const versions = (await registry.find<number[]>('GET', path)) ?? []
      if (!Array.isArray(versions) || !versions.every(Number.isInteger)) throw unexpected(path)
      for (const deleted of new Set(cache.keys()).difference(new Set(versions))) cache.delete(deleted)
      const cached = versions.filter((version) => cache.has(version))
      await mapConcurrently(cached.slice(-NEWEST_VERSIONS), EXTERNAL_CONCURRENCY, fetchVersion)
      const outdated = versions.filter((version) => (cache.get(version)?.untilMs ?? 0) <= clock.monotonic())
      await mapConcurrently(outdated, EXTERNAL_CONCURRENCY, fetchVersion)
      return { ids: versions.flatMap((version) => cache.get(version)?.ids ?? []) }
    },
  }
}

function unexpected(path: string): TidemarkError {
  return new TidemarkError('REGISTRY_UNAVAILABLE', `the response to GET ${path} is not that of a schema registry`)
}
