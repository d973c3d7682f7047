/** The `Push` service: which operation answers each call. */
import type { PushServer } from '../../../protocol/gen/tidemark/v1/push.ts'
import { audited } from '../../access/audit/audited.ts'
import { subscriptionAction } from '../../queues/audit-changes.ts'
import type { Broker } from '../../broker.ts'
import {
  createSubscription,
  deleteSubscription,
  listSubscriptions,
  pauseSubscription,
  resumeSubscription,
  testSubscription,
  updateSubscription,
} from '../../webhooks/operations/webhooks.ts'
import { handlersFor } from './calls.ts'
import { decodeCreatePush, encodeCreated, encodeSubscription, encodeSubscriptions } from './push-codec.ts'

export function createPushService(broker: Broker): PushServer {
  const handle = handlersFor(broker)
  return {
    createSubscription: handle(decodeCreatePush, createSubscription, encodeCreated),
    updateSubscription: handle(
      ({ filter, ...change }) => ({ ...change, filter: filter?.conditions }),
      updateSubscription,
      (subscription) => ({ subscription: encodeSubscription(subscription) }),
    ),
    listSubscriptions: handle(nameOf, listSubscriptions, encodeSubscriptions),
    pauseSubscription: handle(nameOf, audited(pauseSubscription, subscriptionAction('pause')), nothing),
    resumeSubscription: handle(nameOf, audited(resumeSubscription, subscriptionAction('resume')), nothing),
    testSubscription: handle(nameOf, audited(testSubscription, subscriptionAction('test')), (attempt) => ({ attempt })),
    deleteSubscription: handle(nameOf, deleteSubscription, nothing),
  }
}

function nameOf({ name }: { readonly name: string }): string {
  return name
}

function nothing(): Record<string, never> {
  return {}
}
