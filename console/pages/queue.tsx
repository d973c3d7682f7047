/** One queue: what waits in each partition, the next jobs, and what was given up. */
import { useState } from 'preact/hooks'
import type { PeekedJob, QueueDescription } from '../../protocol/gen/tidemark/v1/queues.ts'
import { bytesFrom } from '../api/base64.ts'
import { call, checked, type Json } from '../api/call.ts'
import { type DeadLetter, deadLettersOf, sortOut } from '../api/dead-letters.ts'
import { useRights } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { count, numberOf, plural, span, time } from '../parts/format.ts'
import { LagCharts } from '../parts/lag.tsx'
import { Figure, Head, Loading, type Mood, Problem, State, Tabs } from '../parts/notices.tsx'
import { hrefOf, type Route } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { Pause } from './pause.tsx'
import { queuePartitionsOf, sumOf } from './queues.tsx'

interface QueueName {
  readonly topic: string
  readonly group: string
}

export function QueuePage({ topic, group, route }: QueueName & { readonly route: Route }) {
  const name = { topic, group }
  const { value, error, reload } = useLoaded((signal) => queuePartitionsOf(name, signal), [name], 2000)
  const { canChange } = useRights(name)
  const [isPurging, setPurging] = useState(false)
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const sum = sumOf(value)
  const tab = route.query.get('tab') ?? 'jobs'
  const tabs = [
    { name: 'jobs', title: 'Next jobs', href: hrefOf(['queues', topic, group]) },
    { name: 'dead', title: 'Given up', href: hrefOf(['queues', topic, group], { tab: 'dead' }) },
    { name: 'partitions', title: 'Partitions', href: hrefOf(['queues', topic, group], { tab: 'partitions' }) },
  ]
  const purge = async (): Promise<void> => {
    for (const result of (await call('Queues', 'purgeQueues', name)).partitions) checked(result)
    reload()
  }
  return (
    <>
      <Head title={topic}>
        <span class="faint">workers of {group}</span>
        {sum.isPaused && <State mood="warn">paused</State>}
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
        <Figure label="At work">{count(sum.leased)}</Figure>
        <Figure label="Again later">{count(sum.delayed)}</Figure>
        <Figure label="Oldest">{span(sum.oldestAgeMs)}</Figure>
      </dl>
      <LagCharts reader={name} records={sum.ready} ms={sum.oldestAgeMs} look={value} label="Ready" />
      <Tabs tabs={tabs} current={tab} />
      {tab === 'jobs' && <Jobs name={name} partitions={value} />}
      {tab === 'dead' && <DeadLetters name={name} canChange={canChange('read', 'group')} />}
      {tab === 'partitions' && (
        <Table
          label="Partitions"
          columns={PARTITIONS}
          rows={value}
          keyOf={({ partition }) => partition}
          empty="Nobody has worked here yet."
        />
      )}
      {isPurging && (
        <Dialog title={`Purge ${topic}`} action="Purge" onAction={purge} onClose={() => setPurging(false)} isDangerous confirmName={topic}>
          <p>
            {plural(sum.ready + sum.delayed, 'job')} will count as done for {group}, and nobody will get them. What workers have is not
            touched. There is no way back.
          </p>
        </Dialog>
      )}
    </>
  )
}

const PARTITIONS: readonly Column<Json<QueueDescription>>[] = [
  { title: 'Partition', isNumber: true, value: ({ partition }) => numberOf(partition) },
  { title: 'Ready', isNumber: true, value: ({ ready }) => numberOf(ready), cell: ({ ready }) => count(ready) },
  { title: 'At work', isNumber: true, value: ({ leased }) => numberOf(leased), cell: ({ leased }) => count(leased) },
  { title: 'Again later', isNumber: true, value: ({ delayed }) => numberOf(delayed), cell: ({ delayed }) => count(delayed) },
  { title: 'Done below', isNumber: true, value: ({ startOffset }) => numberOf(startOffset), cell: ({ startOffset }) => count(startOffset) },
  { title: 'Oldest', isNumber: true, value: ({ oldestAgeMs }) => numberOf(oldestAgeMs), cell: ({ oldestAgeMs }) => span(oldestAgeMs) },
]

/** Of each partition so many. */
const PEEKED = 50

interface Job {
  readonly partition: number
  readonly about: Json<PeekedJob>
}

const STATES: Readonly<Record<string, readonly [Mood, string]>> = {
  ready: ['good', 'ready'],
  leased: ['good', 'at work'],
  delayed: ['warn', 'again later'],
  dead: ['bad', 'given up'],
}

