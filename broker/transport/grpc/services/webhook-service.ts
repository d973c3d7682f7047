/** The `Push` service, which manages webhooks: maps each RPC to its operation. */
import type { PushServer } from '../../../../protocol/gen/tidemark/v1/push.ts'
import { audited } from '../../../access/audit/audited.ts'
import type { Broker } from '../../../broker.ts'
import { webhookAction } from '../../../webhooks/audit-changes.ts'
import {
  createWebhook,
  deleteWebhook,
  listWebhooks,
  pauseWebhook,
  resumeWebhook,
  testWebhook,
  updateWebhook,
  validateWebhook,
} from '../../../webhooks/operations/webhooks.ts'
import { handlersFor } from '../calls.ts'
import { decodeCreateWebhook, decodeValidateWebhook, encodeCreated, encodeWebhook, encodeWebhooks } from './webhook-codec.ts'

export function createWebhookService(broker: Broker): PushServer {
  const handle = handlersFor(broker)
  return {
    createSubscription: handle(decodeCreateWebhook, createWebhook, encodeCreated),
    validateSubscription: handle(decodeValidateWebhook, validateWebhook, (differences) => differences),
    updateSubscription: handle(
      ({ filter, ...change }) => ({ ...change, filter: filter?.conditions }),
      updateWebhook,
      (subscription) => ({ subscription: encodeWebhook(subscription) }),
    ),
    listSubscriptions: handle(nameOf, listWebhooks, encodeWebhooks),
    pauseSubscription: handle(nameOf, audited(pauseWebhook, webhookAction('pause')), emptyResponse),
    resumeSubscription: handle(nameOf, audited(resumeWebhook, webhookAction('resume')), emptyResponse),
    testSubscription: handle(nameOf, audited(testWebhook, webhookAction('test')), (attempt) => ({ attempt })),
    deleteSubscription: handle(nameOf, deleteWebhook, emptyResponse),
  }
}

function nameOf({ name }: { readonly name: string }): string {
  return name
}

function emptyResponse(): Record<string, never> {
  return {}
}
