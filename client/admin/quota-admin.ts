/** Administration of quotas: how many bytes users and clients may write and read in a second. */
import { fromErrorDetail } from '../../protocol/error-wire.ts'
import { parseSize, type Size } from '../../protocol/units.ts'
import type { AdminCall } from './admin.ts'
import type { ClusterClient } from '../cluster-client.ts'

/** Whom a quota is for: a user, a client by its `clientId`, or both together. An empty name means each that has no quota of its own. */
export interface QuotaSubject {
  readonly user?: string | undefined
  readonly clientId?: string | undefined
}

/** What a quota allows in a second, on each node. `null` takes a limit away; one that is not named stays as it is. */
export interface QuotaLimits {
  readonly produce?: Size | null | undefined
  readonly consume?: Size | null | undefined
}

/** A quota that is set. */
export interface QuotaDescription extends QuotaSubject {
  /** Bytes a second. Undefined: as many as come. */
  readonly produceBytes: number | undefined
  readonly consumeBytes: number | undefined
}

const KEYS = { produce: 'producer_byte_rate', consume: 'consumer_byte_rate' } as const

/** Administration of quotas: `tidemark.admin.quotas`. */
export class QuotaAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Lists all quotas. */
  async list(options: AdminCall = {}): Promise<QuotaDescription[]> {
    const { quotas } = await this.#client.call('describeQuotas', {}, options)
    return quotas.map(({ user, clientId, limits }) => {
      return { user, clientId, produceBytes: limits[KEYS.produce], consumeBytes: limits[KEYS.consume] }
    })
  }

  /** Sets the limits of a quota, and creates it if there is none. */
  set(subject: QuotaSubject, limits: QuotaLimits, options: AdminCall = {}): Promise<void> {
    const given = (['produce', 'consume'] as const).flatMap((name) => {
      const value = limits[name]
      return value === undefined ? [] : [{ key: KEYS[name], bytes: value === null ? undefined : parseSize(value, name) }]
    })
    const set = given.flatMap(({ key, bytes }) => (bytes === undefined ? [] : [[key, bytes]]))
    const reset = given.flatMap(({ key, bytes }) => (bytes === undefined ? [key] : []))
    return this.#alter(subject, Object.fromEntries(set), reset, options)
  }

  /** Takes a quota away. It is no error when there is none. */
  delete(subject: QuotaSubject, options: AdminCall = {}): Promise<void> {
    return this.#alter(subject, {}, Object.values(KEYS), options)
  }

  async #alter({ user, clientId }: QuotaSubject, set: Record<string, number>, reset: readonly string[], options: AdminCall): Promise<void> {
    const request = { quotas: [{ user, clientId, set, reset: [...reset] }], validateOnly: false }
    const [result] = (await this.#client.call('alterQuotas', request, options)).quotas
    if (result?.error !== undefined) throw fromErrorDetail(result.error, 'failed')
  }
}
