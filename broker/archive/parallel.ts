/** Runs requests to a store with bounded concurrency. */
import { forEachConcurrently } from '../../runtime/concurrently.ts'

const CONCURRENCY = 16

/** Maps the items in order. After a failure no further item is started, and the promise rejects once the others have ended. */
export async function inParallel<Item, Result>(items: readonly Item[], map: (item: Item) => Promise<Result>): Promise<Result[]> {
  const results: Result[] = []
  const failures: unknown[] = []
  await forEachConcurrently([...items.entries()], CONCURRENCY, async ([at, item]) => {
    try {
      if (failures.length === 0) results[at] = await map(item)
    } catch (error) {
      failures.push(error)
    }
  })
  if (failures.length > 0) throw failures[0]
  return results
}
