/** Runs and awaits concurrent work. */

/**
 * Maps the items, at most `concurrency` at a time, and keeps their order. After a failure it starts no further item, waits for those in
 * flight, and throws the first error.
 */
export async function mapConcurrently<Item, Result>(
  items: readonly Item[],
  concurrency: number,
  map: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = []
  const errors: unknown[] = []
  const rest = items.entries()
  const worker = async (): Promise<void> => {
    try {
      for (const [at, item] of rest) if (errors.length === 0) results[at] = await map(item)
    } catch (error) {
      errors.push(error)
    }
  }
  await Promise.all(Array.from({ length: Math.min(concurrency, items.length) }, worker))
  if (errors.length > 0) throw errors[0]
  return results
}

/** Like `Promise.all`, but waits for every promise to settle, so that no work is still running when the caller sees a failure. */
export async function allOf(work: readonly Promise<unknown>[]): Promise<void> {
  for (const result of await Promise.allSettled(work)) if (result.status === 'rejected') throw result.reason
}
