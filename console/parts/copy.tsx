/** A button that copies text to the clipboard. */
import { useState } from 'preact/hooks'

interface CopyProps {
  /** The text, or a function that loads it. */
  readonly text: string | (() => Promise<string>)
  readonly title: string
}

export function Copy({ text, title }: CopyProps) {
  const [isDone, setDone] = useState(false)
  // The Clipboard API is only available over HTTPS and on localhost.
  if (!isSecureContext) return null
  const copy = async (): Promise<void> => {
    await navigator.clipboard.writeText(typeof text === 'string' ? text : await text())
    setDone(true)
  }
  return (
    <button type="button" class="small" onClick={() => void copy()}>
      {isDone ? 'Copied' : title}
    </button>
  )
}
