/** One queue: its backlog per partition, and its jobs by state. */
import { useState } from 'preact/hooks'
import type { QueueDescription } from '../../protocol/gen/tidemark/v1/queues.ts'
import { call, checked, type Json } from '../api/call.ts'
import { delayedCountsOf, type QueueName, queuePartitionsOf, sumOf } from '../api/queues.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { count, numberOf, plural, span } from '../parts/format.ts'
import { LagCharts } from '../parts/lag.tsx'
import { Figure, Head, Loading, Problem, State, Tabs } from '../parts/notices.tsx'
import { QueueTotals } from '../parts/queue-totals.tsx'
import { hrefOf, type Route } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { DeadLetters } from './dead-letters.tsx'
import { JobLookup } from './job.tsx'
import { JobList } from './job-list.tsx'
import { Pause } from './pause.tsx'

const TABS = {
  jobs: 'Next jobs',
  waiting: 'Waiting',
  blocked: 'Blocked',
  delayed: 'Delayed',
  running: 'In flight',
  retrying: 'Retrying',
  completed: 'Completed',
  dead: 'Failed',
  cancelled: 'Cancelled',
  finished: 'All finished',
  job: 'Job status',
  partitions: 'Partitions',
}

export function QueuePage({ topic, group, route }: QueueName & { readonly route: Route }) {
  const name = { topic, group }
  const { value, error, reload } = useLoaded((signal) => queuePartitionsOf(name, signal), [name], 2000)
  const delayed = useLoaded((signal) => delayedCountsOf(signal, topic), [topic]).value
  const { canChange } = usePermissions(name)
  const [isPurging, setPurging] = useState(false)
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const sum = sumOf(value)
  const tab = route.query.get('tab') ?? 'jobs'
  const tabs = Object.entries(TABS).map(([one, title]) => ({ name: one, title, href: hrefOf(['queues', topic, group], { tab: one }) }))
  const purge = async (): Promise<void> => {
    for (const result of (await call('Queues', 'purgeQueues', name)).partitions) checked(result)
    reload()
  }
  return (
    <>
      <Head title={topic}>
        <span class="faint">group {group}</span>
        {sum.isPaused && <State tone="warn">paused</State>}
        <Pause group={group} isPaused={sum.isPaused} onDone={reload} />
        {canChange('delete', 'group') && sum.ready + sum.delayed > 0 && (
          <button type="button" onClick={() => setPurging(true)}>
            Purge …
          </button>
        )}
      </Head>
      <Problem error={error} />
      <dl class="figures">
        <Figure label="Ready">{count(sum.ready)}</Figure>
        <Figure label="In flight">{count(sum.leased)}</Figure>
        <Figure label="Retrying">{count(sum.delayed)}</Figure>
        <Figure label="Delayed">{delayed === undefined ? '–' : count(delayed.get(topic))}</Figure>
        <Figure label="Oldest">{span(sum.oldestAgeMs)}</Figure>
        <BacklogFigures name={name} />
      </dl>
      <QueueTotals queue={sum} />
      {tab !== 'job' && <LagCharts reader={name} records={sum.ready} ms={sum.oldestAgeMs} pollResult={value} label="Ready" />}
      <Tabs tabs={tabs} current={tab} />
      <JobList key={tab} name={name} tab={tab} />
      {tab === 'job' && <JobLookup name={name} route={route} />}
      {tab === 'dead' && <DeadLetters name={name} canChange={canChange('read', 'group')} />}
      {tab === 'partitions' && (
        <Table
          label="Partitions"
          columns={PARTITIONS}
          rows={value}
          keyOf={({ partition }) => partition}
          empty="No worker has used this queue yet."
        />
      )}
      {isPurging && (
        <Dialog title={`Purge ${topic}`} action="Purge" onAction={purge} onClose={() => setPurging(false)} isDangerous confirmName={topic}>
          <p>
            {plural(sum.ready + sum.delayed, 'job')} will be marked as done for {group} and will not be delivered. Delayed jobs and jobs in
            flight are not affected. This cannot be undone.
          </p>
        </Dialog>
      )}
    </>
  )
}

/** The largest backlog and the longest expected wait among the partitions, if the queue counts toward a backlog limit. */
function BacklogFigures({ name: { topic, group } }: { readonly name: QueueName }) {
  const { value } = useLoaded((signal) => call('Backlogs', 'describeBacklog', { topic }, { signal }), [topic], 2000)
  const own = value?.partitions.flatMap(({ groups }) => groups.filter((one) => one.group === group)) ?? []
  if (own.length === 0) return null
  const max = (field: 'records' | 'expectedWaitMs'): number => Math.max(...own.map((one) => numberOf(one[field])))
  const isKnown = own.every(({ expectedWaitMs }) => expectedWaitMs !== undefined)
  return (
    <>
      <Figure label="Fullest partition">{`${count(max('records'))} of ${count(value?.partitions[0]?.limit)}`}</Figure>
      <Figure label="Expected wait">{isKnown ? span(max('expectedWaitMs')) : 'unknown'}</Figure>
    </>
  )
}

const PARTITIONS: readonly Column<Json<QueueDescription>>[] = [
  { title: 'Partition', isNumber: true, value: ({ partition }) => numberOf(partition) },
  { title: 'Ready', isNumber: true, value: ({ ready }) => numberOf(ready), cell: ({ ready }) => count(ready) },
  { title: 'In flight', isNumber: true, value: ({ leased }) => numberOf(leased), cell: ({ leased }) => count(leased) },
  { title: 'Retrying', isNumber: true, value: ({ delayed }) => numberOf(delayed), cell: ({ delayed }) => count(delayed) },
  {
    title: 'Start offset',
    isNumber: true,
    value: ({ startOffset }) => numberOf(startOffset),
    cell: ({ startOffset }) => count(startOffset),
  },
  { title: 'Oldest', isNumber: true, value: ({ oldestAgeMs }) => numberOf(oldestAgeMs), cell: ({ oldestAgeMs }) => span(oldestAgeMs) },
]
