/** The messages between the node that takes a restore point and the brokers. `archive_reports.proto` describes the fields. */
import type { PointPartition } from '../../../protocol/gen/tidemark/v1/archive_records.ts'

/** The steps of one attempt, in order. `take` asks the responsible node to run an attempt. */
export type PointStep = 'prepare' | 'hold' | 'release' | 'write' | 'resume' | 'take'

export interface PointRequest {
  readonly step: string
  readonly number: number
  readonly holdMs: number
  readonly requested: boolean
  readonly partitions: PointPartition[]
  readonly allowsPartial: boolean
}

/** How the partitions that a node leads relate to the restore points. */
export interface PointCoverage {
  /** True if a partition has changed since its last point manifest. */
  readonly changed: boolean
  /** The highest number among those manifests. A point with at least this number has them all. */
  readonly number: number
}

export interface PointResponse {
  readonly coverage: PointCoverage | undefined
  readonly lastNumber: number
  readonly expired: boolean
  readonly partitions: PointPartition[]
  readonly timeMs: number
  readonly omittedTopicIds: string[]
}

export type SendStep = (nodeId: number, request: PointRequest, timeoutMs: number) => Promise<PointResponse>

export interface RemotePoints {
  advancePoint(request: PointRequest): Promise<PointResponse>
}

/** Only version 0.4.0 reads `allowsPartial`. */
export const EMPTY_REQUEST: PointRequest = { step: '', number: 0, holdMs: 0, requested: false, partitions: [], allowsPartial: true }
export const EMPTY_RESPONSE: PointResponse = {
  coverage: undefined,
  lastNumber: 0,
  expired: false,
  partitions: [],
  timeMs: 0,
  omittedTopicIds: [],
}

/** The longest that a node holds its high watermarks, whatever the request says. */
export const HOLD_MAX_MS = 1000

/** How long the leaders may take to upload their part. With a larger backlog, a later attempt succeeds. */
export const WRITE_TIMEOUT_MS = 600_000

export function isCovered(coverage: PointCoverage | undefined, pointNumber: number): boolean {
  return coverage !== undefined && !coverage.changed && coverage.number <= pointNumber
}

export function partitionKey({ topicId, partition }: Pick<PointPartition, 'topicId' | 'partition'>): string {
  return `${topicId} ${partition}`
}
