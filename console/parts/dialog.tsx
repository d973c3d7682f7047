/** The confirmation dialog for every change. It describes the effect, and for a deletion requires the user to type the resource name. */
import type { ComponentChildren } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { isIndeterminate } from '../api/failures.ts'
import { refreshPage } from '../api/use-loaded.ts'
import { ChangeProblem } from './notices.tsx'

export interface DialogProps {
  readonly title: string
  readonly children: ComponentChildren
  /** The label of the submit button. */
  readonly action: string
  /** Performs the change, after which the page refreshes. The dialog closes unless it resolves with false, and shows its error. */
  readonly onAction: (stop: AbortSignal) => Promise<unknown>
  /** Offers a Stop button, which aborts `stop`, for a change in many steps. Any other change cannot be left while it runs. */
  readonly isStoppable?: boolean
  readonly onClose: () => void
  /** Styles the submit button as dangerous, for a change that cannot be undone. */
  readonly isDangerous?: boolean
  /** The user must type this name to enable the submit button. */
  readonly confirmName?: string
  /** Disables the submit button, for example while the input is incomplete. */
  readonly isDisabled?: boolean
}

export function Dialog({ title, children, action, onAction, isStoppable, onClose, isDangerous, confirmName, isDisabled }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null)
  const [typed, setTyped] = useState('')
  const [running, setRunning] = useState<AbortController>()
  const [error, setError] = useState<Error>()
  useEffect(() => show(dialog.current), [])
  useEffect(() => () => running?.abort(), [running])
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault()
    const stop = new AbortController()
    setRunning(stop)
    setError(undefined)
    try {
      if ((await onAction(stop.signal)) !== false) onClose()
    } catch (problem) {
      setError(problem as Error)
      setTyped('')
    }
    setRunning(undefined)
    refreshPage()
  }
  const clearError = ({ type, target }: Event): void => {
    // Rendering between the `input` and `change` events of a checkbox or a select would undo the user's choice.
    const isChoice = (target as Element).matches('select, [type=checkbox], [type=radio]')
    if (type === (isChoice ? 'change' : 'input') && !isIndeterminate(error)) setError(undefined)
  }
  const isBusy = running !== undefined
  const isUnconfirmed = confirmName !== undefined && typed !== confirmName
  return (
    <dialog ref={dialog} onClose={onClose} closedby={isBusy ? 'none' : 'closerequest'} aria-labelledby="dialog-title">
      <form onSubmit={(event) => void submit(event)} onInput={clearError} onChange={clearError}>
        <h2 id="dialog-title">{title}</h2>
        {children}
        {confirmName !== undefined && (
          <label class="field">
            <span>
              Type <b>{confirmName}</b> to confirm
            </span>
            <input value={typed} onInput={({ currentTarget }) => setTyped(currentTarget.value)} autocomplete="off" spellcheck={false} />
          </label>
        )}
        <ChangeProblem error={error} />
        <div class="buttons">
          {isBusy && isStoppable ? (
            <button type="button" onClick={() => running.abort()}>
              Stop
            </button>
          ) : (
            <button type="button" onClick={onClose} disabled={isBusy}>
              Cancel
            </button>
          )}
          <button type="submit" class={isDangerous ? 'danger' : 'primary'} disabled={isBusy || isDisabled === true || isUnconfirmed}>
            {action}
          </button>
        </div>
      </form>
    </dialog>
  )
}

/** Returns the cleanup. The browser restores the focus when a dialog is closed, but not when it is removed. */
function show(dialog: HTMLDialogElement | null): () => void {
  const opener = document.activeElement as HTMLElement
  dialog?.showModal()
  return () =>
    queueMicrotask(() => {
      if (document.activeElement === document.body) (opener.isConnected ? opener : document.getElementById('main'))?.focus()
    })
}
