/** Audit records for changes to consumer groups. */
import type { DeleteOffsetsResponse, ResetOffsetsRequest, ResetOffsetsResponse } from '../../protocol/gen/tidemark/v1/groups.ts'
import type { Change, ChangeDescriber } from '../access/audit/audited.ts'
import type { Sent } from '../records/method.ts'

export const OFFSET_RESET: ChangeDescriber<ResetOffsetsRequest, Sent<ResetOffsetsResponse>> = {
  requested: ({ group, dryRun }) => (dryRun ? undefined : { action: 'reset-offsets', type: 'group', name: group }),
  applied: withChangedTopics,
}

export const OFFSET_DELETION: ChangeDescriber<{ readonly group: string }, DeleteOffsetsResponse> = {
  requested: ({ group }) => ({ action: 'delete-offsets', type: 'group', name: group }),
  applied: withChangedTopics,
}

export const GROUP_DELETION: ChangeDescriber<{ readonly group: string }, void> = {
  requested: ({ group }) => ({ action: 'delete', type: 'group', name: group }),
}

function withChangedTopics(requested: Change, { partitions }: Sent<DeleteOffsetsResponse>): Change | undefined {
  const topics = new Set(partitions.flatMap(({ topic, error }) => (error === undefined ? [topic] : [])))
  return topics.size === 0 ? undefined : { ...requested, details: `of ${[...topics].join(', ')}` }
}
