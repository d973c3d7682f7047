/** Formats a thrown value as the failure reason of a job or dead letter. */
import { inspect } from 'node:util'
import { isError } from '../runtime/identity.ts'

/** The maximum length of a failure reason. Nodes truncate longer ones. */
const REASON_LENGTH_MAX = 500

/** Converts a thrown value to a failure reason. Accepts any value, because handlers can throw values that are not errors. */
export function reasonOf(error: unknown): string {
  if (error === undefined) return ''
  const text = isError(error) ? error.message || error.name : typeof error === 'string' ? error : inspect(error, { depth: 1 })
  return text.slice(0, REASON_LENGTH_MAX).toWellFormed()
}
