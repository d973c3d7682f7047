/** One queue: its backlog per partition, and its jobs by state. */
import { useEffect, useState } from 'preact/hooks'
import type { QueueDescription } from '../../protocol/gen/tidemark/v1/queues.ts'
import { call, type Json } from '../api/call.ts'
import { delayedJobCount } from '../api/job-lists.ts'
import { type QueueName, queuePartitionsOf, sumOf } from '../api/queues.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { confirming, type Previewed, presentEffects } from '../parts/effects.tsx'
import { count, numberOf, span } from '../parts/format.ts'
import { LagCharts } from '../parts/lag.tsx'
import { Figure, Head, Loading, Problem, State, Tabs } from '../parts/notices.tsx'
import { PreviewDialog } from '../parts/preview-dialog.tsx'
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
  const { value, error } = useLoaded((signal) => queuePartitionsOf(name, signal), [name], 2000)
  const delayed = useLoaded((signal) => delayedJobCount(name, signal), [name]).value
  const title = useTitle(name)
  const { canChange } = usePermissions(name)
  const [isPurging, setPurging] = useState(false)
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const sum = sumOf(value)
  const exists = value.length > 0
  const tab = route.query.get('tab') ?? 'jobs'
  const tabs = Object.entries(TABS).map(([one, label]) => ({
    name: one,
    title: label,
    href: hrefOf(['queues', topic, group], { tab: one }),
  }))
  return (
    <>
      <Head title={title}>
        <span class="faint">group {group}</span>
        {sum.isPaused && <State tone="warn">paused</State>}
        {exists && <Pause group={group} isPaused={sum.isPaused} />}
        {canChange('delete', 'group') && sum.ready + sum.delayed > 0 && (
          <button type="button" onClick={() => setPurging(true)}>
            Purge …
          </button>
        )}
      </Head>
      <Problem error={error} />
      {exists ? (
        <>
          <dl class="figures">
            <Figure label="Ready">{count(sum.ready)}</Figure>
            <Figure label="In flight">{count(sum.leased)}</Figure>
            <Figure label="Retrying">{count(sum.delayed)}</Figure>
            <Figure label="Delayed">{delayed ?? '–'}</Figure>
            <Figure label="Oldest">{span(sum.oldestAgeMs)}</Figure>
            <BacklogFigures name={name} />
          </dl>
          <QueueTotals queue={sum} />
          {tab !== 'job' && <LagCharts reader={name} records={sum.ready} ms={sum.oldestAgeMs} pollResult={value} label="Ready" />}
        </>
      ) : (
        <p class="notice warn" role="status">
          Group {group} has no queue on <a href={hrefOf(['topics', topic])}>topic {topic}</a>: the name is wrong, the queue was deleted, or
          no worker has requested a job yet.
        </p>
      )}
      <Tabs tabs={tabs} current={tab} />
      {(exists || route.query.has('tab')) && <JobList key={tab} name={name} tab={tab} />}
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
      {isPurging && <PurgeDialog name={name} title={title} onClose={() => setPurging(false)} />}
    </>
  )
}

/** The name that the queue's users know. The topic of an AMQP queue has an escaped form of it. */
function useTitle({ topic, group }: QueueName): string {
  const load = async (signal: AbortSignal): Promise<string | undefined> => {
    if (group !== `amqp.${topic}`) return undefined
    const { resources } = await call('Amqp', 'listAmqp', {}, { signal })
    const queue = resources.find((resource) => resource.topic === topic)
    return queue && (queue.vhost === '/' ? queue.name : `${queue.name} in ${queue.vhost}`)
  }
  const title = useLoaded(load, [topic, group], 0).value ?? topic
  useEffect(() => {
    document.title = `${title} · tidemark`
  }, [title])
  return title
}

function PurgeDialog({ name, title, onClose }: { readonly name: QueueName; readonly title: string; readonly onClose: () => void }) {
  return (
    <PreviewDialog<Previewed>
      title={`Purge ${title}`}
      action="Purge"
      preview={(signal) => call('Previews', 'purgeQueue', name, { signal })}
      keys={[name]}
      present={(previewed) => presentEffects(previewed, title)}
      onAction={(previewed) => call('Previews', 'purgeQueue', { ...name, ...confirming(previewed) })}
      onClose={onClose}
      isDangerous
    />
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
