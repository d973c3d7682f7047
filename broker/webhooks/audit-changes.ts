/** Audit records for changes to webhooks. */
import type { ChangeDescriber } from '../access/audit/audited.ts'

/** Describes the audit record of a pause, resume or test, whose request is just the webhook's name. */
export function webhookAction(action: 'pause' | 'resume' | 'test'): ChangeDescriber<string, unknown> {
  return { requested: (name) => ({ action, type: 'push', name }) }
}
