/**
 * The deduplication ids of a queue, over all its partitions. A *claim* says that a record was the first with its id. Records with that id
 * are duplicates if their timestamps are within the window of the claim's. Pure.
 *
 * A job can be cancelled before the queue has read it, and then still makes its claim. To free its id, the table stores a *waiver*, which voids
 * the claim whenever it is made.
 */
import { hash } from 'node:crypto'
import type { QueueClaimsValue } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { murmur2 } from '../../../protocol/records/partitioner.ts'
import { ClaimIndex } from './claim-index.ts'

/** See `QueueClaimsValue` for the format. */
export const CLAIM_BYTES = 36
const DIGEST_BYTES = 16
const TIMESTAMP_AT = 24
const TOKEN_HASH_AT = 32

/** A page is rewritten whenever a claim is added to it, so it is small. */
const PAGE_BYTES = 64 * CLAIM_BYTES

/** Waivers have the format of claims, and are evicted like them. Their pages have this partition. */
const WAIVERS = -1

export type ClaimPage = Readonly<QueueClaimsValue>

/** A queue has a table for its `dedupe` values, and two for its custom ids: see `id-registry.ts`. */
export type TableName = 'dedupe' | 'ids' | 'announced'

export interface ClaimRecord {
  readonly kind: 'claims'
  readonly table: TableName
  readonly slot: number
  readonly value: ClaimPage | null
}

export interface JobPosition {
  readonly partition: number
  readonly offset: number
}

/** The first job with a deduplication id. After an unclean election, its position can have another job, whose token differs. */
export interface FirstJob extends JobPosition {
  readonly tokenHash: number
}

export interface ClaimMatch extends FirstJob {
  readonly timestampMs: number
}

type StoredPage = ClaimPage & { readonly oldestMs: number; readonly newestMs: number }

export interface ClaimRules {
  readonly windowMs: number
  /** Whether the table may grow to `size` for a record with this timestamp. */
  readonly hasRoom: (size: number, timestampMs: number) => boolean
  /** Whether a restore has lost the record. */
  readonly isLost: (position: JobPosition) => boolean
}

type MatchRules = Omit<ClaimRules, 'hasRoom'>

export function hashOfToken(token: string): number {
  return murmur2(Buffer.from(token)) >>> 0
}

export function claimOf(id: Buffer, offset: number, timestampMs: number, token = ''): Buffer {
  return claimFrom(hash('sha256', id, 'buffer'), offset, timestampMs, hashOfToken(token))
}

export function claimFrom(digest: Buffer, offset: number, timestampMs: number, tokenHash: number): Buffer {
  const claim = Buffer.allocUnsafe(CLAIM_BYTES)
  digest.copy(claim, 0, 0, DIGEST_BYTES)
  claim.writeDoubleLE(offset, DIGEST_BYTES)
  claim.writeDoubleLE(timestampMs, TIMESTAMP_AT)
  claim.writeUInt32LE(tokenHash, TOKEN_HASH_AT)
  return claim
}

export function fieldsOfClaim(claims: Buffer, at = 0): Omit<ClaimMatch, 'partition'> {
  const [offset, timestampMs] = [claims.readDoubleLE(at + DIGEST_BYTES), claims.readDoubleLE(at + TIMESTAMP_AT)]
  return { offset, timestampMs, tokenHash: claims.readUInt32LE(at + TOKEN_HASH_AT) }
}

export function claimsIn(claims: Buffer): Buffer[] {
  return Array.from({ length: claims.length / CLAIM_BYTES }, (_, at) => claims.subarray(at * CLAIM_BYTES, (at + 1) * CLAIM_BYTES))
}

export class ClaimTable {
  readonly #name: TableName
  readonly #pages = new Map<number, StoredPage>()
  readonly #index = new ClaimIndex()
  /** The slots of each partition's pages. `last` is the one that was written last. */
  readonly #partitions = new Map<number, { readonly slots: Set<number>; last: number }>()
  /** All slots below this one are in use. */
  #firstFreeSlot = 0
  /** No slot from this one on is in use. */
  #endSlot = 0
  #size = 0

  constructor(name: TableName = 'dedupe') {
    this.#name = name
  }

  get size(): number {
    return this.#size
  }

