/** The audit of a node with all its parts. A node that nobody asks who did what does not load them. */
import type { ActiveController } from '../../controller/active-controller.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import { Audit } from '../access/audit/audit.ts'
import { auditTopic, type AuditTopicParts } from './audit-topic.ts'
import { auditedController } from '../access/audit/controller-changes.ts'

export interface NodeAudit {
  readonly audit: Audit
  /** Tells the audit what is changed by it. */
  readonly controller: Pick<ActiveController, 'ask'>
}

export function openAudit(runtime: Runtime, parts: Omit<AuditTopicParts, 'clock'>): NodeAudit {
  const { config, controller } = parts
  const audit = new Audit(runtime, config.nodeId, config.audit === 'off' ? undefined : auditTopic({ ...parts, clock: runtime.clock }))
  return { audit, controller: auditedController(controller, audit) }
}
