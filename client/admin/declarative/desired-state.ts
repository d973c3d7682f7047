/** Validates a configuration as far as that is possible without a cluster. */
import type { Rule } from '../acl-admin.ts'
import { readAcls } from './acls.ts'
import { type DesiredAmqp, readAmqp } from './amqp-specs.ts'
import { Field } from './field.ts'
import { limitedSection } from './limits.ts'
import { type DesiredMirror, readMirrors } from './mirror-specs.ts'
import { type DesiredQuota, readQuotas } from './quotas.ts'
import { type DesiredRoute, readRoutes } from './routes.ts'
import { type DesiredSchedule, readSchedules } from './schedule-specs.ts'
import { type DesiredTopic, readTopics } from './topic-specs.ts'
import { type DesiredWebhook, readWebhooks } from './webhook-specs.ts'

/** The resources that are complete enough to be compared with a cluster. Planning adds to `root.problems`. */
export interface DesiredState {
  readonly root: Field
  readonly topics: readonly DesiredTopic[]
  readonly acls: readonly Rule[]
  readonly quotas: readonly DesiredQuota[]
  readonly schedules: readonly DesiredSchedule[]
  readonly webhooks: readonly DesiredWebhook[]
  readonly routes: readonly DesiredRoute[]
  readonly mirrors: readonly DesiredMirror[]
  readonly amqp: readonly DesiredAmqp[]
}

export async function readConfiguration(configuration: unknown, client?: object): Promise<DesiredState> {
  const root = new Field(configuration ?? null)
  root.hasFields(['topics', 'acls', 'quotas', 'schedules', 'webhooks', 'routes', 'mirrors', 'amqp'], { rules: 'acls', push: 'webhooks' })
  return {
    root,
    topics: readTopics(limitedSection(root, 'topics')),
    acls: readAcls(limitedSection(root, 'acls')),
    quotas: readQuotas(limitedSection(root, 'quotas')),
    schedules: await readSchedules(root.get('schedules'), client),
    webhooks: readWebhooks(limitedSection(root, 'webhooks')),
    routes: readRoutes(limitedSection(root, 'routes'), root.get('webhooks')),
    mirrors: readMirrors(root.get('mirrors')),
    amqp: readAmqp(root.get('amqp')),
  }
}
