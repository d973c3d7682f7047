/** The warnings and totals of one queue, for its page. */
import { warningsOf } from '../api/problems.ts'
import type { Queue } from '../api/queues.ts'
import { Findings } from './findings.tsx'
import { count, timeInSeconds } from './format.ts'
import { Figure } from './notices.tsx'

export function QueueTotals({ queue }: { readonly queue: Queue }) {
  const { completed, failed, deadLettered, expired, compacted, purged, filtered, superseded, unchecked, lastCompletedMs, warnings } = queue
  return (
    <>
      <dl class="figures">
        <Figure label="Completed">{count(completed)}</Figure>
        <Figure label="Failed attempts">{count(failed)}</Figure>
        <Figure label="Dead-lettered">{count(deadLettered)}</Figure>
        {expired > 0 && <Figure label="Expired">{count(expired)}</Figure>}
        {compacted > 0 && <Figure label="Compacted">{count(compacted)}</Figure>}
        {purged > 0 && <Figure label="Purged">{count(purged)}</Figure>}
        {filtered > 0 && <Figure label="Filtered out">{count(filtered)}</Figure>}
        {unchecked > 0 && <Figure label="Ready, not yet filtered">{count(unchecked)}</Figure>}
        {superseded > 0 && <Figure label="Superseded">{count(superseded)}</Figure>}
        {queue.cancelled > 0 && <Figure label="Cancelled">{count(queue.cancelled)}</Figure>}
        {queue.blocked > 0 && <Figure label="Waiting for dependencies">{count(queue.blocked)}</Figure>}
        {queue.duplicates > 0 && <Figure label="Duplicates">{count(queue.duplicates)}</Figure>}
        {queue.overdue > 0 && <Figure label="Dropped as overdue">{count(queue.overdue)}</Figure>}
        <Figure label="Last completed">{lastCompletedMs === 0 ? 'never' : timeInSeconds(lastCompletedMs)}</Figure>
      </dl>
      {warnings.length > 0 && (
        <div class="verdict warn">
          <Findings label="Warnings" findings={warningsOf(queue)} />
        </div>
      )}
    </>
  )
}
