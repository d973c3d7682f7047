/** One job of a queue: its state, error, result, dependencies and record. */
import type { ComponentChildren } from 'preact'
import { useLayoutEffect, useState } from 'preact/hooks'
import { clusterNow } from '../api/clock.ts'
import { contentsOf } from '../api/decoding.ts'
import { customIdOf, dependenciesOf, dueMsOf, headerOf, idOfJob, placeOfJob } from '../api/job-ids.ts'
import {
  canResume,
  describeJob,
  type JobName,
  type JobRecord,
  type Letter,
  letterAt,
  recordOfJob,
  type Status,
  stateOf,
  statesOf,
} from '../api/jobs.ts'
import type { QueueName } from '../api/queues.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { shortOf } from '../parts/content.ts'
import { Block, Facts, Stack } from '../parts/facts.tsx'
import { TextField } from '../parts/field.tsx'
import { count, numberOf, timeInSeconds } from '../parts/format.ts'
import { JobState } from '../parts/job-state.tsx'
import { Details } from '../parts/message.tsx'
import { Loading, Problem } from '../parts/notices.tsx'
import { go, hrefOf, type Route, setQuery } from '../parts/route.ts'
import { JobActions, Redrive, RetryFlow } from './job-actions.tsx'

const DEPENDENCIES_STEP = 100

export function JobLookup({ name, route: { query } }: { readonly name: QueueName; readonly route: Route }) {
  const id = query.get('id') ?? ''
  const place = placeOfJob(id)
  const [partition, offset] = [place?.partition ?? query.get('partition') ?? '0', query.get('offset') ?? '']
  const [typed, setTyped] = useState({ id, partition, offset })
  useLayoutEffect(() => setTyped({ id, partition, offset }), [id, partition, offset])
  const submit = (event: Event): void => {
    event.preventDefault()
    if (typed.id.trim() !== '') go(hrefOfJob(typed.id.trim(), name))
    else setQuery({ id: undefined, letter: undefined, partition: typed.partition.trim(), offset: typed.offset.trim() })
  }
  const isPosition = id === '' && /^\d{1,9}$/.test(partition) && /^\d{1,15}$/.test(offset)
  const job = isPosition ? { ...name, partition, offset } : place && { ...name, partition, id }
  const custom = customIdOf(id, name)
  return (
    <>
      <form class="bar lookup" onSubmit={submit}>
        <TextField label="Job id" value={typed.id} onValue={(text) => setTyped({ ...typed, id: text, offset: '' })} />
        <TextField label="Partition" value={typed.partition} onValue={(text) => setTyped({ ...typed, id: '', partition: text })} />
        <TextField label="Offset" value={typed.offset} onValue={(text) => setTyped({ ...typed, id: '', offset: text })} />
        <button type="submit">Show</button>
      </form>
      {custom !== undefined ? (
        <JobWithCustomId key={custom.id} job={custom} />
      ) : job === undefined ? (
        <p class="hint">
          {id !== '' && 'This is not a job id. '}Enter the id of the job, or the partition and the offset of its record as whole numbers.
        </p>
      ) : (
        <Job key={String(query)} job={job} letterPosition={query.get('letter') ?? ''} />
      )}
    </>
  )
}

/** The page of a job, in the queue that its id names. */
function hrefOfJob(id: string, current: QueueName): string {
  const { topic, group } = placeOfJob(id) ?? customIdOf(id, current) ?? current
  return hrefOf(['queues', topic, group], { tab: 'job', id })
}

function JobWithCustomId({ job }: { readonly job: QueueName & { readonly id: string } }) {
  const { value, error } = useLoaded((signal) => describeJob({ ...job, partition: '0' }, signal), [])
  const { id = '' } = value ?? {}
  const place = placeOfJob(id)
  if (place !== undefined) return <Job key={id} job={{ ...place, id }} letterPosition="" />
  if (error !== undefined) return <Problem error={error} />
  return value === undefined ? <Loading /> : <p class="hint">No job of this queue has this id, or its outcome is no longer kept.</p>
}

