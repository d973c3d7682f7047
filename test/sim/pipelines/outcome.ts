/** What a run has observed, as plain data for the reference model. Times are virtual milliseconds. */
import type { Conditions, ReaderPlan, RoutePlan, TopicPlan, Write } from './plan.ts'

/** A committed record. */
export interface Entry {
  readonly partition: number
  readonly offset: number
  readonly timestampMs: number
  readonly key: string
  readonly value: string | null
  readonly headers: Readonly<Record<string, string>>
  /** When consumers could first read it. */
  readonly visibleMs: number
}

export interface TopicOutcome extends TopicPlan {
  /** Every record that was ever committed, including those that compaction has removed. In offset order within each partition. */
  readonly history: readonly Entry[]
  hasGrown: boolean
}

/** The writes of one `send` or one transaction. */
export interface WriteOutcome {
  readonly writes: readonly Write[]
  status: 'acknowledged' | 'aborted' | 'unknown'
  acknowledgedMs: number
}

/** An offset for each partition. That of a missing partition is 0. */
export type Offsets = readonly number[]

/** A period in which a route has the same settings. It begins during a request, so only bounds on its first offsets are known. */
export interface Phase {
  readonly filter: Conditions
  /** Whether another route has the same source and target. */
  readonly hasDuplicate: boolean
  readonly earliestStart: Offsets
  readonly latestStart: Offsets
}

export interface RouteSample {
  readonly atMs: number
  readonly positions: Offsets
  readonly copied: number
  readonly lost: number
  readonly warnings: readonly string[]
}

export interface RouteOutcome extends RoutePlan {
  readonly phases: Phase[]
  readonly samples: RouteSample[]
}

export interface TableSample {
  readonly atMs: number
  readonly isCurrent: boolean
  readonly contents: ReadonlyMap<string, string>
}

export interface TableOutcome extends ReaderPlan {
  readonly samples: TableSample[]
  /** Every value that the table has decoded. A reload repeats them. */
  readonly decoded: string[]
}

export interface QueueOutcome extends ReaderPlan {
  /** The deliveries to the worker, in order. */
  readonly jobs: Pick<Entry, 'partition' | 'offset' | 'value'>[]
}

export interface Outcome {
  readonly topics: ReadonlyMap<string, TopicOutcome>
  readonly writes: WriteOutcome[]
  readonly routes: RouteOutcome[]
  readonly tables: TableOutcome[]
  readonly queues: QueueOutcome[]
  /** The message of every health warning that a node has had. */
  readonly healthWarnings: Set<string>
}
