/** Shortens lists for errors and warnings. */

const PROBLEMS_SHOWN = 5

export function summarize(problems: readonly string[]): string {
  const omitted = problems.length - PROBLEMS_SHOWN
  return problems.slice(0, PROBLEMS_SHOWN).join('; ') + (omitted > 0 ? `; and ${omitted} more` : '')
}

/** Returns a text such as `orders and 2 more`. */
export function firstAndCount(names: readonly string[]): string {
  return `${names[0]}${names.length > 1 ? ` and ${names.length - 1} more` : ''}`
}

/** Returns one message for each distinct cause. */
export function perCause(
  findings: readonly (readonly [name: string, cause: string | undefined])[],
  messageOf: (names: string, cause: string) => string,
): string[] {
  return [...Map.groupBy(findings, ([, cause]) => cause)].flatMap(([cause, all]) =>
    cause === undefined ? [] : messageOf(firstAndCount([...new Set(all.map(([name]) => name))]), cause),
  )
}
