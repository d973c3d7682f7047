/** What becomes of a schedule when somebody changes it and when its time comes. Pure. */
import { isDeepStrictEqual } from 'node:util'
import type { HeaderEntry } from '../../protocol/batch-builder.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ANONYMOUS } from '../access/access.ts'
import { checkUnambiguous } from './cron-ambiguity.ts'
import { SCHEDULE_HEADER, withoutReservedHeaders } from './reserved-headers.ts'
import type { WaitingRecord } from './schedule-records.ts'

/** What is written when. */
export interface ScheduleDefinition {
  readonly name: string
  readonly topic: string
  /** Undefined: the key picks it. */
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
  /** Undefined: it is paused, or no time is left. */
  readonly nextMs: number | undefined
  /** For which time a record was written last. */
  readonly lastMs: number | undefined
  /** Of the last request that wrote its record beside its times. */
  readonly changeId: number
  /** Undefined: it was created before all nodes supported owners. */
  readonly owner: ScheduleOwner | undefined
}

/** A schedule as it is returned to clients and other nodes. */
export interface ScheduleDescription extends Omit<Schedule, 'changeId' | 'owner'> {
  /** The principal. Empty: there is no owner. */
  readonly owner: string
  /** Why its runs are skipped. Empty: they are not. */
  readonly blocked: string
  /** Key, value and headers are omitted. */
  readonly isRecordHidden: boolean
}

export type ScheduleChange =
  | { readonly kind: 'create'; readonly name: string; readonly definition: ScheduleDefinition }
  | { readonly kind: 'pause' | 'resume' | 'delete' | 'adopt'; readonly name: string }
  | { readonly kind: 'run-now'; readonly name: string; readonly changeId: number }

/** The first time after `afterMs`; undefined: there is none. See `cron.ts`. */
export type NextRun = (cron: string, zone: string, afterMs: number) => number | undefined

/** The schedule from now on, and the time for which its record is written, if it is. */
export interface ScheduleStep {
  /** Undefined: it is deleted. */
  readonly schedule: Schedule | undefined
  readonly runMs?: number
}

/** Undefined: everything is as it should be already. Throws what speaks against the change. `caller`: undefined while owners are not supported. */
export function afterChange(
  present: Schedule | undefined,
  change: ScheduleChange,
  nowMs: number,
  nextRun: NextRun,
  caller?: ScheduleOwner,
): ScheduleStep | undefined {
  if (change.kind === 'create') return created(present, change.definition, nowMs, nextRun, caller)
  if (present === undefined)
    throw new TidemarkError('UNKNOWN_SCHEDULE', `no schedule named ${JSON.stringify(change.name)}`, { outcome: 'failed' })
  switch (change.kind) {
    case 'delete':
      return { schedule: undefined }
    case 'adopt':
      return adopted(present, caller)
    case 'pause':
      return present.isPaused ? undefined : { schedule: { ...present, isPaused: true, nextMs: undefined } }
    case 'resume':
      return present.isPaused
        ? { schedule: { ...present, isPaused: false, nextMs: nextRun(present.cron, present.zone, nowMs) } }
        : undefined
    case 'run-now':
      return present.changeId === change.changeId
        ? undefined
        : { schedule: { ...present, lastMs: nowMs, changeId: change.changeId }, runMs: nowMs }
  }
}

/** Its time has come. Times that were missed since are made up by this one record. */
export function afterRun(present: Schedule, nowMs: number, nextRun: NextRun): ScheduleStep {
  const runMs = present.nextMs ?? nowMs
  return { schedule: { ...present, lastMs: runMs, nextMs: nextRun(present.cron, present.zone, Math.max(nowMs, runMs)) }, runMs }
}

/** Its time has come, but the owner may not write. The run is not made up later. */
export function afterSkip(present: Schedule, nowMs: number, nextRun: NextRun): ScheduleStep {
  return { schedule: { ...present, nextMs: nextRun(present.cron, present.zone, Math.max(nowMs, present.nextMs ?? nowMs)) } }
}

/** What is written into the topic. */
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

function adopted(present: Schedule, owner: ScheduleOwner | undefined): ScheduleStep | undefined {
  return owner === undefined || isDeepStrictEqual(present.owner, owner) ? undefined : { schedule: { ...present, owner } }
}

function created(
  present: Schedule | undefined,
  definition: ScheduleDefinition,
  nowMs: number,
  nextRun: NextRun,
  caller: ScheduleOwner | undefined,
): ScheduleStep | undefined {
  // An application may still create an ambiguous schedule that is already stored, as it does at every start.
  if (present === undefined) checkUnambiguous(definition)
  const nextMs = nextRun(definition.cron, definition.zone, nowMs)
  if (nextMs === undefined)
    throw new TidemarkError('INVALID_SCHEDULE', `${JSON.stringify(definition.cron)} never comes: look at the day and the month`, {
      outcome: 'failed',
    })
  if (present === undefined) return { schedule: { ...definition, isPaused: false, nextMs, lastMs: undefined, changeId: 0, owner: caller } }
  const { isPaused: _paused, nextMs: _next, lastMs: _last, changeId: _change, owner, ...its } = present
  // An application that creates its schedules at startup thereby moves them to its current credential. It never takes another user's.
  const mayAdopt = owner === undefined || owner.principal === ANONYMOUS || owner.principal === caller?.principal
  if (isDeepStrictEqual(its, definition)) return mayAdopt ? adopted(present, caller) : undefined
  throw new TidemarkError('SCHEDULE_ALREADY_EXISTS', `schedule ${definition.name} exists, and is not the same`, { outcome: 'failed' })
}
