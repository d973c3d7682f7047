/** Audit records for changes to consumer groups. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { Change, ChangeDescriber } from '../access/audit/audited.ts'

interface TopicResult {
  readonly topic: string
  readonly error: TidemarkError | undefined
}

export const OFFSET_RESET: ChangeDescriber<{ readonly group: string; readonly isDryRun: boolean }, readonly TopicResult[]> = {
  requested: ({ group, isDryRun }) => (isDryRun ? undefined : { action: 'reset-offsets', type: 'group', name: group }),
  applied: withChangedTopics,
}

export const OFFSET_DELETION: ChangeDescriber<{ readonly group: string }, readonly TopicResult[]> = {
  requested: ({ group }) => ({ action: 'delete-offsets', type: 'group', name: group }),
  applied: withChangedTopics,
}

export const GROUP_DELETION: ChangeDescriber<{ readonly group: string }, void> = {
  requested: ({ group }) => ({ action: 'delete', type: 'group', name: group }),
}

function withChangedTopics(requested: Change, results: readonly TopicResult[]): Change | undefined {
  const topics = new Set(results.flatMap(({ topic, error }) => (error === undefined ? [topic] : [])))
  return topics.size === 0 ? undefined : { ...requested, details: `of ${[...topics].join(', ')}` }
}
