/** A list of problems, each with a link to its page. */
import type { Finding } from '../api/problems.ts'
import { State } from './notices.tsx'

export function Findings({ label, findings }: { readonly label: string; readonly findings: readonly Finding[] }) {
  if (findings.length === 0) return null
  return (
    <ul class="problems" aria-label={label}>
      {findings.map(({ tone, state, subject, text, code }, at) => (
        <li key={at}>
          <State tone={tone}>{state}</State>{' '}
          {subject !== undefined && (
            <>
              <a href={subject.href}>{subject.name}</a>:{' '}
            </>
          )}
          {text} {code !== undefined && <code class="faint">{code}</code>}
        </li>
      ))}
    </ul>
  )
}
