/** Webhooks, which the API calls subscriptions. */
import type { ChangeDescriber } from '../access/audit/audited.ts'
import { group, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import {
  createWebhook,
  deleteWebhook,
  listWebhooks,
  pauseWebhook,
  resumeWebhook,
  testWebhook,
  updateWebhook,
  validateWebhook,
} from '../webhooks/operations/webhooks.ts'

const READER = [group('read'), topic('read')]

export const WEBHOOK_METHODS: MethodTable<Broker, 'Push'> = {
  'Push/CreateSubscription': { permissions: READER, run: createWebhook },
  'Push/ValidateSubscription': { permissions: READER, run: validateWebhook },
  'Push/UpdateSubscription': { permissions: READER, run: updateWebhook },
  'Push/ListSubscriptions': { permissions: [group('describe'), topic('describe')], kind: 'read', run: listWebhooks },
  'Push/PauseSubscription': { permissions: READER, audit: webhookAction('pause'), run: pauseWebhook },
  'Push/ResumeSubscription': { permissions: READER, audit: webhookAction('resume'), run: resumeWebhook },
  'Push/TestSubscription': { permissions: READER, audit: webhookAction('test'), run: testWebhook },
  'Push/DeleteSubscription': { permissions: READER, run: deleteWebhook },
}

function webhookAction(action: 'pause' | 'resume' | 'test'): ChangeDescriber<{ readonly name: string }, unknown> {
  return { requested: ({ name }) => ({ action, type: 'push', name }) }
}
