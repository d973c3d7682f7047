/** Push subscriptions on the wire and back. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type {
  CreateSubscriptionRequest,
  CreateSubscriptionResponse,
  ListSubscriptionsResponse,
  PushSubscription as PushSubscriptionMessage,
} from '../../../protocol/gen/tidemark/v1/push.ts'
import type { CreateWebhookRequest, WebhookDescription, WebhookSettings, CreatedWebhook } from '../../webhooks/operations/webhooks.ts'

/** Throws `INVALID_REQUEST` when there is no subscription. */
export function decodeCreatePush({ subscription, ...options }: CreateSubscriptionRequest): CreateWebhookRequest {
  if (subscription === undefined)
    throw new TidemarkError('INVALID_REQUEST', 'there is no subscription in the request', { outcome: 'failed' })
  return { ...options, subscription }
}

export function encodeCreated({ subscription, secret }: CreatedWebhook): CreateSubscriptionResponse {
  return { subscription: encodeSubscription(subscription), secret }
}

export function encodeSubscriptions(found: readonly WebhookDescription[]): ListSubscriptionsResponse {
  return {
    subscriptions: found.map(({ subscription, nodes, ...rest }) => ({
      subscription: encodeSubscription(subscription),
      ...rest,
      nodes: nodes.map((node) => ({ ...node, attempts: [...node.attempts] })),
    })),
  }
}

/** What another node has answered. */
export function decodeSubscriptions({ subscriptions }: ListSubscriptionsResponse): readonly WebhookDescription[] {
  return subscriptions.flatMap(({ subscription, ...rest }) => (subscription === undefined ? [] : [{ ...rest, subscription }]))
}

export function encodeSubscription(subscription: WebhookSettings): PushSubscriptionMessage {
  return { ...subscription, filter: [...subscription.filter], headers: { ...subscription.headers } }
}
