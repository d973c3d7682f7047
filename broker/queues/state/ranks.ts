/** The *rank* of a job is its place in the order of delivery: lower ranks are delivered first. Pure. */

/** The distance between the ranks of two priorities. It exceeds the distance between any two unfinished jobs of a partition. */
const LEVEL_RANKS = 2 ** 44

interface RankedJob {
  readonly rank?: number
  readonly latest?: { readonly rank: number } | undefined
  readonly options?: { readonly priority?: number | undefined } | undefined
}

export function priorityOf(job: Pick<RankedJob, 'options'> | undefined): number {
  return job?.options?.priority ?? 0
}

export function rankOf(offset: number, job: RankedJob | undefined): number {
  return (job?.latest?.rank ?? job?.rank ?? offset) - priorityOf(job) * LEVEL_RANKS
}

/** The lowest rank with the same priority. */
export function levelOfRank(rank: number): number {
  return Math.floor(rank / LEVEL_RANKS) * LEVEL_RANKS
}