function Job({ job, letterPosition }: { readonly job: JobName; readonly letterPosition: string }) {
  const { value: status, error } = useLoaded((signal) => describeJob(job, signal), [], 1000)
  const state = stateOf(status)
  const stored = useLoaded(async (signal) => status && recordOfJob(job, status, signal), [status?.offset, state === 'unspecified'], 0)
  const dead = useLoaded((signal) => letterAt(job, letterPosition, signal), [], 0)
  const [record, letter] = [stored.value, dead.value]
  if (status === undefined && error === undefined) return <Loading />
  // If the topic was recreated, the letter's offset belongs to another job.
  const isOtherJob = record && 'timestampMs' in record && String(record.timestampMs) !== headerOf(letter, 'dead-timestamp')
  if (letter && (isOtherJob || ['unspecified', 'finished', 'expired'].includes(state))) return <DeadJob job={job} letter={letter} />
  if (status === undefined) return <Problem error={error} />
  if (state === 'unspecified') return <MissingJob status={status} />
  return (
    <section aria-label="Job" class="job">
      <div>
        <Problem error={error ?? stored.error ?? dead.error} />
        <div class="bar">
          <JobState state={state} />
          <JobActions job={job} status={status} />
        </div>
        <JobFacts job={job} status={status} record={record ?? undefined} />
        {state === 'finished' && <p class="hint">If the job has failed, the Failed tab has its error.</p>}
        {status.result !== undefined && <Result topic={job.topic} bytes={status.result} />}
      </div>
      {record !== undefined && <Stored topic={record ? job.topic : (letter?.topic ?? '')} record={record ?? letter} />}
      <Stack text={status.stack} />
    </section>
  )
}

/** A delayed record leaves no trace when it is cancelled for the whole topic, so only the id describes its job. */
function MissingJob({ status: { id = '', reason } }: { readonly status: Status }) {
  const dueMs = dueMsOf(id)
  if (dueMs === undefined)
    return <p class="hint">{reason ? `This job does not exist: ${reason}.` : 'This partition has no record at this offset yet.'}</p>
  return (
    <section aria-label="Job" class="job">
      <div>
        <div class="bar">
          <JobState state={dueMs > clusterNow() ? 'cancelled' : 'cancelled or removed'} />
        </div>
        <Facts facts={{ Id: id, 'Was due': timeInSeconds(dueMs), Reason: reason }} />
      </div>
    </section>
  )
}

/** A failed job of which the queue has no outcome, only the dead letter. */
function DeadJob({ job, letter }: { readonly job: JobName; readonly letter: Letter }) {
  return (
    <section aria-label="Job" class="job">
      <div>
        <div class="bar">
          <JobState state="failed" />
          <Redrive name={{ topic: job.topic, group: job.group }} letter={letter} />
        </div>
        <Facts facts={{ Attempts: headerOf(letter, 'dead-attempts'), Reason: headerOf(letter, 'dead-reason') }} />
      </div>
      <Stored topic={letter.topic} record={letter} />
      <Stack text={headerOf(letter, 'dead-stack')} />
    </section>
  )
}

function JobFacts({ job, status, record }: { readonly job: JobName; readonly status: Status; readonly record: JobRecord | undefined }) {
  const { attempts, progress, finishedMs, reason, duplicateOf, waitingFor, cause, nextAttemptMs } = status
  const id = status.id ?? (record && idOfJob(job, record)) ?? ''
  const dueMs = dueMsOf(id)
  // Unfinished dependencies come first.
  const after = [...new Set([...(waitingFor?.ids ?? []), ...(record ? dependenciesOf(job.topic, record) : [])])]
  const facts = {
    Id: id,
    Attempts: String(attempts),
    Progress: progress,
    Due: dueMs && stateOf(status) === 'delayed' && attempts === 0 && timeInSeconds(dueMs),
    'Next attempt': nextAttemptMs !== undefined && timeInSeconds(nextAttemptMs),
    'Recent errors': recentErrorsOf(status),
    Finished: numberOf(finishedMs) > 0 && timeInSeconds(finishedMs),
    Reason: reason,
    'Caused by': cause && <Cause job={job} id={id} cause={cause} />,
    'Duplicate of, or redriven as': duplicateOf && (
      <a href={hrefOf(['queues', job.topic, job.group], { tab: 'job', ...duplicateOf })}>
        partition {duplicateOf.partition}, offset {duplicateOf.offset}
      </a>
    ),
    Dependencies: after.length > 0 && <Dependencies key={status.state} job={job} ids={after} />,
  }
  return <Facts facts={facts} />
}

