/** The state transitions of a schedule: changes by users, and runs. Pure. */
import { isDeepStrictEqual } from 'node:util'
import type { HeaderEntry } from '../../protocol/batch-builder.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ANONYMOUS } from '../access/access.ts'
import { checkUnambiguous } from './cron-ambiguity.ts'
import { SCHEDULE_HEADER, withoutReservedHeaders } from './reserved-headers.ts'
import type { WaitingRecord } from './waiting-record.ts'

/** The record that a schedule writes, and its cron expression. */
export interface ScheduleDefinition {
  readonly name: string
  readonly topic: string
  /** Undefined if the key selects the partition. */
  readonly partition: number | undefined
  readonly key: Buffer | null
  readonly value: Buffer | null
  readonly headers: readonly HeaderEntry[]
  readonly cron: string
  readonly zone: string
}

/** The user whose permissions a schedule writes with. See `ScheduleOwnerValue`. */
export interface ScheduleOwner {
  readonly principal: string
  readonly host: string
  /** Empty, like the digest, if the cluster does not store the credential: a client certificate, an OIDC token, or none. */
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
  /** Undefined if the schedule was created before all nodes supported owners. */
  readonly owner: ScheduleOwner | undefined
}

/** A schedule as it is returned to clients and other nodes. */
export interface ScheduleDescription extends Omit<Schedule, 'changeId' | 'owner'> {
  /** The owner's principal. Empty if there is no owner. */
  readonly owner: string
  /** The reason why runs are skipped. Empty if the schedule is not blocked. */
  readonly blocked: string
  /** Key, value and headers are omitted. */
  readonly isRecordHidden: boolean
}

export type ScheduleChange =
  | { readonly kind: 'create'; readonly name: string; readonly definition: ScheduleDefinition }
  | { readonly kind: 'pause' | 'resume' | 'delete' | 'adopt'; readonly name: string }
  | { readonly kind: 'run-now'; readonly name: string; readonly changeId: number }

/** The first run after `afterMs`, or undefined if there is none. See `cron.ts`. */
export type NextRun = (cron: string, zone: string, afterMs: number) => number | undefined

/** The new state of a schedule. `runMs` is set if the transition also writes the record, and is the time of that run. */
export interface ScheduleStep {
  /** Undefined if the schedule is deleted. */
  readonly schedule: Schedule | undefined
  readonly runMs?: number
}

/** Returns undefined if the change has no effect, and throws if it is invalid. `caller` is undefined until all nodes support owners. */
export function afterChange(
  current: Schedule | undefined,
  change: ScheduleChange,
  nowMs: number,
  nextRun: NextRun,
  caller?: ScheduleOwner,
): ScheduleStep | undefined {
  if (change.kind === 'create') return created(current, change.definition, nowMs, nextRun, caller)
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

/** The transition for a run that is due. This one run also stands in for any later runs that were missed. */
export function afterRun(current: Schedule, nowMs: number, nextRun: NextRun): ScheduleStep {
  const runMs = current.nextMs ?? nowMs
  return { schedule: { ...current, lastMs: runMs, nextMs: nextRun(current.cron, current.zone, Math.max(nowMs, runMs)) }, runMs }
}

/** The transition for a run that is due, but that the owner is not authorized to write. The run is not repeated later. */
export function afterSkip(current: Schedule, nowMs: number, nextRun: NextRun): ScheduleStep {
  return { schedule: { ...current, nextMs: nextRun(current.cron, current.zone, Math.max(nowMs, current.nextMs ?? nowMs)) } }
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

function created(
  current: Schedule | undefined,
  definition: ScheduleDefinition,
  nowMs: number,
  nextRun: NextRun,
  caller: ScheduleOwner | undefined,
): ScheduleStep | undefined {
  // An application may still create an ambiguous schedule that is already stored, as it does at every start.
  if (current === undefined) checkUnambiguous(definition)
  const nextMs = nextRun(definition.cron, definition.zone, nowMs)
  if (nextMs === undefined)
    throw new TidemarkError(
      'INVALID_SCHEDULE',
      `the cron expression ${JSON.stringify(definition.cron)} never matches: check the day and the month`,
      {
        outcome: 'failed',
      },
    )
  if (current === undefined) return { schedule: { ...definition, isPaused: false, nextMs, lastMs: undefined, changeId: 0, owner: caller } }
  const { isPaused: _paused, nextMs: _next, lastMs: _last, changeId: _change, owner, ...currentDefinition } = current
  // An application that creates its schedules at startup thereby switches them to its current credential. It does not take over another
  // user's schedule.
  const mayAdopt = owner === undefined || owner.principal === ANONYMOUS || owner.principal === caller?.principal
  if (isDeepStrictEqual(currentDefinition, definition)) return mayAdopt ? adopted(current, caller) : undefined
  throw new TidemarkError('SCHEDULE_ALREADY_EXISTS', `schedule ${definition.name} already exists with different settings`, {
    outcome: 'failed',
  })
}
