/** One job of a queue: its state, its dependencies, its progress or result, and a button that cancels it. */
import { useLayoutEffect, useState } from 'preact/hooks'
import type { JobStatus } from '../../protocol/gen/tidemark/v1/jobs.ts'
import { call, type Json } from '../api/call.ts'
import { contentsOf } from '../api/decoding.ts'
import { type JobPlace, placeOfJob } from '../api/job-ids.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { SHOWN_MAX, sizeOf, textOf } from '../parts/content.ts'
import { SchemaHint } from '../parts/decoded.tsx'
import { Dialog } from '../parts/dialog.tsx'
import { TextField } from '../parts/field.tsx'
import { count, numberOf, timeInSeconds } from '../parts/format.ts'
import { Loading, Problem, State, type Tone } from '../parts/notices.tsx'
import { go, hrefOf, type Route, setQuery } from '../parts/route.ts'

type JobName = JobPlace & ({ readonly id: string } | { readonly offset: string })

const DEPENDENCIES_SHOWN_MAX = 100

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

export function JobLookup({ name, route: { query }, canCancel }: JobLookupProps) {
  const id = query.get('id') ?? ''
  const place = placeOfJob(id)
  const [partition, offset] = [place?.partition ?? query.get('partition') ?? '0', query.get('offset') ?? '']
  const [typed, setTyped] = useState({ id, partition, offset })
  useLayoutEffect(() => setTyped({ id, partition, offset }), [id, partition, offset])
  const submit = (event: Event): void => {
    event.preventDefault()
    if (typed.id.trim() !== '') go(hrefOfJob(typed.id.trim(), name))
    else setQuery({ id: undefined, partition: typed.partition.trim(), offset: typed.offset.trim() })
  }
  const isPosition = id === '' && /^\d{1,9}$/.test(partition) && /^\d{1,15}$/.test(offset)
  const job = isPosition ? { ...name, partition, offset } : place && { ...name, partition, id }
  return (
    <>
      <form class="bar lookup" onSubmit={submit}>
        <TextField label="Job id" value={typed.id} onValue={(text) => setTyped({ ...typed, id: text, offset: '' })} />
        <TextField label="Partition" value={typed.partition} onValue={(text) => setTyped({ ...typed, id: '', partition: text })} />
        <TextField label="Offset" value={typed.offset} onValue={(text) => setTyped({ ...typed, id: '', offset: text })} />
        <button type="submit">Show</button>
      </form>
      {job === undefined ? (
        <p class="hint">
          {id !== '' && 'This is not a job id. '}Enter the id of the job, or the partition and the offset of its record as whole numbers.
        </p>
      ) : (
        <Job job={job} canCancel={canCancel} />
      )}
    </>
  )
}

/** The page of a job, in the queue that its id names. */
function hrefOfJob(id: string, current: JobLookupProps['name']): string {
  const { topic, group } = placeOfJob(id) ?? current
  return hrefOf(['queues', topic, group], { tab: 'job', id })
}

function Job({ job, canCancel }: { readonly job: JobName; readonly canCancel: boolean }) {
  const { topic, group, partition } = job
  const selection = 'id' in job ? { byId: { ids: [job.id] } } : { offsets: [job.offset] }
  const request = { topic, group, partition, ...selection, listsDependencies: true }
  const load = async (signal: AbortSignal) => (await call('Jobs', 'describeJobs', request, { signal })).jobs[0]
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
      <JobFacts job={job} status={value} />
      {value.result !== undefined && <Result topic={topic} bytes={value.result} />}
      {isCancelling && (
        <Dialog
          title={'id' in job ? 'Cancel this job' : `Cancel job ${job.offset}`}
          action="Cancel job"
          onAction={cancel}
          onClose={() => setCancelling(false)}
          isDangerous
        >
          <p>The job will not be delivered again. If it is running, its worker is told to stop. This cannot be undone.</p>
        </Dialog>
      )}
    </section>
  )
}

function JobFacts({ job, status }: { readonly job: JobName; readonly status: Json<JobStatus> }) {
  const { attempts, progress, finishedMs, reason, duplicateOf, waitingFor } = status
  const facts = {
    Attempts: String(attempts),
    Progress: progress,
    Finished: numberOf(finishedMs) > 0 ? timeInSeconds(finishedMs) : '',
    Reason: reason,
    'Duplicate of': duplicateOf && (
      <a href={hrefOf(['queues', job.topic, job.group], { tab: 'job', ...duplicateOf })}>
        partition {duplicateOf.partition}, offset {duplicateOf.offset}
      </a>
    ),
    'Waiting for': waitingFor && <Dependencies job={job} ids={waitingFor.ids} />,
  }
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

function Dependencies({ job, ids }: { readonly job: JobName; readonly ids: readonly string[] }) {
  return (
    <>
      {ids.slice(0, DEPENDENCIES_SHOWN_MAX).map((id) => (
        <div key={id}>
          <a href={hrefOfJob(id, job)}>{id}</a>
        </div>
      ))}
      {ids.length > DEPENDENCIES_SHOWN_MAX && (
        <p class="hint">
          And {count(ids.length - DEPENDENCIES_SHOWN_MAX)} more. <code>tidemark queue status</code> lists all of them.
        </p>
      )}
    </>
  )
}

function Result({ topic, bytes }: { readonly topic: string; readonly bytes: string }) {
  const { value: [content] = [], error } = useLoaded((signal) => contentsOf(topic, [{ bytes }], signal), [topic, bytes], 0)
  if (content === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const text = textOf(content, content.kind === 'binary' ? 'Hex' : 'JSON')
  const isWhole = text.length <= SHOWN_MAX && sizeOf(content) <= (content.kind === 'binary' ? SHOWN_MAX / 4 : SHOWN_MAX)
  return (
    <>
      <pre tabIndex={0} aria-label="Result">
        {text.slice(0, SHOWN_MAX)}
      </pre>
      <SchemaHint content={content} />
      {!isWhole && (
        <p class="hint">
          The result is truncated. <code>tidemark queue result</code> prints all of it.
        </p>
      )}
    </>
  )
}
