/** Webhooks, which the API calls subscriptions. */
import { audited } from '../access/audit/audited.ts'
import { group, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { webhookAction } from '../webhooks/audit-changes.ts'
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
import { coded } from './coded.ts'
import { decodeCreateWebhook, decodeValidateWebhook, encodeCreated, encodeWebhook, encodeWebhooks } from './webhook-codec.ts'

export const WEBHOOK_METHODS: MethodTable<Broker, 'Push'> = {
  'Push/CreateSubscription': { permissions: [group('read'), topic('read')], run: coded(decodeCreateWebhook, createWebhook, encodeCreated) },
  'Push/ValidateSubscription': {
    permissions: [group('read'), topic('read')],
    run: coded(decodeValidateWebhook, validateWebhook, (differences) => differences),
  },
  'Push/UpdateSubscription': {
    permissions: [group('read'), topic('read')],
    run: coded(
      ({ filter, ...change }) => ({ ...change, filter: filter?.conditions }),
      updateWebhook,
      (subscription) => ({ subscription: encodeWebhook(subscription) }),
    ),
  },
  'Push/ListSubscriptions': { permissions: [group('describe'), topic('describe')], run: coded(nameOf, listWebhooks, encodeWebhooks) },
  'Push/PauseSubscription': {
    permissions: [group('read'), topic('read')],
    run: coded(nameOf, audited(pauseWebhook, webhookAction('pause')), emptyResponse),
  },
  'Push/ResumeSubscription': {
    permissions: [group('read'), topic('read')],
    run: coded(nameOf, audited(resumeWebhook, webhookAction('resume')), emptyResponse),
  },
  'Push/TestSubscription': {
    permissions: [group('read'), topic('read')],
    run: coded(nameOf, audited(testWebhook, webhookAction('test')), (attempt) => ({ attempt })),
  },
  'Push/DeleteSubscription': { permissions: [group('read'), topic('read')], run: coded(nameOf, deleteWebhook, emptyResponse) },
}

function nameOf({ name }: { readonly name: string }): string {
  return name
}

function emptyResponse(): Record<string, never> {
  return {}
}
