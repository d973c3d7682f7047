/** The `Push` service, which manages webhooks, loaded on its first call. */
import type { LazyService } from './lazy-service.ts'

export const WEBHOOKS: LazyService = {
  name: 'tidemark.v1.Push',
  calls: [
    'CreateSubscription',
    'ValidateSubscription',
    'UpdateSubscription',
    'ListSubscriptions',
    'PauseSubscription',
    'ResumeSubscription',
    'TestSubscription',
    'DeleteSubscription',
  ],
  async load(broker) {
    const [{ PushService }, { createWebhookService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/push.ts'),
      import('./webhook-service.ts'),
      broker.lazyQueues.load(),
    ])
    return { definition: PushService, implementation: createWebhookService(broker) }
  },
}
