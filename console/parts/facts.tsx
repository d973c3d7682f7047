/** The parts of a page about one job or run: a list of facts, a value and a stack trace. */
import type { ComponentChildren } from 'preact'
import type { Content } from '../api/records.ts'
import { SHOWN_MAX, sizeOf, textOf } from './content.ts'
import { SchemaHint } from './decoded.tsx'

export function Facts({ facts }: { readonly facts: Readonly<Record<string, ComponentChildren>> }) {
  return (
    <dl class="facts">
      {Object.entries(facts).map(
        ([name, fact]) =>
          fact && (
            <>
              <dt key={name}>{name}</dt>
              <dd>{fact}</dd>
            </>
          ),
      )}
    </dl>
  )
}

export function Stack({ text }: { readonly text: string | undefined }) {
  return text ? (
    <div class="stack">
      <Block label="Stack trace" content={{ kind: 'text', text }} />
    </div>
  ) : null
}

/** `children` is shown if the content is truncated. */
export function Block({
  label,
  content,
  children,
}: {
  readonly label: string
  readonly content: Content
  readonly children?: ComponentChildren
}) {
  const text = textOf(content, content.kind === 'binary' ? 'Hex' : 'JSON')
  const isWhole = text.length <= SHOWN_MAX && sizeOf(content) <= (content.kind === 'binary' ? SHOWN_MAX / 4 : SHOWN_MAX)
  return (
    <>
      <h2>{label}</h2>
      <pre tabIndex={0} aria-label={label}>
        {text.slice(0, SHOWN_MAX)}
      </pre>
      <SchemaHint content={content} />
      {!isWhole && (
        <p class="hint">
          The {label.toLowerCase()} is truncated. {children}
        </p>
      )}
    </>
  )
}
