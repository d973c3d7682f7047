/** A bug to inject: `find` is replaced with `replace` in `file`. */
export interface Mutant {
  readonly id: string
  readonly what: string
  readonly file: string
  /** Must occur exactly once in the file. */
  readonly find: string
  readonly replace: string
  /** Test files that must detect the mutant, relative to the project root. If omitted, the simulation must detect it. */
  readonly tests?: readonly string[]
}

/** A known bug that has no mutant. */
export interface OmittedBug {
  readonly id: string
  readonly what: string
  /** The reason, as a full sentence. */
  readonly why: string
}