/** Newest first. Undefined unless the job is being retried. */
function recentErrorsOf({ errors, nextAttemptMs }: Status): ComponentChildren {
  if (errors === undefined) return nextAttemptMs !== undefined && <span class="faint">Unknown: the queue has not kept them.</span>
  return errors.errors.toReversed().map(({ attempt, failedMs, reason }) => (
    <div key={attempt}>
      <div class="faint">
        Attempt {attempt}, {timeInSeconds(failedMs)}
      </div>
      {reason}
    </div>
  ))
}

function Cause({ job, id, cause }: { readonly job: JobName; readonly id: string; readonly cause: NonNullable<Status['cause']> }) {
  const { value: isResumable, error } = useLoaded((signal) => canResume(cause, signal), [cause])
  return (
    <>
      <a href={hrefOfJob(cause.id, job)}>{cause.reason || cause.id}</a>
      <Problem error={error} />
      {isResumable !== undefined && (
        <div class="hint">
          {isResumable
            ? 'Retry that job to resume this one.'
            : 'That job was redriven or its outcome is gone, so it does not resume this one.'}
        </div>
      )}
      {isResumable === false && id !== '' && <RetryFlow job={job} id={id} />}
    </>
  )
}

function Dependencies({ job, ids }: { readonly job: JobName; readonly ids: readonly string[] }) {
  const [shownMax, setShownMax] = useState(DEPENDENCIES_STEP)
  const shown = ids.slice(0, shownMax)
  const { value: states, error } = useLoaded((signal) => statesOf(shown, signal), [shown])
  return (
    <>
      <Problem error={error} />
      {shown.map((id) => (
        <div key={id}>
          <a href={hrefOfJob(id, job)}>{id}</a> <span class="faint">{states && `(${states.get(id) ?? 'unknown'})`}</span>
        </div>
      ))}
      {ids.length > shownMax && (
        <button type="button" class="small" onClick={() => setShownMax(2 * shownMax)}>
          And {count(ids.length - shownMax)} more
        </button>
      )}
    </>
  )
}

/** The job's record, without the headers that the rest of the page shows. */
function Stored({ topic, record }: { readonly topic: string; readonly record: JobRecord | undefined }) {
  if (record === undefined) return <p class="hint">The topic does not have the record of this job.</p>
  const headers = record.headers.filter(([name]) => !/^tidemark-(dead-|job-(id|after)$)/.test(name))
  return (
    <div>
      <h2>{'offset' in record ? `Record in ${topic}` : 'Delayed record'}</h2>
      {'offset' in record ? (
        <Details topic={topic} message={{ ...record, headers }} />
      ) : (
        <>
          <Facts
            facts={Object.fromEntries([['Key', record.key] as const, ...headers].map(([name, content]) => [name, shortOf(content)]))}
          />
          <Block label="Value" content={record.value} />
        </>
      )}
    </div>
  )
}

function Result({ topic, bytes }: { readonly topic: string; readonly bytes: string }) {
  const { value: [content] = [], error } = useLoaded((signal) => contentsOf(topic, [{ bytes }], signal), [topic, bytes], 0)
  if (content === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  return (
    <Block label="Result" content={content}>
      <code>tidemark queue result</code> prints all of it.
    </Block>
  )
}
