/**
 * The result of deciding a request: the records to commit, and the response to send once they are committed.
 *
 * Decisions are pure functions of the image and the request, with any randomness passed in. An invalid entry never fails the other entries
 * of a request.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'

export interface Decision<Response> {
  readonly records: readonly MetadataRecord[]
  readonly response: Response
}

/** Decides one entry of a request. If `decide` throws a `TidemarkError`, `onError` converts it to the entry's result. */
export function decideEntry<Result>(decide: () => Result, onError: (error: TidemarkError) => Result): Result {
  try {
    return decide()
  } catch (error) {
    // Any other error is a bug and must not become a result.
    if (!TidemarkError.is(error)) throw error
    return onError(error)
  }
}

/** Returns a check that rejects every key that occurs more than once in the request, because it is ambiguous which entry should apply. */
export function repeatChecker(noun: string, keys: readonly string[]): (key: string) => void {
  const counts = new Map<string, number>()
  for (const key of keys) counts.set(key, (counts.get(key) ?? 0) + 1)
  return (key) => {
    if ((counts.get(key) ?? 0) > 1)
      throw new TidemarkError('INVALID_REQUEST', `${noun} ${JSON.stringify(key)} appears more than once in the request`)
  }
}