  apply({ slot, value }: ClaimRecord): void {
    const before = this.#pages.get(slot)
    const keptBytes =
      before !== undefined && value?.claims.subarray(0, before.claims.length).equals(before.claims) ? before.claims.length : 0
    if (before !== undefined) {
      for (let at = keptBytes; at < before.claims.length; at += CLAIM_BYTES) this.#index.delete(before.claims.readUInt32LE(at), slot)
      this.#partitions.get(before.partition)?.slots.delete(slot)
    }
    this.#size += ((value?.claims.length ?? 0) - (before?.claims.length ?? 0)) / CLAIM_BYTES
    if (value === null) {
      this.#pages.delete(slot)
      this.#firstFreeSlot = Math.min(this.#firstFreeSlot, slot)
      return
    }
    // A slice would keep a larger buffer in memory.
    const claims = Buffer.allocUnsafeSlow(value.claims.length).fill(value.claims)
    let [oldestMs, newestMs] = [Number.POSITIVE_INFINITY, 0]
    for (let at = 0; at < claims.length; at += CLAIM_BYTES) {
      if (at >= keptBytes) this.#index.add(claims.readUInt32LE(at), slot)
      oldestMs = Math.min(oldestMs, claims.readDoubleLE(at + TIMESTAMP_AT))
      newestMs = Math.max(newestMs, claims.readDoubleLE(at + TIMESTAMP_AT))
    }
    this.#endSlot = Math.max(this.#endSlot, slot + 1)
    this.#pages.set(slot, { ...value, claims, oldestMs, newestMs })
    this.#partitions.set(value.partition, { slots: (this.#partitions.get(value.partition)?.slots ?? new Set()).add(slot), last: slot })
  }

