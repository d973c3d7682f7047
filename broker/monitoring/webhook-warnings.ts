/** The health warnings for webhooks that are blocked, or whose endpoint keeps failing. */
import type { Access } from '../access/access.ts'
import { mayDescribeReader } from '../access/topic-visibility.ts'
import type { WebhookStatus } from '../webhooks/webhooks.ts'
import type { HealthReason } from './operations/health.ts'
import { blockedProblem, type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'

const WEBHOOKS: ResourceType<WebhookStatus> = {
  plural: 'webhooks',
  command: 'tidemark webhook list',
  subjectOf: ({ name }) => `webhook ${name}`,
  mayDescribe: (access, { name, topic }) => mayDescribeReader(access, { group: name, topic }),
}

export function webhookWarnings(access: Access, statuses: readonly WebhookStatus[]): HealthReason[] {
  return resourceWarnings(access, WEBHOOKS, statuses, {
    WEBHOOK_BLOCKED: blockedProblem,
    WEBHOOK_FAILING: ({ isBackingOff }) =>
      isBackingOff ? 'is backing off, because its endpoint keeps failing or has asked for a delay' : undefined,
  })
}
