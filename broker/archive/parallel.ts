/** Runs requests to a store with bounded concurrency. */

const CONCURRENCY = 16

/** Maps the items in order. After a failure no further item is started, and the promise rejects once the others have ended. */
export async function inParallel<Item, Result>(items: readonly Item[], map: (item: Item) => Promise<Result>): Promise<Result[]> {
  const results: Result[] = []
  const failures: unknown[] = []
  const entries = items.entries()
  const work = async (): Promise<void> => {
    for (const [at, item] of entries) {
      if (failures.length > 0) return
      results[at] = await map(item)
    }
  }
  await Promise.all(
    Array.from({ length: Math.min(CONCURRENCY, items.length) }, () => work().catch((error: unknown) => failures.push(error))),
  )
  if (failures.length > 0) throw failures[0]
  return results
}
