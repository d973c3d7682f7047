/** The audit log: shows each record of the topic `__audit` as one line. */
import { call } from '../api/call.ts'
import type { Message } from '../api/records.ts'
import { loadSession } from '../api/session.ts'
import { type Topic, topicNamed } from '../api/topics.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Loading, Problem } from '../parts/notices.tsx'
import type { Route } from '../parts/route.ts'
import { Messages, type RecordFormat } from './messages.tsx'

export const AUDIT_TOPIC = '__audit'

/** The record format that `broker/access/audit/audit.ts` writes. */
interface AuditEvent {
  readonly host: string
  readonly action: string
  readonly type: string
  readonly name: string
  readonly allowed: boolean
  readonly details?: string
}

/** How audit records are displayed. `bytes` is enough for a whole record, because each of its fields has a length limit. */
const AUDIT_FORMAT: RecordFormat = { lineOf, bytes: 32 * 1024, keyTitle: 'Principal', valueTitle: 'Event' }

interface State {
  readonly hasAudit: boolean
  /** The audit topic. Undefined if it does not exist, because no audit event has been written yet. */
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
          The audit log is disabled. Set <code>audit: on</code> in the configuration file of each node, or <code>TIDEMARK_AUDIT=on</code>,
          and do a rolling restart.
        </p>
      )}
      <Problem error={error} />
      {topic !== undefined && <Messages topic={topic} route={route} recordFormat={AUDIT_FORMAT} onDenied={reload} />}
      {topic === undefined && hasAudit && <p class="empty">No audit events yet.</p>}
    </>
  )
}

function lineOf({ value }: Message): string {
  try {
    const { host, action, type, name, allowed, details }: AuditEvent = JSON.parse(value.text)
    const what = action === 'log-in' ? [action] : [action, type, name]
    return `${allowed ? '' : 'denied: '}${what.join(' ')} from ${host}${details === undefined ? '' : `: ${details}`}`
  } catch {
    // A client with write permission on the topic has written a record that is not an audit event.
    return value.text
  }
}
