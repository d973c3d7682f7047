/** Changes: each in a dialog that says what it will do. What deletes asks for the name of what is deleted. */
import type { ComponentChildren } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { ChangeProblem } from './notices.tsx'

interface DialogProps {
  readonly title: string
  readonly children: ComponentChildren
  /** The word on the button that does it. */
  readonly action: string
  /** Rejects with what is shown then. The dialog closes when it resolves. */
  readonly onAction: () => Promise<void>
  readonly onClose: () => void
  /** Cannot be undone. */
  readonly isDangerous?: boolean
  /** Has to be typed before. */
  readonly confirmName?: string
  /** Something is missing yet. */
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
      await onAction()
      onClose()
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
