/** A dialog for a change whose effect the server previews. Only the displayed preview can be confirmed. */
import type { ComponentChildren } from 'preact'
import { useState } from 'preact/hooks'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog, type DialogProps } from './dialog.tsx'
import { Loading, Problem } from './notices.tsx'

/** How the dialog presents one preview. */
export interface Presented extends Partial<Pick<DialogProps, 'action' | 'isDangerous' | 'confirmName' | 'isDisabled'>> {
  readonly effect: ComponentChildren
}

interface PreviewProps<Preview> extends Omit<DialogProps, 'onAction' | 'children'> {
  /** The inputs of the change. */
  readonly children?: ComponentChildren
  /** Undefined while the inputs are incomplete. It runs again when an element of `keys` changes, and after a failed change. */
  readonly preview: ((signal: AbortSignal) => Promise<Preview>) | undefined
  readonly keys: readonly unknown[]
  readonly present: (preview: Preview) => Presented
  /** Must send the preview's bounds or version, so that the server does no more than was shown. */
  readonly onAction: (preview: Preview, stop: AbortSignal) => Promise<unknown>
}

export function PreviewDialog<Preview>({ children, preview, keys, present, onAction, ...dialog }: PreviewProps<Preview>) {
  const [attempts, setAttempts] = useState(0)
  const load = async (signal: AbortSignal) => preview && { result: await preview(signal) }
  const { value, error } = useLoaded(load, [attempts, preview === undefined, ...keys], 0)
  const { effect, ...presented }: Presented = value === undefined ? { effect: null, isDisabled: true } : present(value.result)
  const confirm = async (stop: AbortSignal): Promise<unknown> => {
    try {
      return value !== undefined && (await onAction(value.result, stop))
    } catch (problem) {
      setAttempts(attempts + 1)
      throw problem
    }
  }
  return (
    <Dialog {...dialog} {...presented} isDisabled={dialog.isDisabled === true || presented.isDisabled === true} onAction={confirm}>
      {children}
      <Problem error={error} />
      {preview !== undefined && value === undefined && error === undefined ? <Loading /> : effect}
    </Dialog>
  )
}
