/** The buttons and dialogs that signal, retry and cancel a run. */
import { useState } from 'preact/hooks'
import { call } from '../api/call.ts'
import { usePermissions } from '../api/session.ts'
import { type Run, type RunName, resourceOf, signalRun } from '../api/workflows.ts'
import { Dialog } from '../parts/dialog.tsx'
import { TextArea, TextField } from '../parts/field.tsx'
import { isJson } from '../parts/json.ts'

type Action = 'Signal' | 'Retry' | 'Cancel run'

interface Props {
  readonly name: RunName
  readonly run: Run
}

export function RunActions({ name, run }: Props) {
  const { canChange } = usePermissions(resourceOf(name.workflow))
  const [open, setOpen] = useState<Action>()
  const isUnfinished = ['waiting', 'running', 'suspended'].includes(run.state)
  const actions: readonly (Action | false)[] = [
    canChange('write', 'topic') && isUnfinished && 'Signal',
    canChange('read', 'group') && (run.canRetry || run.waitingFor.some(({ kind }) => kind === 'backoff')) && 'Retry',
    canChange('read', 'group') && run.canCancel && 'Cancel run',
  ]
  const close = (): void => setOpen(undefined)
  const change = async (): Promise<void> => {
    const { applied } = await call('Workflows', open === 'Retry' ? 'retryRun' : 'cancelRun', name)
    if (!applied) throw new Error('The request had no effect, because the state of the run has changed.')
  }
  return (
    <>
      {actions.map(
        (action) =>
          action && (
            <button key={action} type="button" onClick={() => setOpen(action)}>
              {action} …
            </button>
          ),
      )}
      {open === 'Signal' && <SignalDialog name={name} run={run} onClose={close} />}
      {open !== undefined && open !== 'Signal' && (
        <Dialog title={open} action={open} onAction={change} onClose={close} isDangerous={open === 'Cancel run'}>
          <p>{effectOf(open, run)}</p>
        </Dialog>
      )}
    </>
  )
}

function effectOf(action: Action, { state, canRetry }: Run): string {
  if (action === 'Retry')
    return canRetry ? 'The run will continue at the step that has failed, with all its attempts.' : 'The backoff will end.'
  if (state === 'undo-failed') return 'The run will end without undoing its remaining steps. It cannot be retried afterwards.'
  return 'The run will stop. Its jobs and child runs will be cancelled, and its completed steps undone. It cannot be resumed afterwards.'
}

function SignalDialog({ name, run, onClose }: Props & { readonly onClose: () => void }) {
  const [event, setEvent] = useState(run.waitingFor.find((wait) => wait.event !== undefined)?.event ?? '')
  const [text, setText] = useState('')
  // Sending again after a lost response does not repeat the event.
  const [dedupe] = useState(() => crypto.getRandomValues(new Uint32Array(4)).join('-'))
  const value = text.trim()
  const isValid = value === '' || isJson(value, false)
  return (
    <Dialog
      title="Signal"
      action="Send"
      onAction={() => signalRun(name, event, value, dedupe)}
      onClose={onClose}
      isDisabled={event === '' || !isValid}
    >
      <TextField label="Event" value={event} onValue={setEvent} />
      <TextArea label="Value (JSON, optional)" rows={5} value={text} onValue={setText} />
      <p>
        {isValid ? 'The run keeps the event until one of its steps waits for it.' : 'The value is not JSON. A text needs double quotes.'}
      </p>
    </Dialog>
  )
}