const JOBS: readonly Column<Job>[] = [
  { title: 'Partition', isNumber: true, value: ({ partition }) => partition },
  { title: 'Offset', isNumber: true, value: ({ about }) => numberOf(about.offset), cell: ({ about }) => count(about.offset) },
  {
    title: 'State',
    value: ({ about }) => about.state,
    cell: ({ about: { state } }) => {
      const [mood, word] = STATES[state] ?? ['idle', state]
      return <State mood={mood}>{word}</State>
    },
  },
  { title: 'Attempts', isNumber: true, value: ({ about }) => numberOf(about.attempts) },
  {
    title: 'Key',
    value: ({ about }) => textOf(about.record?.key),
    cell: ({ about }) => <code class="cut">{textOf(about.record?.key)}</code>,
  },
  {
    title: 'Value',
    isWide: true,
    value: ({ about }) => textOf(about.record?.value),
    cell: ({ about }) => <code>{textOf(about.record?.value)}</code>,
  },
  { title: 'Worker', value: ({ about }) => about.worker, cell: ({ about }) => <code class="cut">{about.worker || '–'}</code> },
]

/** The beginning is enough for a table. */
function textOf(base64 = ''): string {
  const text = new TextDecoder().decode(bytesFrom(base64.slice(0, 400)))
  return base64.length > 400 ? `${text}…` : text
}

interface JobsProps {
  readonly name: QueueName
  readonly partitions: readonly Json<QueueDescription>[]
}

function Jobs({ name, partitions }: JobsProps) {
  const numbers = partitions.map(({ partition }) => numberOf(partition))
  const load = async (signal: AbortSignal): Promise<readonly Job[]> => {
    const peeked = await Promise.all(
      numbers.map(async (partition) => {
        const { jobs } = checked(await call('Queues', 'peekJobs', { ...name, partition, maxJobs: PEEKED }, { signal }))
        return jobs.map((about) => ({ partition, about }))
      }),
    )
    return peeked.flat()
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
        empty="All work is done."
      />
    </>
  )
}

const LETTERS: readonly Column<DeadLetter>[] = [
  { title: 'Reason', isWide: true, value: ({ reason }) => reason, cell: ({ reason }) => <span title={reason}>{reason || '–'}</span> },
  { title: 'Key', value: ({ key }) => key, cell: ({ key }) => <code class="cut">{key || '–'}</code> },
  { title: 'From', value: ({ originPartition, originOffset }) => `${originPartition}:${originOffset}` },
  { title: 'Attempts', isNumber: true, value: ({ attempts }) => attempts },
  { title: 'Sent back', isNumber: true, value: ({ returns }) => returns },
  { title: 'Given up', value: ({ writtenMs }) => writtenMs, cell: ({ writtenMs }) => time(writtenMs) },
]

type Sort = { readonly reason: string | undefined; readonly count: number; readonly isReturn: boolean }

function DeadLetters({ name, canChange }: { readonly name: QueueName; readonly canChange: boolean }) {
  const { value, error, reload } = useLoaded((signal) => deadLettersOf(name.topic, name.group, signal), [name])
  const [sort, setSort] = useState<Sort>()
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const reasons = [...Map.groupBy(value, ({ reason }) => reason)].sort(([, a], [, b]) => b.length - a.length)
  const choices = [...(reasons.length > 1 ? [[undefined, value] as const] : []), ...reasons]
  return (
    <>
      <Problem error={error} />
      {canChange && value.length > 0 && (
        <ul class="reasons" aria-label="Reasons">
          {choices.map(([reason, letters]) => (
            <li key={reason ?? ''}>
              <b>{count(letters.length)}</b>
              <span class="reason">{reason === undefined ? 'all of them' : reason || 'no reason'}</span>
              <button type="button" class="small" onClick={() => setSort({ reason, count: letters.length, isReturn: true })}>
                Send back …
              </button>
              <button type="button" class="small" onClick={() => setSort({ reason, count: letters.length, isReturn: false })}>
                Drop …
              </button>
            </li>
          ))}
        </ul>
      )}
      <Table
        label="Given up"
        columns={LETTERS}
        rows={value}
        keyOf={({ topic, partition, offset }) => `${topic} ${partition} ${offset}`}
        empty="Nothing was given up."
      />
      {sort !== undefined && <SortDialog name={name} sort={sort} onClose={() => setSort(undefined)} onDone={reload} />}
    </>
  )
}

interface SortProps {
  readonly name: QueueName
  readonly sort: Sort
  readonly onClose: () => void
  readonly onDone: () => void
}

function SortDialog({ name, sort, onClose, onDone }: SortProps) {
  const { reason, isReturn } = sort
  const [done, setDone] = useState<number>()
  const run = async (): Promise<void> => {
    await sortOut({ ...name, reason, isReturn }, setDone)
    onDone()
  }
  return (
    <Dialog
      title={isReturn ? `Send back to ${name.topic}` : 'Drop what was given up'}
      action={isReturn ? 'Send back' : 'Drop'}
      onAction={run}
      onClose={onClose}
      isDangerous={!isReturn}
      {...(!isReturn && { confirmName: name.topic })}
    >
      <p>
        {plural(sort.count, 'record')}
        {reason !== undefined && <> with the reason “{reason}”</>}{' '}
        {isReturn
          ? `will be written to ${name.topic} again, for the workers of ${name.group} and everybody else who reads it. Those that came back three times are left alone.`
          : 'will be forgotten. There is no way back.'}
      </p>
      {done !== undefined && <p role="status">{count(done)} done</p>}
    </Dialog>
  )
}
