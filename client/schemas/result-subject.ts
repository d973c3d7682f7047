/** Selects the default subject for the results of a queue's jobs. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { RegistryClient } from '../../schemas/registry-client.ts'

/**
 * Calls `register` with the group's own subject. Version 0.3.0 had one subject for all groups of a topic. That one stays in use where it
 * exists, so that its versions and settings still apply, and where the group's subject is not allowed.
 */
export async function withResultSubject<Result>(
  registry: RegistryClient,
  topic: string,
  group: string,
  register: (subject: string) => Promise<Result>,
): Promise<Result> {
  const [shared, own] = [`${topic}-result`, `${topic}-result-${group}`]
  const exists = async (subject: string): Promise<boolean> => (await registry.versionsOf(subject)).length > 0
  if (await exists(own)) return register(own)
  if (!(await exists(shared)))
    return register(own).catch((error: unknown) => {
      if (!isNotAllowed(error)) throw error
      return register(shared).catch((second: unknown) => {
        throw isNotAllowed(second) ? error : second
      })
    })
  return register(shared).catch((cause: unknown) => {
    if (!TidemarkError.is(cause) || cause.code !== 'INCOMPATIBLE_SCHEMA') throw cause
    const advice = `if the subject belongs to another group, give this codec the option subject: '${own}'`
    throw new TidemarkError(cause.code, `${cause.message}; ${advice}`, { cause, outcome: 'failed' })
  })
}

/** A subject whose name is too long fails with `INVALID_REQUEST`. */
function isNotAllowed(error: unknown): boolean {
  return TidemarkError.is(error) && (error.code === 'SUBJECT_AUTHORIZATION_FAILED' || error.code === 'INVALID_REQUEST')
}