  /** Decides the claims in `request`, in order, until there is no room. A record that has claimed its id before is not a duplicate. */
  claim(request: ClaimPage, rules: ClaimRules) {
    const { partition, claims } = request
    const duplicates: (ClaimMatch & { readonly index: number })[] = []
    const added: Buffer[] = []
    const addedByHash = new Map<number, Pick<ClaimPage, 'partition' | 'claims'>[]>()
    let index = 0
    for (; index < claims.length / CLAIM_BYTES; index++) {
      const claim = claims.subarray(index * CLAIM_BYTES, (index + 1) * CLAIM_BYTES)
      if (this.#isWaived(claim, claim.readUInt32LE(TOKEN_HASH_AT))) continue
      const key = claim.readUInt32LE(0)
      const earlier = addedByHash.get(key) ?? []
      const stored = [...new Set(this.#index.slotsOf(key))].map((slot) => this.#pages.get(slot) as ClaimPage)
      const matches = [...stored, ...earlier]
        .flatMap((page) => matchesIn(page, claim, rules))
        .filter(({ tokenHash }) => !this.#isWaived(claim, tokenHash))
      if (matches.some((match) => match.partition === partition && match.offset === claim.readDoubleLE(DIGEST_BYTES))) continue
      if (matches[0] !== undefined) duplicates.push({ index, ...matches[0] })
      else if (rules.hasRoom(this.#size + added.length + 1, claim.readDoubleLE(TIMESTAMP_AT))) {
        added.push(claim)
        addedByHash.set(key, [...earlier, { partition, claims: claim }])
      } else break
    }
    return { count: index, duplicates, records: added.length === 0 ? [] : this.#append(request, added) }
  }

  /** See `ClaimLookup`. */
  lookUp(claims: Buffer, rules: MatchRules): { readonly first: FirstJob | undefined; readonly waived: number[] } {
    const claimAt = (index: number): Buffer => claims.subarray(index * CLAIM_BYTES, (index + 1) * CLAIM_BYTES)
    const indexes = Array.from({ length: claims.length / CLAIM_BYTES }, (_, index) => index)
    return {
      first: this.matches(claimAt(0), rules).find(({ tokenHash }) => !this.#isWaived(claimAt(0), tokenHash)),
      waived: indexes.filter((index) => this.#isWaived(claimAt(index), claimAt(index).readUInt32LE(TOKEN_HASH_AT))),
    }
  }

  /** The stored claims that `claims` match, each with the epoch of the leader that made it. */
  matches(claims: Buffer, rules: MatchRules): (ClaimMatch & { readonly leaderEpoch: number })[] {
    const found = []
    for (let at = 0; at < claims.length; at += CLAIM_BYTES)
      for (const slot of new Set(this.#index.slotsOf(claims.readUInt32LE(at)))) {
        const page = this.#pages.get(slot) as ClaimPage
        for (const match of matchesIn(page, claims.subarray(at, at + CLAIM_BYTES), rules))
          found.push({ ...match, leaderEpoch: page.leaderEpoch })
      }
    return found
  }

  /** The stored claims with the same id and token. */
  sameAs(claim: Buffer): ClaimMatch[] {
    return this.matches(claim, { windowMs: 1, isLost: () => false }).filter(
      ({ tokenHash }) => tokenHash === claim.readUInt32LE(TOKEN_HASH_AT),
    )
  }

  has(claim: Buffer): boolean {
    return this.sameAs(claim).length > 0
  }

  /** The records that store claims without deciding them. */
  add(claims: readonly Buffer[], nowMs: number): ClaimRecord[] {
    return claims.length === 0 ? [] : this.#append({ partition: 0, leaderEpoch: 0, claimedMs: nowMs }, claims)
  }

  /** The records that remove the claims with the same ids and tokens. */
  without(claims: Buffer): ClaimRecord[] {
    const identityOf = (claim: Buffer): string => claim.toString('latin1', 0, DIGEST_BYTES) + claim.toString('latin1', TIMESTAMP_AT)
    const removed = new Set(claimsIn(claims).map(identityOf))
    const slots = new Set(claimsIn(claims).flatMap((claim) => this.#index.slotsOf(claim.readUInt32LE(0))))
    return this.filter([...slots], (claim) => !removed.has(identityOf(claim)))
  }

  slots(isWanted: (page: StoredPage) => boolean): number[] {
    const slots: number[] = []
    for (const [slot, page] of this.#pages) if (isWanted(page)) slots.push(slot)
    return slots
  }

  /** The records that remove all but the kept claims from these pages. */
  filter(slots: readonly number[], isKept: (claim: Buffer, page: ClaimPage) => boolean): ClaimRecord[] {
    return slots.flatMap((slot) => {
      const page = this.#pages.get(slot)
      if (page === undefined) return []
      const kept = claimsIn(page.claims).filter((claim) => isKept(claim, page))
      if (kept.length * CLAIM_BYTES === page.claims.length) return []
      return this.#record(slot, kept.length === 0 ? null : { ...page, claims: Buffer.concat(kept) })
    })
  }

  offsetsIn(partition: number, slots: readonly number[]): number[] {
    const pages = slots.map((slot) => this.#pages.get(slot)).filter((page) => page?.partition === partition) as ClaimPage[]
    return pages.flatMap(({ claims }) => claimsIn(claims).map((claim) => claim.readDoubleLE(DIGEST_BYTES)))
  }

  /** The records that remove a partition's claims from `offset` on, if they were made before `leaderEpoch`. */
  forget(partition: number, leaderEpoch: number, offset: number): ClaimRecord[] {
    return [...(this.#partitions.get(partition)?.slots ?? [])].flatMap((slot): ClaimRecord[] => {
      const page = this.#pages.get(slot) as ClaimPage
      let end = page.claims.length
      while (page.leaderEpoch < leaderEpoch && end > 0 && offsetBefore(page.claims, end) >= offset) end -= CLAIM_BYTES
      if (end === page.claims.length) return []
      return [this.#record(slot, end === 0 ? null : { ...page, claims: page.claims.subarray(0, end) })]
    })
  }

  /** The records that remove at most `max` pages whose timestamps and whose time of the last claim are below these limits. */
  evict(timestampMs: number, claimedMs: number, max: number): ClaimRecord[] {
    const old = this.#pages.entries().filter(([, page]) => page.newestMs < timestampMs && page.claimedMs < claimedMs)
    return Array.from(old.take(max), ([slot]) => this.#record(slot, null))
  }

  /** Like `evict`, for waivers only, and with one limit for both times. */
  evictWaivers(beforeMs: number, max: number): ClaimRecord[] {
    const isOld = (page: StoredPage | undefined): boolean => page !== undefined && Math.max(page.newestMs, page.claimedMs) < beforeMs
    const slots = [...(this.#partitions.get(WAIVERS)?.slots ?? [])].filter((slot) => isOld(this.#pages.get(slot)))
    return slots.slice(0, max).map((slot) => this.#record(slot, null))
  }

  /** The records that void a claim. */
  waive(claim: Buffer, nowMs: number): ClaimRecord[] {
    const tokenHash = claim.readUInt32LE(TOKEN_HASH_AT)
    if (this.#isWaived(claim, tokenHash)) return []
    const waiver = waiverOf(claim, tokenHash)
    // The entries of a page have increasing offsets.
    waiver.writeDoubleLE(nowMs, DIGEST_BYTES)
    return this.#append({ partition: WAIVERS, leaderEpoch: 0, claimedMs: nowMs }, [waiver])
  }

  /** The offsets of at most `max` of a partition's claims, in whole pages from `fromSlot` on. */
  list(partition: number, fromSlot: number, max: number): { offsets: number[]; nextSlot: number } {
    const offsets: number[] = []
    let nextSlot = fromSlot
    for (; nextSlot < this.#endSlot && offsets.length + PAGE_BYTES / CLAIM_BYTES <= max; nextSlot++)
      offsets.push(...this.offsetsIn(partition, [nextSlot]))
    return { offsets, nextSlot }
  }

  /** The records that remove the claims of these offsets from a range of slots. */
  remove(partition: number, offsets: ReadonlySet<number>, fromSlot: number, toSlot: number): ClaimRecord[] {
    const slots = Array.from({ length: Math.max(0, Math.min(toSlot, this.#endSlot) - fromSlot) }, (_, at) => fromSlot + at)
    return this.filter(slots, (claim, page) => page.partition !== partition || !offsets.has(claim.readDoubleLE(DIGEST_BYTES)))
  }

  #record(slot: number, value: ClaimPage | null): ClaimRecord {
    return { kind: 'claims', table: this.#name, slot, value }
  }

  #isWaived(claim: Buffer, tokenHash: number): boolean {
    if (!this.#partitions.get(WAIVERS)?.slots.size) return false
    return this.matches(waiverOf(claim, tokenHash), { windowMs: Number.POSITIVE_INFINITY, isLost: () => false }).length > 0
  }

  #append(request: Omit<ClaimPage, 'claims'>, added: readonly Buffer[]): ClaimRecord[] {
    const last = this.#partitions.get(request.partition)?.last ?? -1
    const page = this.#pages.get(last)
    const isOpen =
      page?.partition === request.partition &&
      page.leaderEpoch === request.leaderEpoch &&
      page.claims.length < PAGE_BYTES &&
      (this.#name === 'announced' || offsetBefore(page.claims, page.claims.length) < offsetBefore(added[0] as Buffer, CLAIM_BYTES))
    const claims = Buffer.concat(isOpen ? [page.claims, ...added] : added)
    const records: ClaimRecord[] = []
    while (this.#pages.has(this.#firstFreeSlot)) this.#firstFreeSlot++
    for (let at = 0, free = this.#firstFreeSlot; at < claims.length; at += PAGE_BYTES) {
      while (this.#pages.has(free)) free++
      records.push(this.#record(isOpen && at === 0 ? last : free++, { ...request, claims: claims.subarray(at, at + PAGE_BYTES) }))
    }
    return records
  }
}

/** The digest of a waiver includes the job's token, so it matches no claim, and no waiver of another job. */
function waiverOf(claim: Buffer, tokenHash: number): Buffer {
  const waiver = Buffer.from(claim)
  waiver.writeInt32LE(claim.readInt32LE(0) ^ tokenHash, 0)
  waiver.writeInt32LE(~claim.readInt32LE(4), 4)
  return waiver
}

/** The offset in the claim that ends at `end`. */
function offsetBefore(claims: Buffer, end: number): number {
  return claims.readDoubleLE(end - CLAIM_BYTES + DIGEST_BYTES)
}

function matchesIn({ partition, claims }: Pick<ClaimPage, 'partition' | 'claims'>, claim: Buffer, rules: MatchRules): ClaimMatch[] {
  const matches: ClaimMatch[] = []
  for (let at = 0; at < claims.length; at += CLAIM_BYTES) {
    if (claims[at] !== claim[0] || claim.compare(claims, at, at + DIGEST_BYTES, 0, DIGEST_BYTES) !== 0) continue
    const position = { partition, ...fieldsOfClaim(claims, at) }
    const distanceMs = Math.abs(position.timestampMs - claim.readDoubleLE(TIMESTAMP_AT))
    if (distanceMs < rules.windowMs && !rules.isLost(position)) matches.push(position)
  }
  return matches
}
