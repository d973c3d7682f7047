/** Push subscriptions on the wire and back. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type {
  CreateSubscriptionRequest,
  CreateSubscriptionResponse,
  ListSubscriptionsResponse,
  PushSubscription as PushSubscriptionMessage,
} from '../../../protocol/gen/tidemark/v1/push.ts'
import type { CreatePush, PushDescription, PushSubscription, CreatedPush } from '../../webhooks/operations/webhooks.ts'

/** Throws `INVALID_REQUEST` when there is no subscription. */
export function decodeCreatePush({ subscription, ...options }: CreateSubscriptionRequest): CreatePush {
  if (subscription === undefined)
    throw new TidemarkError('INVALID_REQUEST', 'there is no subscription in the request', { outcome: 'failed' })
  return { ...options, subscription }
}

export function encodeCreated({ subscription, secret }: CreatedPush): CreateSubscriptionResponse {
  return { subscription: encodeSubscription(subscription), secret }
}

export function encodeSubscriptions(found: readonly PushDescription[]): ListSubscriptionsResponse {
  return {
    subscriptions: found.map(({ subscription, nodes, ...rest }) => ({
      subscription: encodeSubscription(subscription),
      ...rest,
      nodes: nodes.map((node) => ({ ...node, attempts: [...node.attempts] })),
    })),
  }
}

/** What another node has answered. */
export function decodeSubscriptions({ subscriptions }: ListSubscriptionsResponse): readonly PushDescription[] {
  return subscriptions.flatMap(({ subscription, ...rest }) => (subscription === undefined ? [] : [{ ...rest, subscription }]))
}

export function encodeSubscription(subscription: PushSubscription): PushSubscriptionMessage {
  return { ...subscription, filter: [...subscription.filter], headers: { ...subscription.headers } }
}
