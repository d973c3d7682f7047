/** The dialog that redrives or drops the dead letters that it has previewed. */
import { useState } from 'preact/hooks'
import type { SkipReason } from '../../protocol/jobs/dead-letters.ts'
import { type ChangePreview, type ChangeProgress, changeDeadLetters, type DeadLetterChange, previewChange } from '../api/dead-letters.ts'
import { count, plural } from '../parts/format.ts'
import { PreviewDialog } from '../parts/preview-dialog.tsx'

export const SKIPPED: Readonly<Record<SkipReason, string>> = {
  exhausted: 'already redriven three times',
  superseded: 'the key has a newer value or was deleted',
  unverifiable: 'the topic is compacted and the original record is no longer in it',
  'no-key': 'the topic is compacted and the record has no key',
  'no-schema': 'the record does not have the schema that the topic requires',
  'too-large': 'larger than max.message.bytes, even compressed',
  'no-partition': 'the original partition does not exist',
  leased: 'leased by a worker or an older client',
}

export interface OutcomeProps extends ChangeProgress {
  readonly action: DeadLetterChange['action']
  /** The count of the preview. */
  readonly total: number
}

/** What a change has done so far. */
export function Outcome({ action, count: done, total, skipped }: OutcomeProps) {
  return (
    <>
      <p role="status">{`${count(done)} of ${count(total)} ${action === 'redrive' ? 'redriven' : 'dropped'}.`}</p>
      <Skipped skipped={skipped} verb="skipped" />
    </>
  )
}

function Skipped({ skipped, verb }: Pick<ChangeProgress, 'skipped'> & { readonly verb: string }) {
  return (
    <>
      {[...skipped].map(([reason, total]) => (
        <p key={reason} role="status">
          {plural(total, 'record')} {verb}: {SKIPPED[reason as SkipReason] ?? reason}.
        </p>
      ))}
    </>
  )
}

function Effect({ change, preview }: { readonly change: DeadLetterChange; readonly preview: ChangePreview }) {
  const { topic, group, action, filter = {}, allGroups } = change
  return (
    <>
      <p>
        {plural(preview.count, 'record')}
        {filter.reason !== undefined && ` with the reason “${filter.reason}”`}
        {filter.reasonContains !== undefined && ` with “${filter.reasonContains}” in the reason`}
        {filter.key !== undefined && ' under the searched key'}{' '}
        {action === 'redrive'
          ? `will be written to ${topic} again, for ${allGroups ? 'all of its groups' : `the group ${group}`}.`
          : 'will be dropped. This cannot be undone.'}{' '}
        {preview.isComplete ? 'Letters that arrive later stay.' : 'More may match, but counting took too long. Repeat this for the rest.'}
      </p>
      <Skipped skipped={preview.skipped} verb="will be skipped while this applies" />
    </>
  )
}

interface ChangeProps {
  readonly change: DeadLetterChange
  readonly onClose: () => void
  /** Called after each attempt, also one that failed or was stopped. The outcome is undefined if no page was completed. */
  readonly onEnd: (outcome: OutcomeProps | undefined) => void
}

export function ChangeDialog({ change: chosen, onClose, onEnd }: ChangeProps) {
  const { topic, action, letters } = chosen
  const isRedrive = action === 'redrive'
  const [progress, setProgress] = useState<OutcomeProps>()
  const [isRunning, setRunning] = useState(false)
  const [allGroups, setAllGroups] = useState(false)
  const change = { ...chosen, ...(allGroups && { allGroups }) }
  const run = async ({ bounds, count: total }: ChangePreview, stop: AbortSignal): Promise<void> => {
    let outcome: OutcomeProps | undefined
    setRunning(true)
    await changeDeadLetters(change, bounds, stop, (done) => {
      outcome = { ...done, action, total }
      setProgress(outcome)
    }).finally(() => {
      setRunning(false)
      onEnd(outcome)
    })
  }
  return (
    <PreviewDialog
      title={isRedrive ? `Redrive to ${topic}` : 'Drop dead letters'}
      action={isRedrive ? 'Redrive' : 'Drop'}
      preview={(signal) => previewChange(change, signal)}
      keys={[allGroups]}
      present={(preview) => ({
        effect: (
          <>
            <Effect change={change} preview={preview} />
            {progress !== undefined && <Outcome {...progress} />}
          </>
        ),
        isDisabled: preview.count === 0,
      })}
      onAction={run}
      isStoppable
      onClose={onClose}
      isDangerous={!isRedrive}
      {...(!isRedrive && letters?.length !== 1 && { confirmName: topic })}
    >
      {isRedrive && (
        <label class="check">
          <input type="checkbox" checked={allGroups} disabled={isRunning} onChange={() => setAllGroups(!allGroups)} /> Also deliver them to
          the other queues, groups, webhooks and routes
        </label>
      )}
    </PreviewDialog>
  )
}
