/**
 * Authorization of schedules. A run is allowed if the owner could still write to the topic with the credential that created or adopted the
 * schedule. The expiry of that credential is ignored.
 */

import { accessKey } from '../../controller/metadata/access.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Schedule as ScheduleMessage } from '../../protocol/gen/tidemark/v1/schedules.ts'
import type { Access } from '../access/access.ts'
import { credentialDigest } from '../access/forwarded-caller.ts'
import { ownerAccess, ownerBlockOf } from '../access/owner-access.ts'
import type { AccessServices } from '../access/services.ts'
import { indirectRefusal } from '../access/topic-visibility.ts'
import { invalidRequest } from '../limits/request-checks.ts'
import type { Sent } from '../records/method.ts'
import { belongsToAnother, isSameOutput, type Schedule, type ScheduleChange, type ScheduleOwner } from './recurring.ts'
import { toScheduleMessage } from './schedule-records.ts'

type Node = Pick<AccessServices, 'guard' | 'view'>

/**
 * Caches the `Access` of each schedule owner. An `Access` remembers its denials, so a denied schedule is audited once per ACL change
 * instead of once per run.
 */
const accesses = new WeakMap<ScheduleOwner, Access>()

/** Returns the caller's identity, to be stored as a schedule's owner. */
export function ownerFor({ principal, identity }: Access): ScheduleOwner {
  const credential = identity?.login?.credential
  return {
    principal,
    host: identity?.host ?? '',
    credentialKey: credential === undefined ? '' : accessKey(credential),
    credentialDigest: credential === undefined ? '' : credentialDigest(credential),
  }
}

/** Throws unless the caller may write to the schedule's topic. The error names the topic only if the caller may describe it. */
export function authorizeChange(access: Access, change: ScheduleChange, current: Pick<Schedule, 'topic'> | undefined): void {
  if (change.kind === 'create') {
    access.check('write', 'topic', change.definition.topic)
    if (change.replace !== true || current === undefined) return
  }
  const alias = `the topic of schedule ${JSON.stringify(change.name)}`
  const refusal = current && indirectRefusal(access, 'write', current.topic, alias)
  if (refusal !== undefined) throw refusal
  // For a missing schedule, throw the same error as for an existing one, so that a caller without write permission cannot find out which
  // schedules exist.
  if (current === undefined && !access.allowsSome('write', 'topic'))
    throw new TidemarkError('TOPIC_AUTHORIZATION_FAILED', `${access.principal} may not write ${alias}`, { outcome: 'failed' })
}

/** Throws if the change would restart a schedule that another owner blocks, by making the caller its owner. That requires `adopt`. */
export function checkTakeover(node: Node, access: Access, change: ScheduleChange, current: Schedule | undefined): void {
  if (change.kind !== 'create' || change.replace !== true || current === undefined) return
  if (!belongsToAnother(current, access) || isSameOutput(current, change.definition)) return
  const reason = ownerProblem(node, current)
  if (reason !== undefined)
    throw invalidRequest(
      `cannot change the topic or the record of schedule ${change.name}: ${reason}; run \`tidemark schedule adopt ${change.name}\` first`,
    )
}

/**
 * Whether the schedule's owner is authorized to write a run that is due. A missing permission is audited even while ACLs are not enforced.
 */
export function authorizeRun(node: Node, schedule: Schedule): boolean {
  const { owner, topic } = schedule
  return owner === undefined || (!isRevoked(node, owner) && accessOf(node, owner).refusal('write', 'topic', topic) === undefined)
}

/** The reason why the schedule's runs are blocked, or undefined if they are not. */
export function blockedReason(node: Node, schedule: Schedule): string | undefined {
  const { topic } = schedule
  return ownerProblem(node, schedule) ?? (node.view.image.topics.has(topic) ? undefined : `topic ${topic} does not exist`)
}

/** Returns why the owner may not write the schedule's runs, or undefined if the owner may. */
function ownerProblem(node: Node, { owner, topic }: Schedule): string | undefined {
  const block = owner && ownerBlockOf(accessOf(node, owner), isRevoked(node, owner), [['write', 'topic', topic]])
  if (block === undefined) return undefined
  return block.missing === undefined
    ? `its owner ${block.owner} was deleted, or the password or token it was set up with was revoked`
    : `its owner ${block.owner} may not write to topic ${topic}`
}

export function describeSchedule(node: Node, schedule: Schedule): ScheduleMessage {
  return { ...toScheduleMessage(schedule), owner: schedule.owner?.principal ?? '', blocked: blockedReason(node, schedule) ?? '' }
}

/** Removes key, value and headers unless the caller may read the topic. */
export function redacted(access: Access, schedule: Sent<ScheduleMessage>): Sent<ScheduleMessage> {
  return access.allows('read', 'topic', schedule.topic) ? schedule : { ...schedule, record: undefined, recordHidden: true }
}

function isRevoked({ guard, view }: Node, owner: ScheduleOwner): boolean {
  if (owner.credentialKey === '' || guard?.control.isEnforced !== true) return false
  const credential = view.image.access.get(owner.credentialKey)
  return credential === undefined || credentialDigest(credential) !== owner.credentialDigest
}

function accessOf({ guard }: Node, owner: ScheduleOwner): Access {
  const access = accesses.get(owner) ?? ownerAccess(guard, owner.principal, owner.host)
  accesses.set(owner, access)
  return access
}
