/** The messages between the node that takes a restore point and the brokers. `archive_reports.proto` describes the fields. */
import type { PointPartition } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import type { AdvancePointRequest, AdvancePointResponse, PointCoverage } from '../../../protocol/gen/tidemark/v1/archive_reports.ts'
import type { Sent } from '../../records/method.ts'

/** The steps of one attempt, in order. `take` asks the responsible node to run an attempt. */
export type PointStep = 'prepare' | 'hold' | 'release' | 'write' | 'resume' | 'take'

export type PointRequest = Sent<AdvancePointRequest>
export type PointResponse = Sent<AdvancePointResponse>

export type SendStep = (nodeId: number, request: PointRequest, timeoutMs: number) => Promise<PointResponse>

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
