/** Read-modify-write of cluster metadata with optimistic concurrency control. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { TidemarkError } from '../../protocol/errors.ts'
import type { NodeServices } from './services.ts'

/** Maximum number of attempts per entry. They are exhausted only if another client changes the same entry before every attempt. */
const ATTEMPTS_MAX = 5

/**
 * Calls `submit` with the current metadata image, and retries the entries that the controller rejects with `INVALID_UPDATE_VERSION` because
 * they changed after that image. Returns one result per entry, in order.
 */
export async function withCurrentImage<Entry, Result extends { readonly error: TidemarkError | undefined }>(
  broker: Pick<NodeServices, 'catchUp' | 'view'>,
  entries: readonly Entry[],
  submit: (entries: readonly Entry[], image: MetadataImage) => Promise<readonly Result[]>,
): Promise<Result[]> {
  await broker.catchUp.sync()
  const results = [...(await submit(entries, broker.view.image))]
  for (let attempt = 1; attempt < ATTEMPTS_MAX; attempt++) {
    const outdated = [...results.keys()].filter((at) => results[at]?.error?.code === 'INVALID_UPDATE_VERSION')
    if (outdated.length === 0) break
    await broker.catchUp.sync()
    const retried = await submit(
      outdated.map((at) => entries[at] as Entry),
      broker.view.image,
    )
    for (const [index, at] of outdated.entries()) results[at] = retried[index] as Result
  }
  return results
}
