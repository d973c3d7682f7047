/** Who did what: the records of the topic `__audit`, each as a line. */
import { call } from '../api/call.ts'
import type { Message } from '../api/records.ts'
import { loadSession } from '../api/session.ts'
import { type Topic, topicNamed } from '../api/topics.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Loading, Problem } from '../parts/notices.tsx'
import type { Route } from '../parts/route.ts'
import { Messages, type Telling } from './messages.tsx'

export const AUDIT_TOPIC = '__audit'

/** What `broker/access/audit/audit.ts` writes. */
interface AuditEvent {
  readonly host: string
  readonly action: string
  readonly type: string
  readonly name: string
  readonly allowed: boolean
  readonly details?: string
}

/** No record is longer: each of its texts has a bound. */
const TELLING: Telling = { lineOf, bytes: 32 * 1024, keyTitle: 'Principal', valueTitle: 'Event' }

interface State {
  readonly hasAudit: boolean
  /** Undefined: nothing was ever noted. */
  readonly topic: Topic | undefined
}

async function load(signal: AbortSignal): Promise<State> {
  const [{ hasAudit }, { topics }] = await Promise.all([
    loadSession(),
    call('Cluster', 'describeTopics', { topics: [AUDIT_TOPIC] }, { signal }),
  ])
  const isThere = topics[0]?.error?.code !== 'UNKNOWN_TOPIC'
  return { hasAudit, topic: isThere ? await topicNamed(AUDIT_TOPIC, signal) : undefined }
}

export function Audit({ route }: { readonly route: Route }) {
  const { value, error, reload } = useLoaded(load, [])
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const { hasAudit, topic } = value
  return (
    <>
      {!hasAudit && (
        <p class="notice">
          The audit is off. Set <code>audit: on</code> in the file of settings of each node, or <code>TIDEMARK_AUDIT=on</code>, and start
          them again one after the other.
        </p>
      )}
      <Problem error={error} />
      {topic !== undefined && <Messages topic={topic} route={route} telling={TELLING} onDenied={reload} />}
      {topic === undefined && hasAudit && <p class="empty">Nobody has done anything yet.</p>}
    </>
  )
}

function lineOf({ value }: Message): string {
  try {
    const { host, action, type, name, allowed, details }: AuditEvent = JSON.parse(value.text)
    const what = action === 'log-in' ? [action] : [action, type, name]
    return `${allowed ? '' : 'refused: '}${what.join(' ')} from ${host}${details === undefined ? '' : `: ${details}`}`
  } catch {
    // Somebody who may write here has written something else.
    return value.text
  }
}
