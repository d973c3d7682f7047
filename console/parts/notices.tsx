/** Small components that many pages share. */
import type { ComponentChildren } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { CallError } from '../api/call.ts'
import { isIndeterminate } from '../api/failures.ts'
import { useGaps } from '../api/gaps.ts'
import { refreshPage, staleMs } from '../api/use-loaded.ts'
import { span } from './format.ts'

/** Shows an error's message and code. */
export function Problem({ error, children }: { readonly error: Error | undefined; readonly children?: ComponentChildren }) {
  if (error === undefined) return null
  return (
    <p class="notice bad" role="alert">
      {error.message} {error instanceof CallError && <code>{error.code}</code>} {children}
    </p>
  )
}

/** Shows the error of a change, with a warning if the change may still have been applied. */
export function ChangeProblem({ error }: { readonly error: Error | undefined }) {
  return (
    <Problem error={error}>
      {isIndeterminate(error) && <b>The outcome is unknown: the change may have been applied. Check before you try again.</b>}
    </Problem>
  )
}

/** Shows a warning if some of the page's data failed to load or was truncated. */
export function Gaps() {
  const gaps = useGaps()
  if (gaps.length === 0) return null
  return (
    <p class="notice warn" role="status">
      <b>This page may be incomplete.</b> {gaps.join(' ')}
    </p>
  )
}

/** Shows the age of the page's data while its polls are late or fail. It floats, so that the page does not move when it appears. */
export function Staleness() {
  const [ageMs, setAgeMs] = useState(0)
  useEffect(() => {
    const timer = setInterval(() => setAgeMs(staleMs()), 1000)
    return () => clearInterval(timer)
  }, [])
  if (ageMs === 0) return null
  return (
    <p class="staleness">
      Some of this data is {span(ageMs)} old.{' '}
      <button type="button" class="small" onClick={refreshPage}>
        Refresh
      </button>
    </p>
  )
}

export type Tone = 'good' | 'warn' | 'bad' | 'idle'

/** A coloured status label. For accessibility, the colour must only repeat what the text says. */
export function State({ tone, children }: { readonly tone: Tone; readonly children: ComponentChildren }) {
  return <span class={`state ${tone}`}>{children}</span>
}

export function Loading() {
  return (
    <p class="empty" role="status">
      Loading …
    </p>
  )
}

/** A key metric at the top of a page. */
export function Figure({ label, children }: { readonly label: string; readonly children: ComponentChildren }) {
  return (
    <div class="figure">
      <dt>{label}</dt>
      <dd>{children}</dd>
    </div>
  )
}

/** The page header, with action buttons on the right. */
export function Head({ title, children }: { readonly title: ComponentChildren; readonly children?: ComponentChildren }) {
  return (
    <header class="head">
      <h1>{title}</h1>
      <div class="actions">{children}</div>
    </header>
  )
}

export interface Tab {
  readonly name: string
  readonly title: string
  readonly href: string
}

export function Tabs({ tabs, current }: { readonly tabs: readonly Tab[]; readonly current: string }) {
  return (
    <nav class="tabs" aria-label="Tabs">
      {tabs.map(({ name, title, href }) => (
        <a key={name} href={href} aria-current={name === current ? 'page' : undefined}>
          {title}
        </a>
      ))}
    </nav>
  )
}
