/** All queues: what waits, what is at work, what was given up. */
import type { QueueDescription } from '../../protocol/gen/tidemark/v1/queues.ts'
import { call, type Json } from '../api/call.ts'
import { reportGap } from '../api/gaps.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Filter, matches } from '../parts/filter.tsx'
import { count, numberOf, span } from '../parts/format.ts'
import { Head, Loading, Problem, State, Tabs } from '../parts/notices.tsx'
import { hrefOf, type Route } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { Schedules } from './schedules.tsx'

/** The partitions of a topic together, as the workers of a group have them. */
export interface Queue {
  readonly topic: string
  readonly group: string
  readonly ready: number
  readonly delayed: number
  readonly leased: number
  readonly oldestAgeMs: number
  readonly isPaused: boolean
}

/** The partitions of one queue, or of all. */
export async function queuePartitionsOf(
  name: { readonly topic?: string; readonly group?: string },
  signal: AbortSignal,
): Promise<readonly Json<QueueDescription>[]> {
  const { queues } = await call('Queues', 'describeQueues', name, { signal })
  if (queues.some(({ error }) => error)) reportGap(signal, 'Ready jobs are not fully counted in partitions whose leader is unavailable.')
  return queues
}

export async function queuesOf(signal: AbortSignal): Promise<readonly Queue[]> {
  const queues = await queuePartitionsOf({}, signal)
  return [...Map.groupBy(queues, ({ topic, group }) => `${topic}\n${group}`).values()].map(sumOf)
}

export function sumOf(partitions: readonly Json<QueueDescription>[]): Queue {
  const sum = (read: (one: Json<QueueDescription>) => number | string): number =>
    partitions.reduce((total, one) => total + numberOf(read(one)), 0)
  return {
    topic: partitions[0]?.topic ?? '',
    group: partitions[0]?.group ?? '',
    ready: sum(({ ready }) => ready),
    delayed: sum(({ delayed }) => delayed),
    leased: sum(({ leased }) => leased),
    oldestAgeMs: Math.max(0, ...partitions.map(({ oldestAgeMs }) => numberOf(oldestAgeMs))),
    isPaused: partitions.some(({ paused }) => paused),
  }
}

export const QUEUE_COLUMNS: readonly Column<Queue>[] = [
  {
    title: 'Queue',
    isWide: true,
    value: ({ topic }) => topic,
    cell: ({ topic, group }) => <a href={hrefOf(['queues', topic, group])}>{topic}</a>,
  },
  {
    title: 'Workers of',
    value: ({ group }) => group,
    cell: ({ group, isPaused }) => (
      <>
        {group} {isPaused && <State mood="warn">paused</State>}
      </>
    ),
  },
  { title: 'Ready', isNumber: true, value: ({ ready }) => ready, cell: ({ ready }) => count(ready) },
  { title: 'At work', isNumber: true, value: ({ leased }) => leased, cell: ({ leased }) => count(leased) },
  { title: 'Again later', isNumber: true, value: ({ delayed }) => delayed, cell: ({ delayed }) => count(delayed) },
  { title: 'Oldest', isNumber: true, value: ({ oldestAgeMs }) => oldestAgeMs, cell: ({ oldestAgeMs }) => span(oldestAgeMs) },
]

export function QueuesPage({ route }: { readonly route: Route }) {
  const sought = route.query.get('q') ?? ''
  const tab = route.query.get('tab') ?? 'queues'
  const tabs = [
    { name: 'queues', title: 'Queues', href: hrefOf(['queues']) },
    { name: 'schedules', title: 'Schedules', href: hrefOf(['queues'], { tab: 'schedules' }) },
  ]
  return (
    <>
      <Head title="Queues">
        <Filter label={tab === 'queues' ? 'Find a queue' : 'Find a schedule'} value={sought} />
      </Head>
      <Tabs tabs={tabs} current={tab} />
      {tab === 'queues' ? <Queues sought={sought} /> : <Schedules sought={sought} />}
    </>
  )
}

function Queues({ sought }: { readonly sought: string }) {
  const { value, error } = useLoaded(queuesOf, [])
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  return (
    <>
      <Problem error={error} />
      <Table
        label="Queues"
        columns={QUEUE_COLUMNS}
        rows={value.filter(({ topic, group }) => matches(`${topic} ${group}`, sought))}
        keyOf={({ topic, group }) => `${topic} ${group}`}
        sortedBy="-Ready"
        empty={
          sought === ''
            ? 'No worker has taken anything yet. A topic is a queue as soon as somebody works on it.'
            : `No queue fits “${sought}”.`
        }
      />
    </>
  )
}
