/** Suggests a correction for a misspelled name. */

/** Longer input cannot be a typo, and computing its edit distance would be expensive. */
const SUGGESTION_INPUT_LENGTH_MAX = 100

/** Suggests the closest of `names` by edit distance, or undefined if none is close. */
export function nearestName(input: string, names: readonly string[]): string | undefined {
  if (input.length > SUGGESTION_INPUT_LENGTH_MAX) return undefined
  let nearest: string | undefined
  let maxDistance = Math.max(2, Math.floor(input.length / 3))
  for (const name of names) {
    // The distance of two names is at least the difference of their lengths.
    const distance = Math.abs(name.length - input.length) > maxDistance ? Number.POSITIVE_INFINITY : editDistance(input, name)
    if (distance > maxDistance) continue
    nearest = name
    maxDistance = distance - 1
  }
  return nearest
}

/** Levenshtein distance, computed row by row in a single array. */
function editDistance(a: string, b: string): number {
  const row = Array.from({ length: b.length + 1 }, (_, column) => column)
  for (let line = 1; line <= a.length; line++) {
    let aboveLeft = line - 1
    row[0] = line
    for (let column = 1; column <= b.length; column++) {
      const above = row[column] ?? 0
      const substitution = aboveLeft + (a.charCodeAt(line - 1) === b.charCodeAt(column - 1) ? 0 : 1)
      row[column] = Math.min(substitution, above + 1, (row[column - 1] ?? 0) + 1)
      aboveLeft = above
    }
  }
  return row[b.length] ?? 0
}
