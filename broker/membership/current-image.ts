/** Changes that depend on what is there already. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { TidemarkError } from '../../protocol/errors.ts'
import type { Broker } from '../broker.ts'

/** Somebody else has to change the same thing each time for all of them to fail. */
const ATTEMPTS_MAX = 5

/**
 * Has `ask` decide from the image as it is now, and again for the entries that were changed meanwhile: the controller refuses those when it
 * is told the version of the image. One result per entry, in order.
 */
export async function fromPresentImage<Entry, Result extends { readonly error: TidemarkError | undefined }>(
  broker: Broker,
  entries: readonly Entry[],
  ask: (entries: readonly Entry[], image: MetadataImage) => Promise<readonly Result[]>,
): Promise<Result[]> {
  await broker.catchUp.present()
  const results = [...(await ask(entries, broker.view.image))]
  for (let attempt = 1; attempt < ATTEMPTS_MAX; attempt++) {
    const outdated = [...results.keys()].filter((at) => results[at]?.error?.code === 'INVALID_UPDATE_VERSION')
    if (outdated.length === 0) break
    await broker.catchUp.present()
    const again = await ask(
      outdated.map((at) => entries[at] as Entry),
      broker.view.image,
    )
    for (const [index, at] of outdated.entries()) results[at] = again[index] as Result
  }
  return results
}
