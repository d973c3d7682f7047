/** All queues, with their backlog and totals. */
import { clusterNow } from '../api/clock.ts'
import { backlogFinding } from '../api/problems.ts'
import { delayedCountsOf, type Queue, queueKey, queuesOf } from '../api/queues.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Filter, matches } from '../parts/filter.tsx'
import { count, span } from '../parts/format.ts'
import { Head, Loading, type Tone, Problem, State, Tabs } from '../parts/notices.tsx'
import { hrefOf, type Route } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { FindJobs } from './find-jobs.tsx'
import { Schedules } from './schedules.tsx'

function countColumn(title: string, value: (queue: Queue) => number): Column<Queue> {
  return { title, isNumber: true, value, cell: (queue) => count(value(queue)) }
}

function stateOf(queue: Queue): readonly [Tone, string] {
  const backlog = queue.isPaused ? 'paused' : backlogFinding(queue, clusterNow())?.state
  if (queue.warnings.length > 0) return ['warn', backlog === undefined ? 'warning' : `${backlog}, warning`]
  if (backlog !== undefined) return ['warn', backlog]
  return ['idle', queue.ready + queue.delayed + queue.leased > 0 ? 'backlog' : 'empty']
}

export const BACKLOG_COLUMNS: readonly Column<Queue>[] = [
  {
    title: 'Queue',
    isWide: true,
    value: ({ topic }) => topic,
    cell: ({ topic, group }) => <a href={hrefOf(['queues', topic, group])}>{topic}</a>,
  },
  {
    title: 'Group',
    value: ({ group }) => group,
    cell: ({ group }) => (
      <span class="cut" title={group}>
        {group}
      </span>
    ),
  },
  {
    title: 'State',
    value: (queue) => stateOf(queue)[1],
    cell: (queue) => {
      const [tone, state] = stateOf(queue)
      return <State tone={tone}>{state}</State>
    },
  },
  countColumn('Ready', ({ ready }) => ready),
  countColumn('In flight', ({ leased }) => leased),
  countColumn('Retrying', ({ delayed }) => delayed),
  { title: 'Oldest', isNumber: true, value: ({ oldestAgeMs }) => oldestAgeMs, cell: ({ oldestAgeMs }) => span(oldestAgeMs) },
]

const COLUMNS = [...BACKLOG_COLUMNS, countColumn('Completed', ({ completed }) => completed), countColumn('Failed', ({ failed }) => failed)]
const EXPIRED = countColumn('Expired', ({ expired }) => expired)

export function QueuesPage({ route }: { readonly route: Route }) {
  const searchText = route.query.get('q') ?? ''
  const tab = route.query.get('tab') ?? 'queues'
  const tabs = [
    { name: 'queues', title: 'Queues', href: hrefOf(['queues']) },
    { name: 'jobs', title: 'Jobs by key', href: hrefOf(['queues'], { tab: 'jobs' }) },
    { name: 'schedules', title: 'Schedules', href: hrefOf(['queues'], { tab: 'schedules' }) },
  ]
  return (
    <>
      <Head title="Queues">
        {tab !== 'jobs' && <Filter label={tab === 'queues' ? 'Find a queue' : 'Find a schedule'} value={searchText} />}
      </Head>
      <Tabs tabs={tabs} current={tab} />
      {tab === 'queues' ? (
        <Queues searchText={searchText} />
      ) : tab === 'jobs' ? (
        <FindJobs route={route} />
      ) : (
        <Schedules searchText={searchText} />
      )}
    </>
  )
}

/** The queues and webhooks that read a topic, for its page. */
export function TopicQueues({ topic }: { readonly topic: string }) {
  const { value, error } = useLoaded((signal) => queuesOf(signal, topic), [topic])
  return (
    <>
      <h2>Queues and webhooks</h2>
      <Problem error={error} />
      {value !== undefined && (
        <Table
          label="Queues and webhooks"
          columns={BACKLOG_COLUMNS}
          rows={value}
          keyOf={queueKey}
          empty="No queue or webhook reads this topic."
        />
      )}
    </>
  )
}

function Queues({ searchText }: { readonly searchText: string }) {
  const { value, error } = useLoaded(queuesOf, [])
  const delayed = useLoaded(delayedCountsOf, []).value
  const columns = delayed?.size ? [...COLUMNS, countColumn('Delayed records', ({ topic }) => delayed.get(topic) ?? 0)] : COLUMNS
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  return (
    <>
      <Problem error={error} />
      <Table
        label="Queues"
        columns={value.some(({ expired }) => expired > 0) ? [...columns, EXPIRED] : columns}
        rows={value.filter(({ topic, group }) => matches(`${topic} ${group}`, searchText))}
        keyOf={queueKey}
        sortedBy="-Ready"
        empty={
          searchText === ''
            ? 'No queues yet. A topic appears here when a worker first leases jobs from it.'
            : `No queue matches “${searchText}”.`
        }
      />
    </>
  )
}
