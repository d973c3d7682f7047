/** Is it healthy, how much goes through, and who is behind. */
import { call } from '../api/call.ts'
import { lagsOf, type Reader } from '../api/lags.ts'
import { describedGroups, type Health, healthOfAll, type Node, nodesOf, type Reason } from '../api/nodes.ts'
import { type Rates, ratesOf } from '../api/rates.ts'
import { troubleOf } from '../api/topics.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Chart } from '../parts/chart.tsx'
import { bytes, count, rate } from '../parts/format.ts'
import { Sparkline } from '../parts/lag.tsx'
import { Head, Loading, Problem } from '../parts/notices.tsx'
import { hrefOf } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { NODE_COLUMNS } from './cluster.tsx'
import { GROUP_COLUMNS, lagRecordsOf } from './groups.tsx'
import { QUEUE_COLUMNS, queuesOf } from './queues.tsx'

/** So many are named of those that are behind. */
const NAMED_MAX = 5

interface State {
  readonly nodes: readonly Node[]
  readonly health: readonly Health[]
  readonly topicCount: number
  readonly partitionCount: number
  /** Of the replicas. */
  readonly trouble: string | undefined
}

async function loadState(signal: AbortSignal): Promise<State> {
  const [nodes, health, { topics }] = await Promise.all([
    nodesOf(),
    healthOfAll(signal),
    call('Cluster', 'describeTopics', { all: true }, { signal }),
  ])
  const partitions = topics.flatMap((topic) => topic.partitions)
  const topicCount = topics.filter(({ internal }) => !internal).length
  return { nodes, health, topicCount, partitionCount: partitions.length, trouble: troubleOf(partitions) }
}

export function OverviewPage() {
  const state = useLoaded(loadState, [])
  const rates = useLoaded(ratesOf, [], 10_000)
  const groups = useLoaded(describedGroups, [], 10_000)
  const queues = useLoaded(queuesOf, [], 10_000)
  const behind = (groups.value?.filter((group) => lagRecordsOf(group) > 0) ?? [])
    .toSorted((a, b) => lagRecordsOf(b) - lagRecordsOf(a))
    .slice(0, NAMED_MAX)
  const waiting = (queues.value?.filter(({ ready, delayed }) => ready + delayed > 0) ?? [])
    .toSorted((a, b) => b.ready - a.ready)
    .slice(0, NAMED_MAX)
  const groupHistory = useHistory(behind.map(({ group }) => ({ group })))
  const queueHistory = useHistory(waiting.map(({ topic, group }) => ({ topic, group })))
  return (
    <>
      <Head title="Overview" />
      <Problem error={state.error} />
      {state.value === undefined ? state.error === undefined && <Loading /> : <Verdict state={state.value} />}
      {rates.value !== undefined && <Traffic rates={rates.value} />}
      <h2>Furthest behind</h2>
      {state.error === undefined && <Problem error={groups.error ?? queues.error} />}
      <Table
        label="Groups that are behind"
        columns={[...GROUP_COLUMNS, groupHistory]}
        rows={behind}
        keyOf={({ group }) => group}
        empty={groups.value === undefined ? 'Loading …' : 'Every consumer group has read everything.'}
      />
      {waiting.length > 0 && (
        <>
          <h2>Queues with work</h2>
          <Table
            label="Queues with work"
            columns={[...QUEUE_COLUMNS, queueHistory]}
            rows={waiting}
            keyOf={({ topic, group }) => `${topic} ${group}`}
            empty=""
          />
        </>
      )}
      <h2>Nodes</h2>
      <Table label="Nodes" columns={NODE_COLUMNS} rows={state.value?.nodes ?? []} keyOf={({ nodeId }) => nodeId} empty="Loading …" />
    </>
  )
}

/** A column with the last hour of each. */
function useHistory(readers: readonly Reader[]): Column<Reader> {
  const { value } = useLoaded((signal) => lagsOf(readers, signal), [readers], 30_000)
  const placeOf = ({ group, topic }: Reader): number => readers.findIndex((one) => one.group === group && one.topic === topic)
  return { title: 'Last hour', value: () => undefined, cell: (reader) => <Sparkline curve={value?.[placeOf(reader)]} /> }
}

function Verdict({ state: { nodes, health, topicCount, partitionCount, trouble } }: { readonly state: State }) {
  const reasons = reasonsOf(nodes, health)
  if (reasons.length === 0 && trouble !== undefined) reasons.push({ code: 'PARTITIONS', message: `Of the partitions, ${trouble}.` })
  const warnings = health.flatMap((one) => one.warnings ?? [])
  const mood = reasons.length > 0 ? 'bad' : warnings.length > 0 ? 'warn' : 'good'
  const words = { good: 'Everything is fine', warn: 'It works, and something wants your attention', bad: 'Something is wrong' }
  return (
    <section class={`verdict ${mood}`} aria-label="Health">
      <p class="word">{words[mood]}</p>
      <p>
        {count(nodes.filter(({ alive }) => alive).length)} of {count(nodes.length)} nodes,{' '}
        <a href={hrefOf(['topics'])}>{count(topicCount)} topics</a>, {count(partitionCount)} partitions
      </p>
      {[...reasons, ...warnings].length > 0 && (
        <ul>
          {[...reasons, ...warnings].map(({ code, message }) => (
            <li key={message}>
              {message} <code>{code}</code>
            </li>
          ))}
        </ul>
      )}
    </section>
  )
}

function reasonsOf(nodes: readonly Node[], health: readonly Health[]): Reason[] {
  const silent = nodes.filter(({ alive }) => !alive).map(({ nodeId }) => nodeId)
  const own = health.filter(({ status }) => status === 'unhealthy').flatMap((one) => one.reasons ?? [])
  const isUnreachable = health.length < nodes.filter(({ alive, roles }) => alive && roles.includes('broker')).length
  return [
    ...(silent.length === 0 ? [] : [{ code: 'SILENT', message: `Nothing is heard of node ${silent.join(', ')}.` }]),
    ...(isUnreachable ? [{ code: 'UNAVAILABLE', message: 'Not every node has responded to the health check.' }] : []),
    ...own,
  ]
}

function Traffic({ rates }: { readonly rates: Rates }) {
  const { times, recordsIn, bytesIn, bytesOut } = rates
  const bytesASecond = (value: number): string => `${bytes(value)}/s`
  return (
    <div class="charts">
      <Chart label="Records written" times={times} curves={[{ label: 'a second', values: recordsIn }]} format={rate} />
      <Chart
        label="Bytes"
        times={times}
        curves={[
          { label: 'in', values: bytesIn },
          { label: 'out', values: bytesOut },
        ]}
        format={bytesASecond}
      />
    </div>
  )
}
