/** The confirmation dialog for every change. It describes the effect, and for a deletion requires the user to type the resource name. */
import type { ComponentChildren } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { ChangeProblem } from './notices.tsx'

interface DialogProps {
  readonly title: string
  readonly children: ComponentChildren
  /** The label of the submit button. */
  readonly action: string
  /** Performs the change. The dialog closes unless it resolves with false, and shows the error if it rejects. */
  readonly onAction: () => Promise<unknown>
  readonly onClose: () => void
  /** Styles the submit button as dangerous, for a change that cannot be undone. */
  readonly isDangerous?: boolean
  /** The user must type this name to enable the submit button. */
  readonly confirmName?: string
  /** Disables the submit button, for example while the input is incomplete. */
  readonly isDisabled?: boolean
}

export function Dialog({ title, children, action, onAction, onClose, isDangerous, confirmName, isDisabled }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null)
  const [typed, setTyped] = useState('')
  const [isBusy, setBusy] = useState(false)
  const [error, setError] = useState<Error>()
  useEffect(() => dialog.current?.showModal(), [])
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault()
    setBusy(true)
    setError(undefined)
    try {
      if ((await onAction()) === false) setBusy(false)
      else onClose()
    } catch (problem) {
      setError(problem as Error)
      setBusy(false)
    }
  }
  const isUnconfirmed = confirmName !== undefined && typed !== confirmName
  return (
    <dialog ref={dialog} onClose={onClose} aria-labelledby="dialog-title">
      <form onSubmit={(event) => void submit(event)}>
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
          <button type="button" onClick={onClose}>
            Cancel
          </button>
          <button type="submit" class={isDangerous ? 'danger' : 'primary'} disabled={isBusy || isDisabled === true || isUnconfirmed}>
            {action}
          </button>
        </div>
      </form>
    </dialog>
  )
}
