/** The tabs of a queue that list its jobs in one state. */
import { cancelledJobs, delayedJobs, type JobLister, type JobRow, searchedJobs, trackedJobs } from '../api/job-lists.ts'
import type { QueueName } from '../api/queues.ts'
import { KEY_COLUMN, VALUE_COLUMN } from '../parts/decoded.tsx'
import { numberOf, timeInSeconds } from '../parts/format.ts'
import { JobState } from '../parts/job-state.tsx'
import { PagedTable } from '../parts/paged-table.tsx'
import { hrefOf } from '../parts/route.ts'
import type { Column } from '../parts/table.tsx'

function timeColumn(title: string, value = (row: JobRow) => row.timeMs): Column<JobRow> {
  return { title, value, cell: (row) => (value(row) > 0 ? timeInSeconds(value(row)) : '–') }
}

function lastErrorOf({ status }: JobRow): string | undefined {
  return status?.errors?.errors.at(-1)?.reason
}

const ATTEMPTS: Column<JobRow> = { title: 'Attempts', isNumber: true, value: ({ status }) => status?.attempts || undefined }
const WORKER: Column<JobRow> = { title: 'Worker', value: ({ worker }) => worker, cell: ({ worker }) => <code class="cut">{worker}</code> }
const NEXT_ATTEMPT = timeColumn('Next attempt', ({ status }) => numberOf(status?.nextAttemptMs))
const LAST_ERROR: Column<JobRow> = {
  title: 'Last error',
  value: lastErrorOf,
  cell: (row) => (
    <span class="cut" title={lastErrorOf(row)}>
      {lastErrorOf(row) ?? 'unknown'}
    </span>
  ),
}
const UNFINISHED = [ATTEMPTS, timeColumn('Added')]
const FINISHED_AT = timeColumn('Finished', ({ status }) => numberOf(status?.finishedMs))
const FINISHED = [...UNFINISHED, FINISHED_AT]

const LISTS = new Map<string, readonly [label: string, list: JobLister, columns: readonly Column<JobRow>[], hint?: string]>([
  ['jobs', ['Next jobs', trackedJobs('any'), UNFINISHED, 'If many jobs wait for one key, only Waiting lists all of them.']],
  ['waiting', ['Waiting jobs', searchedJobs('waiting'), UNFINISHED]],
  ['blocked', ['Blocked jobs', trackedJobs('blocked'), UNFINISHED, 'Jobs that the queue has read, and whose dependencies are unfinished.']],
  ['delayed', ['Delayed jobs', delayedJobs('pending'), [timeColumn('Due')]]],
  ['running', ['Jobs in flight', trackedJobs('leased'), [...UNFINISHED, WORKER]]],
  ['retrying', ['Jobs waiting for a retry', trackedJobs('delayed'), [ATTEMPTS, NEXT_ATTEMPT, LAST_ERROR]]],
  ['completed', ['Completed jobs', searchedJobs('completed'), FINISHED, 'Jobs without an id or a result are only in All finished.']],
  [
    'cancelled',
    ['Cancelled jobs', cancelledJobs, [ATTEMPTS, timeColumn('Added or due'), FINISHED_AT], 'Delayed jobs that are not due yet come last.'],
  ],
  ['finished', ['Finished jobs', searchedJobs('finished'), FINISHED, 'Jobs that the queue has read, and that are still in the topic.']],
])

/** Renders nothing if the tab is not one of the lists. */
export function JobList({ name, tab }: { readonly name: QueueName; readonly tab: string }) {
  const selected = LISTS.get(tab)
  if (selected === undefined) return null
  const [label, list, own, hint] = selected
  const columns: readonly Column<JobRow>[] = [
    {
      title: 'Job',
      value: (row) => row.name,
      cell: (row) => (
        <span class="cut">
          {row.link ? <a href={hrefOf(['queues', name.topic, name.group], { tab: 'job', ...row.link })}>{row.name}</a> : row.name}
        </span>
      ),
    },
    {
      title: 'State',
      value: ({ state }) => state,
      cell: ({ state, status }) => <JobState state={status?.duplicateOf ? `${state} as another job` : state} />,
    },
    KEY_COLUMN,
    VALUE_COLUMN,
    ...own,
  ]
  return (
    <>
      <PagedTable
        label={label}
        columns={columns}
        load={(cursor, signal) => list(name, cursor, signal)}
        keyOf={(row) => row.name}
        empty="No jobs."
      />
      {hint && <p class="hint">{hint}</p>}
    </>
  )
}
