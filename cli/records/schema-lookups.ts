/** Looks up the schemas of the records that `consume` decodes. */
import { LoadingCache } from '../../client/schemas/loading-cache.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { SchemaType } from '../../schemas/format.ts'
import { checkLimits, loadFormat, type PayloadDecoder, payloadDecoder } from '../../schemas/formats.ts'
import type { SchemaId } from '../../schemas/framing.ts'
import type { RegistryClient } from '../../schemas/registry-client.ts'

interface Decoder {
  readonly type: SchemaType
  readonly decode: PayloadDecoder
  readonly decodeForFilter: PayloadDecoder
}

type Result = Decoder | TidemarkError

/** Failures are cached briefly, because every record of a topic may only look framed, as a big-endian integer does. */
const FAILURE_TTL_MS = 1000
/** A failed lookup extends that time by this multiple of its duration, so that repeated lookups cost little throughput. */
const BACKOFF_FACTOR = 10

export type SchemaLookup = (id: SchemaId) => Result | Promise<Result>

export function schemaLookup(registry: RegistryClient): SchemaLookup {
  const decoders = new LoadingCache((id: SchemaId) => loadDecoder(registry, id))
  let recent: LoadingCache<SchemaId, Result> | undefined
  let expiresMs = 0
  const load = async (id: SchemaId): Promise<Result> => {
    const startMs = performance.now()
    try {
      return await decoders.get(id)
    } catch (error) {
      expiresMs += BACKOFF_FACTOR * (performance.now() - startMs)
      return TidemarkError.from(error)
    }
  }
  return (id) => {
    if (recent === undefined || performance.now() >= expiresMs) {
      recent = new LoadingCache(load)
      expiresMs = performance.now() + FAILURE_TTL_MS
    }
    return recent.get(id)
  }
}

async function loadDecoder(registry: RegistryClient, id: SchemaId): Promise<Decoder> {
  const source = await registry.sourceOf(id, { mode: 'READ' })
  checkLimits(source)
  const format = await loadFormat(source.type)
  return { type: source.type, decode: payloadDecoder(format, source, true), decodeForFilter: payloadDecoder(format, source) }
}
