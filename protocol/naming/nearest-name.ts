/** Suggests a correction for a misspelled name. */
import { closestMatch } from 'leven'

/** Longer input cannot be a typo, and computing its edit distance would be expensive. */
const SUGGESTION_INPUT_LENGTH_MAX = 100

/** Suggests the closest of `names` by edit distance, or undefined if none is close. */
export function nearestName(input: string, names: readonly string[]): string | undefined {
  if (input.length > SUGGESTION_INPUT_LENGTH_MAX) return undefined
  return closestMatch(input, names, { maxDistance: Math.max(2, Math.floor(input.length / 3)) })
}
