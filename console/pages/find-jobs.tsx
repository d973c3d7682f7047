/** The jobs of one key, in all queues. */
import { useLayoutEffect, useState } from 'preact/hooks'
import type { FoundJob } from '../../protocol/gen/tidemark/v1/queues.ts'
import { CallError, call, type Json } from '../api/call.ts'
import { type QueueName, queuesOf } from '../api/queues.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { TextField } from '../parts/field.tsx'
import { count, numberOf, timeInSeconds } from '../parts/format.ts'
import { JobState } from '../parts/job-state.tsx'
import { Loading, Problem } from '../parts/notices.tsx'
import { hrefOf, type Route, setQuery } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'

const JOBS_MAX = 1000

type Found = QueueName & Json<FoundJob> & { readonly index: number }

const COLUMNS: readonly Column<Found>[] = [
  { title: 'Job', isWide: true, value: ({ index }) => index, cell: linkTo },
  { title: 'Queue', value: ({ topic }) => topic, cell: ({ topic }) => topic },
  { title: 'Group', value: ({ group }) => group, cell: ({ group }) => group },
  { title: 'State', value: ({ state }) => state, cell: ({ state }) => <JobState state={state} /> },
  { title: 'Attempts', isNumber: true, value: ({ attempts }) => numberOf(attempts), cell: ({ attempts }) => count(numberOf(attempts)) },
  { title: 'Details', value: detailsOf, cell: detailsOf },
]

export function FindJobs({ route }: { readonly route: Route }) {
  const key = route.query.get('key') ?? ''
  const [typed, setTyped] = useState(key)
  useLayoutEffect(() => setTyped(key), [key])
  const { value, error, reload } = useLoaded(async (signal) => (key === '' ? [] : jobsOfKey(key, signal)), [key], 0)
  const submit = (event: Event): void => {
    event.preventDefault()
    if (typed === key) reload()
    else setQuery({ key: typed })
  }
  const empty = key === '' ? 'Enter a key, such as an order number.' : `No waiting, delayed, running or failed job has the key “${key}”.`
  return (
    <>
      <form class="bar lookup" onSubmit={submit}>
        <TextField label="Key" value={typed} onValue={setTyped} />
        <button type="submit">Find</button>
      </form>
      <Problem error={error} />
      {value === undefined && error === undefined && <Loading />}
      {value !== undefined && (
        <Table label="Jobs of the key" columns={COLUMNS} rows={value} keyOf={({ index }) => String(index)} empty={empty} />
      )}
      {value?.length === JOBS_MAX && (
        <p class="hint">These are the first {count(JOBS_MAX)} jobs. The command “tidemark queue find” lists all.</p>
      )}
    </>
  )
}

function linkTo({ topic, group, id, partition = 0, offset }: Found) {
  if (offset === undefined && id === undefined) return 'delayed record'
  const job = id === undefined ? { partition: String(partition), offset: String(offset) } : { id }
  return (
    <a href={hrefOf(['queues', topic, group], { tab: 'job', ...job })}>
      {offset === undefined ? 'delayed record' : `partition ${partition}, offset ${offset}`}
    </a>
  )
}

function detailsOf({ dueMs, reason }: Found): string {
  return dueMs === undefined ? reason : `due ${timeInSeconds(numberOf(dueMs))}`
}

/** Omits the queues whose topics the user may not read. */
async function jobsOfKey(text: string, signal: AbortSignal): Promise<Found[]> {
  const key = btoa(String.fromCodePoint(...new TextEncoder().encode(text)))
  const found: Omit<Found, 'index'>[] = []
  for (const { topic, group } of await queuesOf(signal))
    try {
      let cursor = ''
      do {
        const page = await call('Queues', 'findJobs', { topic, group, key, cursor }, { signal })
        found.push(...page.jobs.map((job) => ({ ...job, topic, group })))
        cursor = page.nextCursor
      } while (cursor !== '' && found.length < JOBS_MAX)
    } catch (error) {
      if (!(error instanceof CallError && error.code === 'TOPIC_AUTHORIZATION_FAILED')) throw error
    }
  return found.slice(0, JOBS_MAX).map((job, index) => ({ ...job, index }))
}
