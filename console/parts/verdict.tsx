/** The health summary of the overview. It says "Everything is fine" only if every check has run completely and found nothing. */
import type { ComponentChildren } from 'preact'
import type { Finding, Section } from '../api/problems.ts'
import type { Loaded } from '../api/use-loaded.ts'
import { Findings } from './findings.tsx'
import { count } from './format.ts'
import type { Tone } from './notices.tsx'

/** The maximum number of problems listed per section. */
const LISTED_MAX = 5

interface VerdictProps {
  readonly sections: readonly Section[]
  /** The loading state of the data that each health check uses, keyed by the name of the check. */
  readonly checks: Readonly<Record<string, Loaded<unknown>>>
  /** The resources that the user lacks permission to check, such as `other topics`. */
  readonly hidden: readonly string[]
  readonly children: ComponentChildren
}

export function Verdict(props: VerdictProps) {
  const { sections, checks, hidden, children } = props
  const [tone, headline] = headlineOf(props)
  // Group the checks by error message, because they all fail with the same error when the node is unreachable.
  const byError = Map.groupBy(Object.keys(checks), (name) => checks[name]?.error?.message)
  const failures = [...byError].flatMap(([message, names]): Finding[] =>
    message === undefined ? [] : [{ tone: 'warn', state: 'unknown', text: `Could not check ${names.join(', ')}: ${message}` }],
  )
  return (
    <section class={`verdict ${tone}`} aria-label="Health">
      <p class="word" role="status">
        {headline}
      </p>
      {children}
      {hidden.length > 0 && <p class="hint">Not checked, because you lack the describe permission: {hidden.join(', ')}.</p>}
      <Findings label="Failed checks" findings={failures} />
      {sections.map(({ title, href, findings }) => (
        <div key={title}>
          <h2>{title}</h2>
          <Findings label={title} findings={findings.slice(0, LISTED_MAX)} />
          {findings.length > LISTED_MAX && (
            <p>
              <a href={href}>
                and {count(findings.length - LISTED_MAX)} more in {title.toLowerCase()}
              </a>
            </p>
          )}
        </div>
      ))}
    </section>
  )
}

function headlineOf({ sections, checks, hidden }: VerdictProps): readonly [Tone, string] {
  const tones = new Set(sections.flatMap(({ findings }) => findings.map(({ tone }) => tone)))
  const loads = Object.values(checks)
  if (tones.has('bad')) return ['bad', 'Something is wrong']
  if (tones.has('warn')) return ['warn', 'Something needs your attention']
  if (loads.some(({ error, hasGaps }) => error !== undefined || hasGaps)) return ['warn', 'Not everything could be checked']
  if (loads.some(({ value }) => value === undefined)) return ['idle', 'Checking …']
  if (hidden.length > 0) return ['idle', 'No problems found in the resources you can access']
  return tones.has('idle') ? ['idle', 'No problems, but some work is paused'] : ['good', 'Everything is fine']
}
