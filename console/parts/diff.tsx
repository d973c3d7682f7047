/** The differences between two texts, line by line. */
import { diffLines } from 'diff'
import { useMemo } from 'preact/hooks'
import { plural } from './format.ts'

/** The unchanged lines that are shown before and after a change. */
const CONTEXT_LINES = 8
/** The time of a comparison grows with the square of the number of changed lines. */
const TIMEOUT_MS = 500

export function Diff({ before, after }: { readonly before: string; readonly after: string }) {
  const changes = useMemo(() => diffLines(before, after, { timeout: TIMEOUT_MS }), [before, after])
  if (before === after) return <p class="empty">No differences.</p>
  if (changes === undefined) return <p class="empty">There are too many differences to show.</p>
  return (
    <pre class="diff" tabIndex={0} aria-label="Differences">
      {changes.map(({ added, removed, value }, at) => {
        const lines = value.replace(/\n$/, '').split('\n')
        const marked = lines.map((line) => `${added ? '+' : removed ? '-' : ' '} ${line}\n`)
        if (added) return <ins key={at}>{marked.join('')}</ins>
        if (removed) return <del key={at}>{marked.join('')}</del>
        return (
          <Unchanged key={at} lines={marked} head={at === 0 ? 0 : CONTEXT_LINES} tail={at === changes.length - 1 ? 0 : CONTEXT_LINES} />
        )
      })}
    </pre>
  )
}

function Unchanged({ lines, head, tail }: { readonly lines: readonly string[]; readonly head: number; readonly tail: number }) {
  const hidden = lines.length - head - tail
  if (hidden < CONTEXT_LINES) return <>{lines.join('')}</>
  return (
    <>
      {lines.slice(0, head).join('')}
      <span class="faint">… {plural(hidden, 'unchanged line')}</span>
      {lines.slice(head + hidden).join('')}
    </>
  )
}
