/** Audit records for changes to webhooks. */
import type { ChangeDescriber } from '../access/audit/audited.ts'

/** For the operations whose request is the name of a webhook. */
export function webhookAction(action: 'pause' | 'resume' | 'test'): ChangeDescriber<string, unknown> {
  return { requested: (name) => ({ action, type: 'push', name }) }
}
