/**
 * The claims of custom ids (`protocol/jobs/custom-ids.ts`). They have the format of `claim-table.ts` and no window, so the fields for the
 * timestamp and the token's hash hold the parts of the token instead. Pure.
 */
import { customToken, digestOfId, partsOfToken } from '../../../protocol/jobs/custom-ids.ts'
import { type ClaimMatch, claimFrom } from './claim-table.ts'

/** Added to the time of a delayed job's token. */
const DELAYED = 0.5

export const ID_RULES = { windowMs: Number.POSITIVE_INFINITY, isLost: (): boolean => false }

/** Undefined unless the token belongs to the id. In an announcement, `offset` is the job's partition. */
export function idClaimOf(customId: string, offset: number, token: string): Buffer | undefined {
  const digest = digestOfId(customId)
  const parts = partsOfToken(digest, token)
  return parts && claimFrom(digest, offset, parts.timeMs + (parts.isDelayed ? DELAYED : 0), parts.nonce)
}

/** Matches the claims of the id. */
export function idLookupOf(customId: string): Buffer {
  return claimFrom(digestOfId(customId), 0, 0, 0)
}

/** The token of the job that has made a claim. `lookup` is any claim of the same id. */
export function tokenOfMatch(lookup: Buffer, match: Pick<ClaimMatch, 'timestampMs' | 'tokenHash'>): string {
  return customToken(lookup, { timeMs: Math.floor(match.timestampMs), isDelayed: isDelayedMatch(match), nonce: match.tokenHash })
}

export function isDelayedMatch({ timestampMs }: Pick<ClaimMatch, 'timestampMs'>): boolean {
  return !Number.isInteger(timestampMs)
}
