/** The jobs of a queue partition that have failed because of a dependency, each with the job that failed first. Pure. */
import { queueOfId } from '../../../protocol/jobs/job-ids.ts'
import type { JobPosition } from '../deduplication/claim-table.ts'

/** The position is that of the job for which the id stood, which differs for a duplicate or after a redrive. */
export interface CausingJob extends JobPosition {
  readonly id: string
}

export interface FailureCause extends CausingJob {
  /** When the dependent job failed, in milliseconds since 1970. */
  readonly failedMs: number
}

export interface CauseStatus {
  /** `gone`: the causing job can no longer be retried. */
  readonly state: 'failed' | 'retried' | 'gone'
  readonly reason: string
}

export interface CauseRecord {
  readonly kind: 'cause'
  readonly offset: number
  readonly value: FailureCause | null
}

const NONE: ReadonlyMap<never, never> = new Map<never, never>()

export class FailureCauses {
  /** Most queues never need these. */
  #index: { readonly byOffset: Map<number, FailureCause>; readonly bySource: Map<string, Set<number>> } | undefined
  #unchecked: Set<number> | undefined

  get size(): number {
    return this.#index?.byOffset.size ?? 0
  }

  /** The offsets of the jobs, by the `sourceOf` their causes. */
  get bySource(): ReadonlyMap<string, ReadonlySet<number>> {
    return this.#index?.bySource ?? NONE
  }

  /** The jobs whose causes may have been retried. `FailedDependents` adds and removes them too. */
  get unchecked(): Set<number> {
    return (this.#unchecked ??= new Set())
  }

  offsets(): number[] {
    return [...(this.#index?.byOffset.keys() ?? [])]
  }

  get(offset: number): FailureCause | undefined {
    return this.#index?.byOffset.get(offset)
  }

  /** Omits the jobs without a cause. */
  of(offsets: readonly number[]): ReadonlyMap<number, FailureCause> {
    if (this.size === 0) return NONE
    return new Map(offsets.filter((offset) => this.get(offset)).map((offset) => [offset, this.get(offset) as FailureCause]))
  }

  apply({ offset, value }: CauseRecord): void {
    const { byOffset, bySource } = (this.#index ??= { byOffset: new Map<number, FailureCause>(), bySource: new Map<string, Set<number>>() })
    const before = byOffset.get(offset)
    if (before !== undefined) {
      const others = bySource.get(sourceOf(before))
      if (others?.delete(offset) === true && others.size === 0) bySource.delete(sourceOf(before))
      byOffset.delete(offset)
      this.unchecked.delete(offset)
    }
    if (value === null) return
    byOffset.set(offset, value)
    bySource.set(sourceOf(value), (bySource.get(sourceOf(value)) ?? new Set<number>()).add(offset))
    this.unchecked.add(offset)
  }

  tombstones<Id extends object>(queueId: Id, offsets: readonly number[]): (Id & CauseRecord)[] {
    return Array.from(this.of(offsets).keys(), (offset) => ({ ...queueId, kind: 'cause', offset, value: null }))
  }
}

/** Identifies the queue partition that would retry the job. */
export function sourceOf({ id, partition }: CausingJob): string {
  return `${queueOfId(id)}~${partition}`
}
