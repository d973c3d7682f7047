/**
 * Enforces produce and consume byte-rate quotas with token buckets.
 *
 * Each node enforces quotas separately. A caller can accumulate up to ten seconds of unused quota as a burst. A request is never split: it
 * may overdraw the bucket, and the next request waits until the bucket has recovered. The average rate therefore equals the quota for any
 * batch size.
 */
import { type AccessChange, type AccessEntry, accessKey, type Quota } from '../../controller/metadata/access.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/runtime.ts'
import { ANONYMOUS, NODE_ACCESS } from './access.ts'

/** The quota types, with Kafka's names. */
export const QUOTA_KEYS = ['producer_byte_rate', 'consumer_byte_rate'] as const
export type QuotaKey = (typeof QUOTA_KEYS)[number]

/** A caller can save up this much time's worth of unused quota for a burst. Kafka averages its rates over about the same period. */
const WINDOW_MS = 10_000

/** Maximum number of token buckets. It bounds memory, because clients can choose arbitrary client ids. */
const BUCKETS_MAX = 100_000

/** The part of `RequestContext` that selects a quota. */
export interface QuotaCaller {
  readonly access: { readonly principal: string }
  readonly clientId?: string | undefined
}

/** The quota rate that applies to a caller. Callers whose matches have the same `user` and `clientId` share one token bucket. */
export interface QuotaMatch {
  readonly bytesPerSecond: number
  /** The user that the token bucket belongs to. Undefined if all users with this client id share the bucket. */
  readonly user: string | undefined
  /** The client id that the token bucket belongs to. Undefined if all clients of this user share the bucket. */
  readonly clientId: string | undefined
}

type QuotaOf = (user: string | undefined, clientId: string | undefined) => Quota | undefined

/**
 * Returns the first quota that limits `key`, in Kafka's order of precedence. A default quota gives each user or client id a separate
 * bucket.
 */
export function matchQuota(quotaOf: QuotaOf, key: QuotaKey, user: string, clientId: string): QuotaMatch | undefined {
  const both = { user, clientId }
  const order = [
    [user, clientId, both],
    [user, '', both],
    [user, undefined, { user, clientId: undefined }],
    ['', clientId, both],
    ['', '', both],
    ['', undefined, { user, clientId: undefined }],
    [undefined, clientId, { user: undefined, clientId }],
    [undefined, '', { user: undefined, clientId }],
  ] as const
  for (const [ofUser, ofClient, sharedBy] of order) {
    const bytesPerSecond = quotaOf(ofUser, ofClient)?.limits[key]
    if (bytesPerSecond !== undefined) return { bytesPerSecond, ...sharedBy }
  }
  return undefined
}

export class Quotas {
  readonly #clock: Clock
  readonly #quotas = new Map<string, Quota>()
  readonly #buckets = new Map<string, Bucket>()
  /** Caches the bucket of each caller. An undefined value means that the caller has no quota. */
  readonly #bucketByCaller = new Map<string, Bucket | undefined>()
  readonly #machineNodeCount: number
  #throttledCount = 0

  /** Each quota is divided evenly between the `machineNodeCount` nodes of this machine. */
  constructor(clock: Clock, existing: ReadonlyMap<string, AccessEntry> = new Map(), machineNodeCount = 1) {
    this.#machineNodeCount = machineNodeCount
    this.#clock = clock
    this.apply([...existing].map(([key, after]) => ({ key, before: undefined, after })))
  }

  /** The number of requests that were throttled. */
  get throttledCount(): number {
    return this.#throttledCount
  }

