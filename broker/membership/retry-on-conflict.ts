/** Retries a compare-and-set on the controller. */
import { TidemarkError } from '../../protocol/errors.ts'

const ATTEMPTS_MAX = 5

/** Calls `change` again if it fails with `INVALID_UPDATE_VERSION`. It must read the current state each time. */
export async function retryOnConflict<Result>(change: () => Promise<Result>): Promise<Result> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await change()
    } catch (error) {
      if (attempt === ATTEMPTS_MAX || !TidemarkError.is(error) || error.code !== 'INVALID_UPDATE_VERSION') throw error
    }
  }
}
