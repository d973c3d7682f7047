/**
 * Matches topic names against subscription patterns, and caches the results. RE2 runs in time proportional to the length of the name and
 * the size of the pattern, and patterns that are too large are rejected.
 */
import { LRUCache } from 'lru-cache'
import { RE2JS } from 're2js'
import { TidemarkError } from '../../protocol/errors.ts'
import { thrownMessage } from '../../runtime/identity.ts'

/** The maximum length of a topic pattern, in characters. */
export const PATTERN_LENGTH_MAX = 256

/** The maximum number of instructions in a compiled pattern. At this size, a name of 249 characters is matched within a millisecond. */
const PROGRAM_SIZE_MAX = 1000

/** The maximum number of compiled patterns to cache. */
const PATTERNS_MAX = 1000

/** The maximum number of match results to cache per pattern. */
const RESULTS_MAX = 100_000

interface Matcher {
  readonly isMatch: (name: string) => boolean
  readonly results: Map<string, boolean>
}

export class TopicPatterns {
  /** The compiled patterns. */
  readonly #matchers = new LRUCache<string, Matcher>({ max: PATTERNS_MAX })

  /** Throws `INVALID_REGULAR_EXPRESSION` if the pattern is malformed or too large. */
  check(pattern: string): void {
    this.#matcher(pattern)
  }

  matches(pattern: string, name: string): boolean {
    const { isMatch, results } = this.#matcher(pattern)
    const cached = results.get(name)
    if (cached !== undefined) return cached
    if (results.size >= RESULTS_MAX) results.clear()
    const result = isMatch(name)
    results.set(name, result)
    return result
  }

  #matcher(pattern: string): Matcher {
    const present = this.#matchers.get(pattern)
    const matcher = present ?? this.#compile(pattern)
    if (present === undefined) this.#matchers.set(pattern, matcher)
    return matcher
  }

  #compile(pattern: string): Matcher {
    if (pattern.length > PATTERN_LENGTH_MAX)
      throw invalid(pattern, `has ${pattern.length} characters, at most ${PATTERN_LENGTH_MAX} are allowed`)
    try {
      const compiled = RE2JS.compile(pattern)
      if (compiled.programSize() > PROGRAM_SIZE_MAX) throw invalid(pattern, 'is too large: use fewer repetitions')
      return { isMatch: (name) => compiled.matches(name), results: new Map() }
    } catch (error) {
      if (TidemarkError.is(error)) throw error
      throw invalid(pattern, thrownMessage(error))
    }
  }
}

function invalid(pattern: string, problem: string): TidemarkError {
  return new TidemarkError('INVALID_REGULAR_EXPRESSION', `${JSON.stringify(pattern.slice(0, PATTERN_LENGTH_MAX))}: ${problem}`)
}
