/**
 * How many bytes users and clients write and read a second, and how long one has to wait who had too many.
 *
 * Each node counts for itself. Who has used less than its quota may catch up on the last ten seconds at once. A request is never cut: it may
 * leave a debt, and the next one waits until that is paid. So the average is the quota, whatever the size of a batch.
 */
import { type AccessChange, accessKey, type AccessEntry, type Quota } from '../../controller/metadata/access.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/runtime.ts'
import { ANONYMOUS, NODE_ACCESS } from './access.ts'

/** What can be limited, under Kafka's names. */
export const QUOTA_KEYS = ['producer_byte_rate', 'consumer_byte_rate'] as const
export type QuotaKey = (typeof QUOTA_KEYS)[number]

/** What was not used for longer than this is lost. Kafka takes its average over as much. */
const WINDOW_MS = 10_000

/** Users and clients whose bytes are counted. Anybody may use any client id. */
const BUCKETS_MAX = 100_000

/** Who writes or reads. A part of `RequestContext`. */
export interface QuotaCaller {
  readonly access: { readonly principal: string }
  readonly clientId?: string | undefined
}

/** The quota that counts for a caller, and who shares it. */
export interface QuotaMatch {
  readonly bytesPerSecond: number
  /** Undefined: the quota is for the client whoever uses it. */
  readonly user: string | undefined
  /** Undefined: the quota is for the user whatever the client. */
  readonly clientId: string | undefined
}

type QuotaOf = (user: string | undefined, clientId: string | undefined) => Quota | undefined

/**
 * Kafka's order: the first quota that limits `key` counts. A default is for each user or client of its own, who do not share it.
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
  /** What was looked up before; undefined: nothing limits the caller. */
  readonly #known = new Map<string, Bucket | undefined>()
  #heldUpCount = 0

  constructor(clock: Clock, present: ReadonlyMap<string, AccessEntry> = new Map()) {
    this.#clock = clock
    this.apply([...present].map(([key, after]) => ({ key, before: undefined, after })))
  }

  /** Requests that had to wait. */
  get heldUpCount(): number {
    return this.#heldUpCount
  }

  apply(changes: readonly AccessChange[]): void {
    for (const { key, before, after } of changes) {
      if (after?.$case === 'quota') this.#quotas.set(key, after.value)
      else if (before?.$case === 'quota') this.#quotas.delete(key)
      else continue
      this.#known.clear()
    }
    if (this.#quotas.size === 0) this.#buckets.clear()
  }

  /** How long the caller has to wait before it may go on, in whole milliseconds; 0: not at all. */
  waitMs(key: QuotaKey, caller: QuotaCaller): number {
    if (this.#quotas.size === 0) return 0
    return this.#bucketOf(key, caller)?.waitMs(this.#clock.monotonic()) ?? 0
  }

  /** How much one answer to the caller should have: a second's worth, or what it has saved up. 0: it has to wait. */
  readableBytes(caller: QuotaCaller): number {
    if (this.#quotas.size === 0) return Number.POSITIVE_INFINITY
    return this.#bucketOf('consumer_byte_rate', caller)?.bytesAtOnce(this.#clock.monotonic()) ?? Number.POSITIVE_INFINITY
  }

  count(key: QuotaKey, caller: QuotaCaller, bytes: number): void {
    if (this.#quotas.size === 0 || bytes === 0) return
    this.#bucketOf(key, caller)?.take(bytes, this.#clock.monotonic())
  }

  /** Somebody waits because of a quota. */
  heldUp(): void {
    this.#heldUpCount++
  }

  /** Why the caller may not write or read now, with the time to wait; undefined: it may. */
  refusal(caller: QuotaCaller, key: QuotaKey = 'producer_byte_rate'): TidemarkError | undefined {
    const retryAfterMs = this.waitMs(key, caller)
    if (retryAfterMs === 0) return undefined
    this.heldUp()
    const verb = key === 'producer_byte_rate' ? 'writes' : 'reads'
    return new TidemarkError('BUSY', `${nameOf(caller)} ${verb} more than its quota allows`, { retryAfterMs, outcome: 'failed' })
  }

  #bucketOf(key: QuotaKey, { access, clientId = '' }: QuotaCaller): Bucket | undefined {
    if (access === NODE_ACCESS) return undefined
    const { principal } = access
    const caller = `${key} ${principal}\0${clientId}`
    if (this.#known.has(caller)) return this.#known.get(caller)
    if (Math.max(this.#known.size, this.#buckets.size) >= BUCKETS_MAX) this.#forgetIdle()
    const match = matchQuota((user, client) => this.#quotas.get(quotaKey(user, client)), key, userOf(principal), clientId)
    const bucket = match && this.#sharedBucket(key, match)
    this.#known.set(caller, bucket)
    return bucket
  }

  #sharedBucket(key: QuotaKey, { bytesPerSecond, user, clientId }: QuotaMatch): Bucket {
    const name = JSON.stringify([key, user ?? null, clientId ?? null])
    const present = this.#buckets.get(name)
    if (present?.bytesPerSecond === bytesPerSecond) return present
    const bucket = new Bucket(bytesPerSecond, this.#clock.monotonic())
    this.#buckets.set(name, bucket)
    return bucket
  }

  /** Who has not used anything for a while begins anew, which makes no difference. */
  #forgetIdle(): void {
    const nowMs = this.#clock.monotonic()
    this.#known.clear()
    for (const [name, bucket] of this.#buckets) if (bucket.isFull(nowMs)) this.#buckets.delete(name)
    if (this.#buckets.size >= BUCKETS_MAX) this.#buckets.clear()
  }
}

/** What one who is limited may still have: it fills at the rate of the quota, and is below zero while there is a debt. */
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
    return this.#fill(nowMs) === this.#maxBytes
  }

  waitMs(nowMs: number): number {
    return Math.ceil(Math.max(0, -this.#fill(nowMs) * 1000) / this.bytesPerSecond)
  }

  bytesAtOnce(nowMs: number): number {
    return this.waitMs(nowMs) > 0 ? 0 : Math.max(this.bytesPerSecond, Math.floor(this.#fill(nowMs)))
  }

  take(bytes: number, nowMs: number): void {
    this.#bytes = this.#fill(nowMs) - bytes
  }

  #fill(nowMs: number): number {
    this.#bytes = Math.min(this.#maxBytes, this.#bytes + ((nowMs - this.#atMs) * this.bytesPerSecond) / 1000)
    this.#atMs = nowMs
    return this.#bytes
  }
}

export function quotaKey(user: string | undefined, clientId: string | undefined): string {
  return accessKey({ $case: 'quota', value: { user, clientId, limits: {} } })
}

/** Kafka's quotas name users without what its rules put in front of them. */
function userOf(principal: string): string {
  return principal.replace(/^User:/, '')
}

function nameOf({ access: { principal }, clientId }: QuotaCaller): string {
  const client = clientId === undefined ? 'a client without a name' : `client ${JSON.stringify(clientId)}`
  return principal === ANONYMOUS ? client : `${principal} with ${client}`
}
