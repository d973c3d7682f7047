/** The state transitions of a schedule: changes by users, and runs. Pure. */
import { isDeepStrictEqual } from 'node:util'
import type { HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ANONYMOUS } from '../access/access.ts'
import { checkUnambiguous } from './cron-ambiguity.ts'
import { SCHEDULE_HEADER, withoutReservedHeaders } from '../records/reserved-headers.ts'
import type { WaitingRecord } from './waiting-record.ts'

/** The record that a schedule writes, and its cron expression. */
export interface ScheduleDefinition {
  readonly name: string
  readonly topic: string
  /** The target partition. Undefined if the partition is chosen by the key. */
  readonly partition: number | undefined
  readonly key: Buffer | null
  readonly value: Buffer | null
  readonly headers: readonly HeaderEntry[]
  readonly cron: string
  readonly zone: string
}

/** The user whose permissions are used when the schedule writes its record. See `ScheduleOwnerValue`. */
export interface ScheduleOwner {
  readonly principal: string
  readonly host: string
  /**
   * The metadata key of the credential that the owner authenticated with. This field and `credentialDigest` are empty if the cluster does
   * not store that credential, as with a client certificate, an OIDC token or an anonymous user.
   */
  readonly credentialKey: string
  readonly credentialDigest: string
}

export interface Schedule extends ScheduleDefinition {
  readonly isPaused: boolean
  /** The time of the next run. Undefined if the schedule is paused or has no future runs. */
  readonly nextMs: number | undefined
  /** The scheduled time of the last run. */
  readonly lastMs: number | undefined
  /** The idempotency key of the last run-now request. */
  readonly changeId: number
  /** The user whose permissions the runs use. Undefined if the schedule was stored by a version without owners. */
  readonly owner: ScheduleOwner | undefined
}

export type ScheduleChange =
  | {
      readonly kind: 'create'
      readonly name: string
      readonly definition: ScheduleDefinition
      readonly replace?: boolean
      readonly isPaused?: boolean
    }
  | { readonly kind: 'pause' | 'resume' | 'delete' | 'adopt'; readonly name: string }
  | { readonly kind: 'run-now'; readonly name: string; readonly changeId: number }

/** The first run after `afterMs`, or undefined if there is none. See `cron.ts`. */
export type NextRun = (cron: string, zone: string, afterMs: number) => number | undefined

/** The new state of a schedule. `runMs` is set if the transition also writes the record, and is the time of that run. */
export interface ScheduleStep {
  /** The schedule after the transition. Undefined if it is deleted. */
  readonly schedule: Schedule | undefined
  readonly runMs?: number
}

/**
 * Applies a user's change to a schedule. Returns undefined if the change has no effect, and throws if it is invalid. `caller` is the
 * requesting user.
 */
export function afterChange(
  current: Schedule | undefined,
  change: ScheduleChange,
  nowMs: number,
  nextRun: NextRun,
  caller?: ScheduleOwner,
): ScheduleStep | undefined {
  if (change.kind === 'create' && change.replace === true && current !== undefined)
    return replaced(current, change.definition, nowMs, nextRun, caller)
  if (change.kind === 'create') return created(current, change, nowMs, nextRun, caller)
  if (current === undefined)
    throw new TidemarkError('UNKNOWN_SCHEDULE', `no schedule named ${JSON.stringify(change.name)}`, { outcome: 'failed' })
  switch (change.kind) {
    case 'delete':
      return { schedule: undefined }
    case 'adopt':
      return adopted(current, caller)
    case 'pause':
      return current.isPaused ? undefined : { schedule: { ...current, isPaused: true, nextMs: undefined } }
    case 'resume':
      return current.isPaused
        ? { schedule: { ...current, isPaused: false, nextMs: nextRun(current.cron, current.zone, nowMs) } }
        : undefined
    case 'run-now':
      return current.changeId === change.changeId
        ? undefined
        : { schedule: { ...current, lastMs: nowMs, changeId: change.changeId }, runMs: nowMs }
  }
}

