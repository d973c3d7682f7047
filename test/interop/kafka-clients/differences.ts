/** Compares expected and actual lines, and describes the differences. */

const SHOWN = 80

export interface Comparison {
  readonly expected: readonly string[]
  readonly seen: readonly string[]
  /**
   * Returns the sequence, such as a partition or key, that a line belongs to. Lines of one sequence must be in order; different sequences
   * may interleave.
   */
  readonly sequenceOf: (line: string) => string
  /** Whether duplicates are allowed. If so, order is not checked. */
  readonly mayRepeat: boolean
}

/** Describes how the actual lines differ from the expected ones. Returns undefined if there is no difference. */
export function differenceOf({ expected, seen, sequenceOf, mayRepeat }: Comparison): string | undefined {
  const wanted = new Set(expected)
  const found = new Set(seen)
  const missing = expected.filter((line) => !found.has(line))
  const foreign = seen.filter((line) => !wanted.has(line))
  const copies = seen.filter((line, at) => seen.indexOf(line) !== at)
  const wrong = [
    ...describe(missing, 'missing'),
    ...describe(foreign, 'not expected'),
    ...(mayRepeat ? [] : describe(copies, 'there again')),
  ]
  if (wrong.length === 0 && !mayRepeat) wrong.push(...describe(misplaced(expected, seen, sequenceOf), 'out of order'))
  return wrong.length === 0 ? undefined : `expected ${expected.length} records, saw ${seen.length}: ${wrong.join('; ')}`
}

function misplaced(expected: readonly string[], seen: readonly string[], sequenceOf: (line: string) => string): string[] {
  const sequences = Map.groupBy(seen, sequenceOf)
  return [...Map.groupBy(expected, sequenceOf)].flatMap(([name, lines]) => lines.filter((line, at) => sequences.get(name)?.[at] !== line))
}

function describe(lines: readonly string[], what: string): string[] {
  const [first] = lines
  return first === undefined ? [] : [`${lines.length} ${what}, first ${JSON.stringify(first.slice(0, SHOWN))}`]
}
