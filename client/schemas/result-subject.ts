/** Selects the default subject for the results of a queue's jobs. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { RegistryClient } from '../../schemas/registry-client.ts'

/**
 * Calls `register` with the subject that all groups of the topic share, and with the group's own. The own subject has the group's history,
 * so it decides if the shared one refuses the schema. A topic that only version 0.3.0 has used has no such history.
 */
export async function withResultSubject<Result>(
  registry: RegistryClient,
  topic: string,
  group: string,
  register: (subject: string) => Promise<Result>,
): Promise<Result> {
  const [shared, own] = [`${topic}-result`, `${topic}-result-${group}`]
  // The ACLs may allow only the shared subject, which is enough for one type of result.
  const addToHistory = (): Promise<unknown> => register(own).catch(() => {})
  const isFirst = (await registry.versionsOf(shared)).length === 0
  if (isFirst) await addToHistory()
  try {
    const result = await register(shared)
    if (!isFirst) await addToHistory()
    return result
  } catch (cause) {
    if (!TidemarkError.is(cause) || (cause.code !== 'INCOMPATIBLE_SCHEMA' && cause.code !== 'UNKNOWN_SCHEMA')) throw cause
    const subjects = await registry.call<string[]>('GET', `/subjects?subjectPrefix=${shared}-`).catch(() => [])
    if (subjects.some((subject) => subject.startsWith(`${shared}-`))) return register(own)
    const advice = `if the subject belongs to another group, give this codec the option subject: '${own}'`
    throw new TidemarkError(cause.code, `${cause.message}; ${advice}`, { cause, outcome: 'failed' })
  }
}
