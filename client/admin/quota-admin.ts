/** Administration of produce and consume byte-rate quotas. */
import { parseSize, type Size } from '../../protocol/text/units.ts'
import type { AdminCall } from './admin-call.ts'
import { change } from './changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkCall, checkKnown, type KnownOptions } from '../known-options.ts'

/** The user, the client id, or the combination of both that a quota applies to. An empty name selects the default quota. */
export interface QuotaSubject {
  readonly user?: string | undefined
  readonly clientId?: string | undefined
}

/** Limits in bytes per second, enforced by each node separately. `null` removes a limit, and an omitted limit stays unchanged. */
export interface QuotaLimits {
  readonly produce?: Size | null | undefined
  readonly consume?: Size | null | undefined
}

/** A configured quota. */
export interface QuotaDescription extends QuotaSubject {
  /** The produce limit in bytes per second; `consumeBytes` is the consume limit. Undefined means unlimited. */
  readonly produceBytes: number | undefined
  readonly consumeBytes: number | undefined
}

const SUBJECT_FIELDS: KnownOptions<QuotaDescription> = { user: true, clientId: true, produceBytes: true, consumeBytes: true }

export const QUOTA_KEYS = { produce: 'producer_byte_rate', consume: 'consumer_byte_rate' } as const

/** Administration of quotas: `tidemark.admin.quotas`. */
export class QuotaAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Lists all quotas. */
  async list(options: AdminCall = {}): Promise<QuotaDescription[]> {
    checkCall(options, 'quotas.list')
    const { quotas } = await this.#client.call('describeQuotas', {}, options)
    return quotas.map(({ user, clientId, limits }) => {
      return { user, clientId, produceBytes: limits[QUOTA_KEYS.produce], consumeBytes: limits[QUOTA_KEYS.consume] }
    })
  }

  /** Sets the limits of a quota, creating the quota if necessary. */
  async set(subject: QuotaSubject, limits: QuotaLimits, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'quotas.set')
    checkKnown(limits, { produce: true, consume: true }, 'a quota')
    const given = (['produce', 'consume'] as const).flatMap((name) => {
      const value = limits[name]
      return value === undefined ? [] : [{ key: QUOTA_KEYS[name], bytes: value === null ? undefined : parseSize(value, name) }]
    })
    const set = given.flatMap(({ key, bytes }) => (bytes === undefined ? [] : [[key, bytes]]))
    const reset = given.flatMap(({ key, bytes }) => (bytes === undefined ? [key] : []))
    return this.#alter(subject, Object.fromEntries(set), reset, options)
  }

  /** Deletes a quota. Deleting a quota that does not exist is not an error. */
  async delete(subject: QuotaSubject, options: AdminCall = {}): Promise<void> {
    checkCall(options, 'quotas.delete')
    return this.#alter(subject, {}, Object.values(QUOTA_KEYS), options)
  }

  async #alter(subject: QuotaSubject, set: Record<string, number>, reset: readonly string[], options: AdminCall): Promise<void> {
    // A listed quota is a subject too.
    checkKnown<object>(subject, SUBJECT_FIELDS, 'the subject of a quota')
    const { user, clientId } = subject
    const request = { quotas: [{ user, clientId, set, reset: [...reset] }], validateOnly: false }
    await change(this.#client, 'alterQuotas', request, { signal: options.signal, errorOf: ({ quotas }) => quotas[0]?.error })
  }
}