  apply(changes: readonly AccessChange[]): void {
    for (const { key, before, after } of changes) {
      if (after?.$case === 'quota') this.#quotas.set(key, after.value)
      else if (before?.$case === 'quota') this.#quotas.delete(key)
      else continue
      this.#bucketByCaller.clear()
    }
    if (this.#quotas.size === 0) this.#buckets.clear()
  }

  /** The caller's throttle time in whole milliseconds, or 0 if it is within its quota. */
  waitMs(key: QuotaKey, caller: QuotaCaller): number {
    if (this.#quotas.size === 0) return 0
    return this.#bucketOf(key, caller)?.waitMs(this.#clock.monotonic()) ?? 0
  }

  /**
   * The size limit for the caller's next fetch response: one second of quota or the accumulated burst, whichever is larger. 0 while the
   * caller is throttled.
   */
  readableBytes(caller: QuotaCaller): number {
    if (this.#quotas.size === 0) return Number.POSITIVE_INFINITY
    return this.#bucketOf('consumer_byte_rate', caller)?.burstBytes(this.#clock.monotonic()) ?? Number.POSITIVE_INFINITY
  }

  isLimited(key: QuotaKey, caller: QuotaCaller): boolean {
    return this.#quotas.size > 0 && this.#bucketOf(key, caller) !== undefined
  }

  count(key: QuotaKey, caller: QuotaCaller, bytes: number): void {
    if (this.#quotas.size === 0 || bytes === 0) return
    this.#bucketOf(key, caller)?.take(bytes, this.#clock.monotonic())
  }

  /** Counts a throttled request. */
  recordThrottled(): void {
    this.#throttledCount++
  }

  /** Returns a `BUSY` error with the throttle time if the caller is over its quota. */
  refusal(caller: QuotaCaller, key: QuotaKey = 'producer_byte_rate'): TidemarkError | undefined {
    const retryAfterMs = this.waitMs(key, caller)
    if (retryAfterMs === 0) return undefined
    this.recordThrottled()
    const kind = key === 'producer_byte_rate' ? 'produce' : 'consume'
    return new TidemarkError('BUSY', `${nameOf(caller)} exceeded its ${kind} quota`, { retryAfterMs, outcome: 'failed' })
  }

  #bucketOf(key: QuotaKey, { access, clientId = '' }: QuotaCaller): Bucket | undefined {
    if (access === NODE_ACCESS) return undefined
    const { principal } = access
    const caller = `${key} ${principal}\0${clientId}`
    if (this.#bucketByCaller.has(caller)) return this.#bucketByCaller.get(caller)
    if (Math.max(this.#bucketByCaller.size, this.#buckets.size) >= BUCKETS_MAX) this.#evictIdle()
    const match = matchQuota((user, client) => this.#quotas.get(quotaKey(user, client)), key, userOf(principal), clientId)
    const bucket = match && this.#sharedBucket(key, match)
    this.#bucketByCaller.set(caller, bucket)
    return bucket
  }

  #sharedBucket(key: QuotaKey, { bytesPerSecond: machineRate, user, clientId }: QuotaMatch): Bucket {
    const bytesPerSecond = Math.min(machineRate, Math.ceil(machineRate / this.#machineNodeCount))
    const name = JSON.stringify([key, user ?? null, clientId ?? null])
    const existing = this.#buckets.get(name)
    if (existing?.bytesPerSecond === bytesPerSecond) return existing
    const bucket = new Bucket(bytesPerSecond, this.#clock.monotonic())
    this.#buckets.set(name, bucket)
    return bucket
  }

  /** Evicts full buckets, which are equivalent to new ones. If that is not enough, evicts all buckets. */
  #evictIdle(): void {
    const nowMs = this.#clock.monotonic()
    this.#bucketByCaller.clear()
    for (const [name, bucket] of this.#buckets) if (bucket.isFull(nowMs)) this.#buckets.delete(name)
    if (this.#buckets.size >= BUCKETS_MAX) this.#buckets.clear()
  }
}

/** A token bucket of bytes that refills at the quota rate. The balance is negative while the bucket is overdrawn. */
class Bucket {
  readonly bytesPerSecond: number
  #bytes: number
  #atMs: number

  constructor(bytesPerSecond: number, nowMs: number) {
    this.bytesPerSecond = bytesPerSecond
    this.#bytes = this.#maxBytes
    this.#atMs = nowMs
  }

  get #maxBytes(): number {
    return (this.bytesPerSecond * WINDOW_MS) / 1000
  }

  isFull(nowMs: number): boolean {
    return this.#refill(nowMs) === this.#maxBytes
  }

  waitMs(nowMs: number): number {
    return Math.ceil(Math.max(0, -this.#refill(nowMs) * 1000) / this.bytesPerSecond)
  }

  burstBytes(nowMs: number): number {
    return this.waitMs(nowMs) > 0 ? 0 : Math.max(this.bytesPerSecond, Math.floor(this.#refill(nowMs)))
  }

  take(bytes: number, nowMs: number): void {
    this.#bytes = this.#refill(nowMs) - bytes
  }

  #refill(nowMs: number): number {
    this.#bytes = Math.min(this.#maxBytes, this.#bytes + ((nowMs - this.#atMs) * this.bytesPerSecond) / 1000)
    this.#atMs = nowMs
    return this.#bytes
  }
}

export function quotaKey(user: string | undefined, clientId: string | undefined): string {
  return accessKey({ $case: 'quota', value: { user, clientId, limits: {} } })
}

/** Removes the `User:` prefix from a principal. As in Kafka, ACLs use the prefix and quotas do not. */
function userOf(principal: string): string {
  return principal.replace(/^User:/, '')
}

function nameOf({ access: { principal }, clientId }: QuotaCaller): string {
  const client = clientId === undefined ? 'a client without a client id' : `client ${JSON.stringify(clientId)}`
  return principal === ANONYMOUS ? client : `${principal} with ${client}`
}
