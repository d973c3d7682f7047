/** Authorizes each entry of a batch request separately. */
import type { TidemarkError } from '../../protocol/errors.ts'

/**
 * Runs `execute` on the authorized entries, and calls `refuse` for the others. Returns one result per entry in request order, provided that
 * `execute` preserves the order of its input.
 */
export async function onlyAllowed<Entry, Result>(
  entries: readonly Entry[],
  refusalOf: (entry: Entry) => TidemarkError | undefined,
  execute: (allowed: readonly Entry[]) => Promise<readonly Result[]>,
  refuse: (entry: Entry, error: TidemarkError) => Result,
): Promise<readonly Result[]> {
  const refusals = entries.map(refusalOf)
  if (refusals.every((refusal) => refusal === undefined)) return execute(entries)
  const allowed = entries.filter((_, at) => refusals[at] === undefined)
  const results = (allowed.length === 0 ? [] : await execute(allowed)).values()
  return entries.map((entry, at) => {
    const refusal = refusals[at]
    return refusal === undefined ? (results.next().value as Result) : refuse(entry, refusal)
  })
}
