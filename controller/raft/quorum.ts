/** Majority calculations for commits and elections. */

export type VoteResult = 'won' | 'lost' | 'pending'

/** Returns the highest index that a majority has reached. `matches` holds each voter's match index. */
export function committedIndex(matches: readonly number[]): number {
  if (matches.length === 0) return Number.POSITIVE_INFINITY
  const sorted = [...matches].sort((a, b) => b - a)
  return sorted[majority(matches.length) - 1] as number
}

/** Tallies an election. `votes` maps a voter to true (granted) or false (rejected), and omits voters that have not responded. */
export function voteResult(voters: readonly number[], votes: ReadonlyMap<number, boolean>): VoteResult {
  const granted = voters.filter((id) => votes.get(id) === true).length
  const rejected = voters.filter((id) => votes.get(id) === false).length
  if (granted >= majority(voters.length)) return 'won'
  return voters.length - rejected < majority(voters.length) ? 'lost' : 'pending'
}

export function majority(count: number): number {
  return Math.floor(count / 2) + 1
}
