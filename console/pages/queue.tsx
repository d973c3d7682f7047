/** One queue: its backlog per partition, its next jobs and its dead letters. */
import { useState } from 'preact/hooks'
import type { PeekedJob, QueueDescription } from '../../protocol/gen/tidemark/v1/queues.ts'
import { call, checked, type Json } from '../api/call.ts'
import { type WithContent, withContent } from '../api/decoding.ts'
import { queuePartitionsOf, sumOf } from '../api/queues.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { KEY_COLUMN, VALUE_COLUMN } from '../parts/decoded.tsx'
import { Dialog } from '../parts/dialog.tsx'
import { count, numberOf, plural, span } from '../parts/format.ts'
import { LagCharts } from '../parts/lag.tsx'
import { Figure, Head, Loading, type Tone, Problem, State, Tabs } from '../parts/notices.tsx'
import { QueueTotals } from '../parts/queue-totals.tsx'
import { hrefOf, type Route } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { DeadLetters } from './dead-letters.tsx'
import { JobLookup } from './job.tsx'
import { Pause } from './pause.tsx'

interface QueueName {
  readonly topic: string
  readonly group: string
}

export function QueuePage({ topic, group, route }: QueueName & { readonly route: Route }) {
  const name = { topic, group }
  const { value, error, reload } = useLoaded((signal) => queuePartitionsOf(name, signal), [name], 2000)
  const { canChange } = usePermissions(name)
  const [isPurging, setPurging] = useState(false)
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const sum = sumOf(value)
  const tab = route.query.get('tab') ?? 'jobs'
  const tabs = [
    { name: 'jobs', title: 'Next jobs', href: hrefOf(['queues', topic, group]) },
    { name: 'job', title: 'Job status', href: hrefOf(['queues', topic, group], { tab: 'job' }) },
    { name: 'dead', title: 'Dead letters', href: hrefOf(['queues', topic, group], { tab: 'dead' }) },
    { name: 'partitions', title: 'Partitions', href: hrefOf(['queues', topic, group], { tab: 'partitions' }) },
  ]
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
        <Figure label="Delayed">{count(sum.delayed)}</Figure>
        <Figure label="Oldest">{span(sum.oldestAgeMs)}</Figure>
        <BacklogFigures name={name} />
      </dl>
      <QueueTotals queue={sum} />
      <LagCharts reader={name} records={sum.ready} ms={sum.oldestAgeMs} pollResult={value} label="Ready" />
      <Tabs tabs={tabs} current={tab} />
      {tab === 'jobs' && <Jobs name={name} partitions={value} />}
      {tab === 'job' && <JobLookup name={name} route={route} canCancel={canChange('read', 'group')} />}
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
            {plural(sum.ready + sum.delayed, 'job')} will be marked as done for {group} and will not be delivered. Jobs in flight are not
            affected. This cannot be undone.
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
  { title: 'Delayed', isNumber: true, value: ({ delayed }) => numberOf(delayed), cell: ({ delayed }) => count(delayed) },
  {
    title: 'Start offset',
    isNumber: true,
    value: ({ startOffset }) => numberOf(startOffset),
    cell: ({ startOffset }) => count(startOffset),
  },
  { title: 'Oldest', isNumber: true, value: ({ oldestAgeMs }) => numberOf(oldestAgeMs), cell: ({ oldestAgeMs }) => span(oldestAgeMs) },
]

/** Maximum number of jobs shown per partition. */
const PEEKED = 50

interface Job {
  readonly href: string
  readonly partition: number
  readonly about: Json<PeekedJob>
}

const STATES: Readonly<Record<string, readonly [Tone, string]>> = {
  ready: ['good', 'ready'],
  leased: ['good', 'in flight'],
  delayed: ['warn', 'delayed'],
  dead: ['bad', 'dead'],
}

const JOBS: readonly Column<WithContent<Job>>[] = [
  { title: 'Partition', isNumber: true, value: ({ partition }) => partition },
  {
    title: 'Offset',
    isNumber: true,
    value: ({ about }) => numberOf(about.offset),
    cell: ({ about, href }) => <a href={href}>{count(about.offset)}</a>,
  },
  {
    title: 'State',
    value: ({ about }) => about.state,
    cell: ({ about: { state } }) => {
      const [tone, word] = STATES[state] ?? ['idle', state]
      return <State tone={tone}>{word}</State>
    },
  },
  { title: 'Attempts', isNumber: true, value: ({ about }) => numberOf(about.attempts) },
  KEY_COLUMN,
  VALUE_COLUMN,
  { title: 'Worker', value: ({ about }) => about.worker, cell: ({ about }) => <code class="cut">{about.worker || '–'}</code> },
]

interface JobsProps {
  readonly name: QueueName
  readonly partitions: readonly Json<QueueDescription>[]
}

function Jobs({ name, partitions }: JobsProps) {
  const numbers = partitions.map(({ partition }) => numberOf(partition))
  const load = async (signal: AbortSignal): Promise<readonly WithContent<Job>[]> => {
    const peeked = await Promise.all(
      numbers.map(async (partition) => {
        const { jobs } = checked(await call('Queues', 'peekJobs', { ...name, partition, maxJobs: PEEKED }, { signal }))
        return jobs.map((about) => ({
          partition,
          about,
          record: about.record,
          href: hrefOf(['queues', name.topic, name.group], { tab: 'job', partition, offset: about.offset }),
        }))
      }),
    )
    return withContent(name.topic, peeked.flat(), signal)
  }
  const { value, error } = useLoaded(load, [name, numbers])
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  return (
    <>
      <Problem error={error} />
      <Table
        label="Next jobs"
        columns={JOBS}
        rows={value}
        keyOf={({ partition, about }) => `${partition} ${about.offset}`}
        empty="No unfinished jobs."
      />
    </>
  )
}
