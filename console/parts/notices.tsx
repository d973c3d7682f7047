/** Small things that many pages show. */
import type { ComponentChildren } from 'preact'
import { CallError } from '../api/call.ts'
import { isIndeterminate } from '../api/failures.ts'
import { useGaps } from '../api/gaps.ts'

/** An error, in the words of the node. */
export function Problem({ error, children }: { readonly error: Error | undefined; readonly children?: ComponentChildren }) {
  if (error === undefined) return null
  return (
    <p class="notice bad" role="alert">
      {error.message} {error instanceof CallError && <code>{error.code}</code>} {children}
    </p>
  )
}

/** The error of a change, which may have been applied all the same. */
export function ChangeProblem({ error }: { readonly error: Error | undefined }) {
  return (
    <Problem error={error}>
      {isIndeterminate(error) && <b>The outcome is unknown: the change may have been applied. Check before you try again.</b>}
    </Problem>
  )
}

/** Lists what is missing from the data on the page. */
export function Gaps() {
  const gaps = useGaps()
  if (gaps.length === 0) return null
  return (
    <p class="notice warn" role="status">
      <b>This page may be incomplete.</b> {gaps.join(' ')}
    </p>
  )
}

export type Mood = 'good' | 'warn' | 'bad' | 'idle'

/** A state in a word. The colour says nothing that the word does not. */
export function State({ mood, children }: { readonly mood: Mood; readonly children: ComponentChildren }) {
  return <span class={`state ${mood}`}>{children}</span>
}

export function Loading() {
  return (
    <p class="empty" role="status">
      Loading …
    </p>
  )
}

/** A number that a page is opened for. */
export function Figure({ label, children }: { readonly label: string; readonly children: ComponentChildren }) {
  return (
    <div class="figure">
      <dt>{label}</dt>
      <dd>{children}</dd>
    </div>
  )
}

/** The head of a page. What can be done there stands at the right. */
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
    <nav class="tabs" aria-label="Parts of this page">
      {tabs.map(({ name, title, href }) => (
        <a key={name} href={href} aria-current={name === current ? 'page' : undefined}>
          {title}
        </a>
      ))}
    </nav>
  )
}
