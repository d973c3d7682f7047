/** Keyboard shortcuts, active outside form fields: `/` focuses the search, `g t` opens the topics, `?` lists all shortcuts. */
import { useEffect, useRef } from 'preact/hooks'
import { go, hrefOf } from './route.ts'

interface PageLink {
  readonly name: string
  readonly title: string
  readonly key: string
}

export function useShortcuts(pages: readonly PageLink[], help: () => void): void {
  useEffect(() => {
    let isGoing = false
    const pressed = (event: KeyboardEvent): void => {
      const { target, key } = event
      const isTyping = target instanceof HTMLElement && target.closest('input, textarea, select, dialog') !== null
      if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return
      const page = isGoing ? pages.find((one) => one.key === key) : undefined
      isGoing = key === 'g' && page === undefined
      if (page !== undefined) go(hrefOf([page.name]))
      else if (key === '?') help()
      else if (key === '/') {
        event.preventDefault()
        document.querySelector<HTMLInputElement>('input[type=search]')?.focus()
      }
    }
    addEventListener('keydown', pressed)
    return () => removeEventListener('keydown', pressed)
  }, [])
}

export function Shortcuts({ pages, onClose }: { readonly pages: readonly PageLink[]; readonly onClose: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null)
  useEffect(() => dialog.current?.showModal(), [])
  return (
    <dialog ref={dialog} onClose={onClose} aria-labelledby="shortcuts-title">
      <form method="dialog">
        <h2 id="shortcuts-title">Keyboard shortcuts</h2>
        <dl class="keys">
          <dt>
            <kbd>/</kbd>
          </dt>
          <dd>Search on this page</dd>
          {pages.map(({ name, title, key }) => (
            <>
              <dt key={name}>
                <kbd>g</kbd> <kbd>{key}</kbd>
              </dt>
              <dd>{title}</dd>
            </>
          ))}
        </dl>
        <div class="buttons">
          <button type="submit">Close</button>
        </div>
      </form>
    </dialog>
  )
}
