/** The metrics and health warnings of the webhooks that this node delivers. */
import type { Access } from '../access/access.ts'
import { mayDescribeReader } from '../access/topic-visibility.ts'
import { blockedValue, labelled, type Metrics, unlessEmpty, worstRows } from '../telemetry/metrics.ts'
import { blockedProblem, type HealthReason, type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'
import type { NamedProgress, Webhooks, WebhookStatus } from './webhooks.ts'

export interface WebhookMonitoringDeps {
  readonly webhooks: Webhooks
}

export const METRICS: Metrics<WebhookMonitoringDeps> = [
  labelled(
    ({ webhooks }, scrape) => withSubscription(worstRows(webhooks.statuses, scrape, blockedValue)),
    ['subscription', 'topic'],
    [{ name: 'tidemark_push_blocked', help: 'Whether an error blocks a webhook: 1 or 0', read: blockedValue }],
  ),
  labelled(
    ({ webhooks }, scrape) => withSubscription(worstRows(webhooks.progress, scrape, heldValue)),
    ['subscription', 'topic'],
    [
      {
        name: 'tidemark_push_delivered_total',
        help: 'Records that a webhook delivered successfully',
        type: 'counter',
        read: ({ progress }) => progress.delivered,
      },
      {
        name: 'tidemark_push_failed_total',
        help: 'Webhook requests that failed',
        type: 'counter',
        read: ({ progress }) => progress.failed,
      },
      { name: 'tidemark_push_held', help: 'Whether the node is backing off from a failing webhook endpoint: 1 or 0', read: heldValue },
    ],
  ),
]

function withSubscription<Row extends { readonly name: string }>(rows: readonly Row[]) {
  return unlessEmpty(rows.map((row) => ({ ...row, subscription: row.name })))
}

function heldValue({ progress }: NamedProgress): number {
  return Number(progress.heldUntilMs > 0)
}

const WEBHOOKS: ResourceType<WebhookStatus> = {
  plural: 'webhooks',
  command: 'tidemark webhook list',
  subjectOf: ({ name }) => `webhook ${name}`,
  mayDescribe: (access, { name, topic }) => mayDescribeReader(access, { group: name, topic }),
}

export function healthWarnings(access: Access, { webhooks }: WebhookMonitoringDeps): HealthReason[] {
  return resourceWarnings(access, WEBHOOKS, webhooks.statuses, {
    WEBHOOK_BLOCKED: blockedProblem,
    WEBHOOK_FAILING: ({ isBackingOff }) =>
      isBackingOff ? 'is backing off, because its endpoint keeps failing or has asked for a delay' : undefined,
  })
}
