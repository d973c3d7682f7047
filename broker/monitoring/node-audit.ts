/** Assembles the node's audit log. */
import type { ActiveController } from '../../controller/requests/active-controller.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { SharedTime } from '../../runtime/shared-time.ts'
import { Audit } from '../access/audit/audit.ts'
import { auditedController } from '../access/audit/controller-changes.ts'
import type { FailingTasks } from '../limits/failing-tasks.ts'
import { type AuditTopicParts, auditTopic } from './audit-topic.ts'

export interface NodeAudit {
  readonly audit: Audit
  /** A controller client that records each change in the audit log. */
  readonly controller: Pick<ActiveController, 'send'>
}

export function openAudit(
  runtime: Runtime,
  time: SharedTime,
  failingTasks: FailingTasks,
  parts: Omit<AuditTopicParts, 'clock'>,
): NodeAudit {
  const { config, controller } = parts
  const write = config.audit === 'off' ? undefined : auditTopic({ ...parts, clock: runtime.clock })
  const audit = new Audit({ timers: runtime.timers, log: runtime.log, time }, config.nodeId, write, failingTasks)
  return { audit, controller: auditedController(controller, audit) }
}
