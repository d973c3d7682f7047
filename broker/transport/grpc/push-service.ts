/** The `Push` service: which operation answers each call. */
import type { PushServer } from '../../../protocol/gen/tidemark/v1/push.ts'
import { audited } from '../../access/audit/audited.ts'
import type { Broker } from '../../broker.ts'
import {
  createWebhook,
  deleteWebhook,
  listWebhooks,
  pauseWebhook,
  resumeWebhook,
  testWebhook,
  updateWebhook,
} from '../../webhooks/operations/webhooks.ts'
import { handlersFor } from './calls.ts'
import { decodeCreatePush, encodeCreated, encodeSubscription, encodeSubscriptions } from './push-codec.ts'
import { subscriptionAction } from '../../webhooks/audit-changes.ts'

export function createPushService(broker: Broker): PushServer {
  const handle = handlersFor(broker)
  return {
    createSubscription: handle(decodeCreatePush, createWebhook, encodeCreated),
    updateSubscription: handle(
      ({ filter, ...change }) => ({ ...change, filter: filter?.conditions }),
      updateWebhook,
      (subscription) => ({ subscription: encodeSubscription(subscription) }),
    ),
    listSubscriptions: handle(nameOf, listWebhooks, encodeSubscriptions),
    pauseSubscription: handle(nameOf, audited(pauseWebhook, subscriptionAction('pause')), nothing),
    resumeSubscription: handle(nameOf, audited(resumeWebhook, subscriptionAction('resume')), nothing),
    testSubscription: handle(nameOf, audited(testWebhook, subscriptionAction('test')), (attempt) => ({ attempt })),
    deleteSubscription: handle(nameOf, deleteWebhook, nothing),
  }
}

function nameOf({ name }: { readonly name: string }): string {
  return name
}

function nothing(): Record<string, never> {
  return {}
}
