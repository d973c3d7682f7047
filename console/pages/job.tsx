/** One job of a queue: its state, its progress or result, and a button that cancels it. */
import { useState } from 'preact/hooks'
import type { JobStatus } from '../../protocol/gen/tidemark/v1/jobs.ts'
import { bytesFrom } from '../api/base64.ts'
import { call, type Json } from '../api/call.ts'
import type { Content } from '../api/records.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { SHOWN_MAX, textOf } from '../parts/content.ts'
import { Dialog } from '../parts/dialog.tsx'
import { TextField } from '../parts/field.tsx'
import { numberOf, timeInSeconds } from '../parts/format.ts'
import { Loading, Problem, State, type Tone } from '../parts/notices.tsx'
import { type Route, setQuery } from '../parts/route.ts'

interface JobName {
  readonly topic: string
  readonly group: string
  readonly partition: string
  readonly offset: string
}

interface JobLookupProps {
  readonly name: Pick<JobName, 'topic' | 'group'>
  readonly route: Route
  readonly canCancel: boolean
}

const STATES: Readonly<Record<string, readonly [tone: Tone, label: string, isFinal: boolean]>> = {
  JOB_STATE_WAITING: ['idle', 'waiting', false],
  JOB_STATE_DELAYED: ['warn', 'delayed', false],
  JOB_STATE_RUNNING: ['good', 'running', false],
  JOB_STATE_COMPLETED: ['good', 'completed', true],
  JOB_STATE_FAILED: ['bad', 'failed', true],
  JOB_STATE_CANCELLED: ['warn', 'cancelled', true],
  JOB_STATE_SUPERSEDED: ['idle', 'superseded', true],
  JOB_STATE_EXPIRED: ['idle', 'result expired', true],
  JOB_STATE_FINISHED: ['idle', 'finished', true],
}

export function JobLookup({ name, route, canCancel }: JobLookupProps) {
  const shown = { partition: route.query.get('partition') ?? '0', offset: route.query.get('offset') ?? '' }
  const [typed, setTyped] = useState(shown)
  const submit = (event: Event): void => {
    event.preventDefault()
    setQuery({ partition: typed.partition.trim(), offset: typed.offset.trim() })
  }
  const isValid = /^\d{1,9}$/.test(shown.partition) && /^\d{1,15}$/.test(shown.offset)
  return (
    <>
      <form class="bar lookup" onSubmit={submit}>
        <TextField label="Partition" value={typed.partition} onValue={(partition) => setTyped({ ...typed, partition })} />
        <TextField label="Offset" value={typed.offset} onValue={(offset) => setTyped({ ...typed, offset })} />
        <button type="submit">Show</button>
      </form>
      {isValid ? (
        <Job job={{ ...name, ...shown }} canCancel={canCancel} />
      ) : (
        <p class="hint">Enter the partition and the offset of the job's record, as whole numbers.</p>
      )}
    </>
  )
}

function Job({ job, canCancel }: { readonly job: JobName; readonly canCancel: boolean }) {
  const { offset, ...queue } = job
  const load = async (signal: AbortSignal) => (await call('Jobs', 'describeJobs', { ...queue, offsets: [offset] }, { signal })).jobs[0]
  const { value, error, reload } = useLoaded(load, [job], 1000)
  const [isCancelling, setCancelling] = useState(false)
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const state = STATES[value.state]
  if (state === undefined)
    return (
      <p class="hint">{value.reason ? `This job does not exist: ${value.reason}.` : 'This partition has no record at this offset yet.'}</p>
    )
  const [tone, label, isFinal] = state
  const cancel = async (): Promise<void> => {
    await call('Jobs', 'cancelJob', job)
    reload()
  }
  return (
    <section aria-label="Job">
      <Problem error={error} />
      <div class="bar">
        <State tone={tone}>{label}</State>
        {canCancel && !isFinal && (
          <button type="button" onClick={() => setCancelling(true)}>
            Cancel job …
          </button>
        )}
      </div>
      <JobFacts status={value} />
      {value.result !== undefined && <Result base64={value.result} />}
      {isCancelling && (
        <Dialog title={`Cancel job ${offset}`} action="Cancel job" onAction={cancel} onClose={() => setCancelling(false)} isDangerous>
          <p>The job will not be delivered again. If it is running, its worker is told to stop. This cannot be undone.</p>
        </Dialog>
      )}
    </section>
  )
}

function JobFacts({ status: { attempts, progress, finishedMs, reason } }: { readonly status: Json<JobStatus> }) {
  const facts = {
    Attempts: String(attempts),
    Progress: progress,
    Finished: numberOf(finishedMs) > 0 ? timeInSeconds(finishedMs) : '',
    Reason: reason,
  }
  return (
    <dl class="facts">
      {Object.entries(facts).map(
        ([name, text]) =>
          text !== '' && (
            <>
              <dt key={name}>{name}</dt>
              <dd>{text}</dd>
            </>
          ),
      )}
    </dl>
  )
}

function Result({ base64 }: { readonly base64: string }) {
  const bytes = bytesFrom(base64)
  const content = contentOf(bytes, base64)
  const text = textOf(content, content.kind === 'binary' ? 'Hex' : 'JSON')
  const isWhole = text.length <= SHOWN_MAX && bytes.length <= (content.kind === 'binary' ? SHOWN_MAX / 4 : SHOWN_MAX)
  return (
    <>
      <pre tabIndex={0} aria-label="Result">
        {text.slice(0, SHOWN_MAX)}
      </pre>
      {!isWhole && (
        <p class="hint">
          The result is truncated. <code>tidemark queue result</code> prints all of it.
        </p>
      )}
    </>
  )
}

function contentOf(bytes: Uint8Array, base64: string): Content {
  try {
    return { kind: 'text', text: new TextDecoder('utf-8', { fatal: true }).decode(bytes) }
  } catch {
    return { kind: 'binary', text: base64 }
  }
}
