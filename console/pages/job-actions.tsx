/** The buttons and dialogs that retry, run, cancel or redrive one job. */
import { useState } from 'preact/hooks'
import type { SkipReason } from '../../protocol/jobs/dead-letters.ts'
import { call } from '../api/call.ts'
import { redriveLetter } from '../api/dead-letters.ts'
import { type FailedJob, failedFlowOf, isFinal, type JobName, type Letter, type Status, stateOf } from '../api/jobs.ts'
import type { QueueName } from '../api/queues.ts'
import { usePermissions } from '../api/session.ts'
import { Dialog } from '../parts/dialog.tsx'
import { plural } from '../parts/format.ts'
import { PreviewDialog } from '../parts/preview-dialog.tsx'
import { go, hrefOf } from '../parts/route.ts'
import { SKIPPED } from './dead-letter-dialog.tsx'

type Action = 'Retry' | 'Run now' | 'Cancel job'

const EFFECTS: Readonly<Record<Action, string>> = {
  Retry: 'The job will run again under its id, with all its attempts. The jobs that failed only because of it will resume.',
  'Run now': 'The delay or the backoff will end. A delayed record is written to the topic, so other groups get it early too.',
  'Cancel job': 'The job will not be delivered again. If it is running, its worker is told to stop. This cannot be undone.',
}

export function JobActions({ job, status }: { readonly job: JobName; readonly status: Status }) {
  const { canChange } = usePermissions(job)
  // A retry applies to the failure that was shown when the dialog was opened.
  const [open, setOpen] = useState<{ readonly action: Action; readonly failedMs: Status['finishedMs'] }>()
  const [freeDedupe, setFreeDedupe] = useState(false)
  if (!canChange('read', 'group')) return null
  const state = stateOf(status)
  const actions: readonly (Action | false)[] = [
    state === 'failed' && 'Retry',
    state === 'delayed' && (status.attempts !== 0 || canChange('write', 'topic')) && 'Run now',
    !isFinal(state) && 'Cancel job',
  ]
  const apply = async ({ action, failedMs }: NonNullable<typeof open>): Promise<void> => {
    const isApplied =
      action === 'Cancel job'
        ? stateOf((await call('Jobs', 'cancelJob', { ...job, freeDedupe })).job) === 'cancelled'
        : (await call('Jobs', action === 'Retry' ? 'retryJob' : 'runJobNow', { ...job, failedMs })).applied
    if (!isApplied) throw new Error('The request had no effect, because the state of the job has changed.')
  }
  return (
    <>
      {actions.map(
        (action) =>
          action && (
            <button key={action} type="button" onClick={() => setOpen({ action, failedMs: status.finishedMs })}>
              {action} …
            </button>
          ),
      )}
      {open && (
        <Dialog
          title={open.action}
          action={open.action}
          onAction={() => apply(open)}
          onClose={() => setOpen(undefined)}
          isDangerous={open.action === 'Cancel job'}
        >
          <p>{EFFECTS[open.action]}</p>
          {open.action === 'Cancel job' && (
            <label class="check">
              <input type="checkbox" checked={freeDedupe} onChange={() => setFreeDedupe(!freeDedupe)} /> Free its deduplication value
            </label>
          )}
        </Dialog>
      )}
    </>
  )
}

/** Retries a job together with its failed dependencies, which a redrive of the first failure does not resume. */
export function RetryFlow({ job, id }: { readonly job: JobName; readonly id: string }) {
  const [isOpen, setOpen] = useState(false)
  if (!usePermissions(job).canChange('read', 'group')) return null
  const retry = async (flow: readonly FailedJob[]): Promise<void> => {
    for (const failed of flow) await call('Jobs', 'retryJob', failed)
  }
  const present = (flow: readonly FailedJob[]) => ({
    effect: <p>{plural(flow.length, 'failed job')} will run again, dependencies first. A job that fails again meanwhile is skipped.</p>,
    isDisabled: flow.length === 0,
  })
  return (
    <>
      <button type="button" class="small" onClick={() => setOpen(true)}>
        Retry with dependencies …
      </button>
      {isOpen && (
        <PreviewDialog
          title="Retry with dependencies"
          action="Retry"
          preview={(signal) => failedFlowOf(id, signal)}
          keys={[id]}
          present={present}
          onAction={retry}
          onClose={() => setOpen(false)}
        />
      )}
    </>
  )
}

export function Redrive({ name, letter }: { readonly name: QueueName; readonly letter: Letter }) {
  const { canChange } = usePermissions(name)
  const [isOpen, setOpen] = useState(false)
  if (!canChange('read', 'group') || !canChange('write', 'topic')) return null
  const redrive = async (): Promise<void> => {
    const { count, skipped } = await redriveLetter(name, letter)
    if (count === 0)
      throw new Error(`The record was skipped: ${SKIPPED[skipped[0]?.reason as SkipReason] ?? 'already redriven or dropped'}.`)
    go(hrefOf(['queues', name.topic, name.group], { tab: 'dead' }))
  }
  return (
    <>
      <button type="button" onClick={() => setOpen(true)}>
        Redrive …
      </button>
      {isOpen && (
        <Dialog title={`Redrive to ${name.topic}`} action="Redrive" onAction={redrive} onClose={() => setOpen(false)}>
          <p>
            The record will be written to {name.topic} again, for the group {name.group}.
          </p>
        </Dialog>
      )}
    </>
  )
}