/** Returns the schedule's state after a run that is due. If several runs were missed, this one run replaces them all. */
export function afterRun(current: Schedule, nowMs: number, nextRun: NextRun): ScheduleStep {
  const runMs = current.nextMs ?? nowMs
  return { schedule: { ...current, lastMs: runMs, nextMs: nextRun(current.cron, current.zone, Math.max(nowMs, runMs)) }, runMs }
}

/** The record that a run writes to the topic. */
export function recordOf({ name, partition, key, value, headers }: ScheduleDefinition, topicId: string, runMs: number): WaitingRecord {
  return {
    topicId,
    partition,
    key,
    value,
    headers: [...withoutReservedHeaders(headers), [SCHEDULE_HEADER, Buffer.from(name)]],
    timestampMs: runMs,
  }
}

function adopted(current: Schedule, owner: ScheduleOwner | undefined): ScheduleStep | undefined {
  return owner === undefined || isDeepStrictEqual(current.owner, owner) ? undefined : { schedule: { ...current, owner } }
}

function firstRun({ cron, zone }: ScheduleDefinition, nowMs: number, nextRun: NextRun): number {
  const nextMs = nextRun(cron, zone, nowMs)
  if (nextMs !== undefined) return nextMs
  const message = `the cron expression ${JSON.stringify(cron)} never matches: check the day and the month`
  throw new TidemarkError('INVALID_SCHEDULE', message, { outcome: 'failed' })
}

/** Whether two definitions write the same record to the same place. */
export function isSameOutput(one: ScheduleDefinition, other: ScheduleDefinition): boolean {
  return (['topic', 'partition', 'key', 'value', 'headers'] as const).every((field) => isDeepStrictEqual(one[field], other[field]))
}

/** Whether the schedule has an owner who is neither anonymous nor the caller. */
export function belongsToAnother({ owner }: Schedule, caller: Pick<ScheduleOwner, 'principal'> | undefined): boolean {
  return !(owner === undefined || owner.principal === ANONYMOUS || owner.principal === caller?.principal)
}

/**
 * Updates a schedule in place. If its timing is unchanged, so is its next run, even if that is already due. Another user's schedule keeps
 * its owner unless its output changes, because nobody may choose what is written with the permissions of someone else.
 */
function replaced(
  current: Schedule,
  definition: ScheduleDefinition,
  nowMs: number,
  nextRun: NextRun,
  caller: ScheduleOwner | undefined,
): ScheduleStep | undefined {
  const isSameTiming = current.cron === definition.cron && current.zone === definition.zone
  if (!isSameTiming) checkUnambiguous(definition)
  const nextMs = isSameTiming ? current.nextMs : firstRun(definition, nowMs, nextRun)
  const owner = belongsToAnother(current, caller) && isSameOutput(current, definition) ? current.owner : (caller ?? current.owner)
  const schedule = { ...current, ...definition, nextMs: current.isPaused ? undefined : nextMs, owner }
  return isDeepStrictEqual(schedule, current) ? undefined : { schedule }
}

function created(
  current: Schedule | undefined,
  { definition, isPaused = false }: Extract<ScheduleChange, { readonly kind: 'create' }>,
  nowMs: number,
  nextRun: NextRun,
  caller: ScheduleOwner | undefined,
): ScheduleStep | undefined {
  // Reject ambiguous timing only for a new schedule. Applications create their schedules at every start, which must keep working for an
  // ambiguous schedule that already exists.
  if (current === undefined) checkUnambiguous(definition)
  const nextMs = firstRun(definition, nowMs, nextRun)
  if (current === undefined)
    return { schedule: { ...definition, isPaused, nextMs: isPaused ? undefined : nextMs, lastMs: undefined, changeId: 0, owner: caller } }
  const { isPaused: _paused, nextMs: _next, lastMs: _last, changeId: _change, owner: _owner, ...currentDefinition } = current
  // Creating an identical schedule again makes the caller its owner, unless it belongs to another user. An application that creates its
  // schedules at startup thereby switches them to its current credential.
  if (isDeepStrictEqual(currentDefinition, definition)) return belongsToAnother(current, caller) ? undefined : adopted(current, caller)
  throw new TidemarkError('SCHEDULE_ALREADY_EXISTS', `schedule ${definition.name} already exists with different settings`, {
    outcome: 'failed',
  })
}
