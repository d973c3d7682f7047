/** The interface between `main.ts` and the comparison of one schema format. */

export interface Report {
  /** Counts one result on which all implementations agree. `check` is its kind, such as "decoded value". */
  agree(check: string): void
  /** Counts a difference that the manual lists. */
  known(reason: string): void
  /** Reports any other difference, which fails the run. */
  differ(seed: number, description: string): void
}

/** Generates one case per seed, and gives it to tidemark and to the other implementations. A case depends only on its seed. */
export type Comparison = (seeds: readonly number[], report: Report) => Promise<void>
