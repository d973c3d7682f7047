/** Converts between webhooks and the subscription messages of the `Push` service. */
import { TidemarkError } from '../../protocol/errors.ts'
import {
  type CreateSubscriptionRequest,
  type CreateSubscriptionResponse,
  ExistingQueue,
  type ListSubscriptionsResponse,
  type PushSubscription as PushSubscriptionMessage,
  type ValidateSubscriptionRequest,
} from '../../protocol/gen/tidemark/v1/push.ts'
import type { CreatedWebhook, CreateWebhookRequest, WebhookDescription, WebhookSettings } from '../webhooks/operations/webhooks.ts'

const EXISTING_QUEUE = new Map<ExistingQueue | undefined, CreateWebhookRequest['existingQueue']>([
  [undefined, 'continue'],
  [ExistingQueue.CONTINUE, 'continue'],
  [ExistingQueue.RESET, 'reset'],
])

/** Decodes a request to create a webhook. Throws `INVALID_REQUEST` if the `subscription` field, which defines the webhook, is missing. */
export function decodeCreateWebhook({ subscription, existingQueue, ...options }: CreateSubscriptionRequest): CreateWebhookRequest {
  if (subscription === undefined) throw new TidemarkError('INVALID_REQUEST', 'the request has no subscription field', { outcome: 'failed' })
  return { ...options, subscription, existingQueue: EXISTING_QUEUE.get(existingQueue) ?? 'refuse' }
}

export function decodeValidateWebhook(request: ValidateSubscriptionRequest): CreateWebhookRequest {
  return decodeCreateWebhook({ ...request, fromStart: false })
}

export function encodeCreated({ subscription, secret }: CreatedWebhook): CreateSubscriptionResponse {
  return { subscription: encodeWebhook(subscription), secret }
}

export function encodeWebhooks(found: readonly WebhookDescription[]): ListSubscriptionsResponse {
  return {
    subscriptions: found.map(({ subscription, nodes, ...rest }) => ({
      subscription: encodeWebhook(subscription),
      ...rest,
      nodes: nodes.map((node) => ({ ...node, attempts: [...node.attempts] })),
    })),
  }
}

/** Decodes the list of webhooks that another node has returned. */
export function decodeWebhooks({ subscriptions }: ListSubscriptionsResponse): readonly WebhookDescription[] {
  return subscriptions.flatMap(({ subscription, ...rest }) => (subscription === undefined ? [] : [{ ...rest, subscription }]))
}

export function encodeWebhook(subscription: WebhookSettings): PushSubscriptionMessage {
  return { ...subscription, filter: [...subscription.filter], headers: { ...subscription.headers } }
}
