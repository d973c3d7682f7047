/** The warnings of a group member. */
import type { TidemarkError } from '../../protocol/errors.ts'
import { summaryOf } from '../reason.ts'
import type { Message } from '../types.ts'
import type { WarningCode, Warnings } from '../warnings.ts'
import type { PartitionState, Work } from './partition-state.ts'

const LISTED_PARTITIONS_MAX = 5

export class GroupWarnings {
  /** The work that started last. If a handler has blocked the event loop, this is probably its record. */
  lastStarted: Work | undefined
  readonly #warnings: Warnings
  readonly #group: string

  constructor(warnings: Warnings, group: string) {
    this.#warnings = warnings
    this.#group = group
  }

  lost(partitions: readonly PartitionState[], error: TidemarkError): void {
    const work = this.lastStarted
    const last = work && partitions.includes(work.assigned) ? `; the last delivered record was ${recordName(work)}` : ''
    this.#warn('TIDEMARK_PARTITIONS_LOST', `lost ${listOf(partitions)}, so uncommitted records are redelivered: ${summaryOf(error)}${last}`)
  }

  cannotJoin(error: TidemarkError): void {
    this.#warn('TIDEMARK_GROUP_CANNOT_START', `cannot join yet, and keeps trying: ${summaryOf(error)}`)
  }

  deadLettered({ topic, partition, offset }: Message<unknown, unknown>, error: unknown): void {
    this.#warn('TIDEMARK_DEAD_LETTER', `dead-lettering the record ${topic}-${partition} at offset ${offset}: ${summaryOf(error)}`)
  }

  commitFailed(partitions: readonly PartitionState[], error: unknown): void {
    this.#warn('TIDEMARK_COMMIT_FAILED', `could not commit the offsets of ${listOf(partitions)}: ${summaryOf(error)}`)
  }

  filterMismatch(): void {
    const problem = 'this member gets no partition of a topic until the members with a different filter have left'
    this.#warn('TIDEMARK_FILTER_MISMATCH', `${problem}; use one group per filter`)
  }

  skipped({ topic, partition }: PartitionState, offset: number): void {
    const problem = `a transaction failed after a later message was committed, so ${topic}-${partition} at offset ${offset} may lack results`
    this.#warn('TIDEMARK_MESSAGE_SKIPPED', `${problem}; await each transaction before you acknowledge a later message`)
  }

  interrupted(work: Work, option: string): void {
    this.#warn('TIDEMARK_WORK_INTERRUPTED', `the record ${recordName(work)} was not finished within \`${option}\``)
  }

  failedWhileClosing(error: unknown): void {
    this.#warn('TIDEMARK_CLOSE_ERROR', `an error occurred while the consumer was closing: ${summaryOf(error)}`)
  }

  #warn(code: WarningCode, problem: string): void {
    this.#warnings.warn(code, `group ${this.#group}`, problem)
  }
}

function recordName({ assigned, nextOffset }: Work): string {
  return `${assigned.topic}-${assigned.partition} at offset ${nextOffset - 1}`
}

function listOf(partitions: readonly PartitionState[]): string {
  const names = partitions.slice(0, LISTED_PARTITIONS_MAX).map(({ topic, partition }) => `${topic}-${partition}`)
  return names.join(', ') + (partitions.length > names.length ? ` and ${partitions.length - names.length} more` : '')
}
