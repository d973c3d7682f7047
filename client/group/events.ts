/** The events of a group consumer, and their emitter. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { PartitionPosition } from '../types.ts'
import type { AssignedPartition } from './types.ts'

/** The events of a group consumer and their payloads. */
export interface GroupEvents {
  /** These partitions were assigned, and reading starts at these offsets. */
  readonly assigned: { readonly partitions: readonly (AssignedPartition & PartitionPosition)[] }
  /**
   * These partitions were revoked. They are released when in-flight work has finished and the listeners' promises have settled. Until then,
   * commits are still accepted.
   */
  readonly revoked: { readonly partitions: readonly AssignedPartition[] }
  /**
   * These partitions were lost without a handover, because the session expired, their offsets were reset, or a write to the offset store
   * failed. Commits are rejected. Without a listener, this is a process warning.
   */
  readonly lost: { readonly partitions: readonly AssignedPartition[]; readonly error: TidemarkError }
  /** The member became a standby (`isIdle` is true) because no partition is free or its filter differs, or stopped being one. */
  readonly idle: { readonly isIdle: boolean }
  /** The group was paused or resumed. No records are delivered while it is paused. */
  readonly paused: { readonly isPaused: boolean }
  /**
   * Another member with the same `instanceId` is running, or its session has not expired yet. This member retries until it can join, or
   * fails with `STALLED` after `stallTimeout`. The event is expected after a restart. Two running processes must not share an `instanceId`.
   */
  readonly waiting: { readonly error: TidemarkError }
  /** The consumer made no progress for `stallTimeout`. It fails with `error` immediately after this event. */
  readonly stalled: { readonly error: TidemarkError }
}

export const GROUP_EVENTS: Readonly<Record<keyof GroupEvents, true>> = {
  assigned: true,
  revoked: true,
  lost: true,
  idle: true,
  paused: true,
  waiting: true,
  stalled: true,
}

/** An event listener. For `revoked`, the returned promise is awaited before the partitions are released. */
export type GroupListener<Name extends keyof GroupEvents> = (event: GroupEvents[Name]) => void | Promise<void>

export class GroupEmitter {
  readonly #listeners = new Map<keyof GroupEvents, Set<GroupListener<never>>>()

  /** Adds an event listener, and returns a function that removes it. */
  on<Name extends keyof GroupEvents>(name: Name, listener: GroupListener<Name>): () => void {
    const listeners = this.#listeners.get(name) ?? new Set()
    this.#listeners.set(name, listeners)
    listeners.add(listener as GroupListener<never>)
    return () => void listeners.delete(listener as GroupListener<never>)
  }

  hasListener(name: keyof GroupEvents): boolean {
    return (this.#listeners.get(name)?.size ?? 0) > 0
  }

  /** Calls all listeners of the event. Resolves when all of them are done, and rejects if one fails. */
  async emit<Name extends keyof GroupEvents>(name: Name, event: GroupEvents[Name]): Promise<void> {
    const listeners = [...(this.#listeners.get(name) ?? [])] as GroupListener<Name>[]
    await Promise.all(listeners.map(async (listener) => listener(event)))
  }
}
