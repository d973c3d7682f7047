/** The overview: problems, throughput, the largest backlogs, and the nodes. */
import type { ArchiveStatus } from '../api/archive.ts'
import { call } from '../api/call.ts'
import { clusterNow } from '../api/clock.ts'
import { lagsOf, type Reader } from '../api/lags.ts'
import { describedGroups, type Group, healthOfAll, nodesOf } from '../api/nodes.ts'
import { problemsOf } from '../api/problems.ts'
import { type Queue, queueKey, queuesOf } from '../api/queues.ts'
import { type Rates, ratesOf } from '../api/rates.ts'
import { isDeadLetterTopic, recentDeadLetters } from '../api/recent-dead-letters.ts'
import { loadSession, type Session } from '../api/session.ts'
import { shared } from '../api/shared.ts'
import { replicaProblemOf } from '../api/topics.ts'
import { type Loaded, useLoaded } from '../api/use-loaded.ts'
import { Chart } from '../parts/chart.tsx'
import { bytes, count, plural, rate } from '../parts/format.ts'
import { Sparkline } from '../parts/lag.tsx'
import { NodeTable } from '../parts/node-table.tsx'
import { Head, Loading } from '../parts/notices.tsx'
import { hrefOf } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { Verdict } from '../parts/verdict.tsx'
import { ArchiveSummary, useArchive } from './archive.tsx'
import { GROUP_COLUMNS, lagRecordsOf } from './groups.tsx'
import { BACKLOG_COLUMNS } from './queues.tsx'

/** Rows in each table of backlogs. */
const ROWS_MAX = 5

function allTopics() {
  return shared('topics', async () => (await call('Cluster', 'describeTopics', { all: true })).topics)
}

/**
 * Loads the user's permissions on all topics and groups, by querying the name `*`, which only a wildcard ACL grants access to. As a side
 * effect, the response sets the clock that `clusterNow` reads.
 */
function wildcardSession(): Promise<Session> {
  return loadSession({ topic: '*', group: '*' })
}

async function loadCluster(signal: AbortSignal) {
  const [nodes, health, topics, { allowed }] = await Promise.all([nodesOf(), healthOfAll(signal), allTopics(), wildcardSession()])
  const partitions = topics.flatMap((topic) => topic.partitions)
  const counted = topics.filter(({ internal }) => !internal)
  const partitionCount = counted.reduce((sum, topic) => sum + topic.partitions.length, 0)
  return { nodes, health, allowed, topicCount: counted.length, partitionCount, partitionTrouble: replicaProblemOf(partitions) }
}

async function loadDeadLetters(signal: AbortSignal): Promise<ReadonlyMap<string, number>> {
  const [topics] = await Promise.all([allTopics(), wildcardSession()])
  return recentDeadLetters(topics, signal)
}

export function OverviewPage() {
  const cluster = useLoaded(loadCluster, [])
  const groups = useLoaded(describedGroups, [], 10_000)
  const queues = useLoaded(queuesOf, [], 10_000)
  const archive = useArchive()
  const showsRates = cluster.value?.allowed.cluster.includes('describe') === true
  const rates = useLoaded(async (signal) => (showsRates ? ratesOf(signal) : undefined), [showsRates], 10_000)
  return (
    <>
      <Head title="Overview" />
      <Health cluster={cluster} groups={groups} queues={queues} archive={archive} />
      {rates.value !== undefined && <Traffic rates={rates.value} />}
      <GroupBacklogs groups={groups} />
      <QueueBacklogs queues={queues.value ?? []} />
      <ArchiveSummary status={archive.value} />
      {cluster.value !== undefined && (
        <>
          <h2>Nodes</h2>
          <NodeTable nodes={cluster.value.nodes} />
        </>
      )}
    </>
  )
}

interface HealthProps {
  readonly cluster: Loaded<Awaited<ReturnType<typeof loadCluster>>>
  readonly groups: Loaded<readonly Group[]>
  readonly queues: Loaded<readonly Queue[]>
  readonly archive: Loaded<ArchiveStatus | null>
}

const HIDDEN = [
  ['cluster', 'node warnings'],
  ['topic', 'other topics'],
  ['group', 'other groups, queues, routes and webhooks'],
] as const

/**
 * The health summary of the overview. Each check loads its data independently, so that a slow or failed check does not hide the problems
 * that the others find.
 */
function Health({ cluster, groups, queues, archive }: HealthProps) {
  const webhooks = useLoaded((signal) => call('Push', 'listSubscriptions', {}, { signal }), [], 10_000)
  const routes = useLoaded((signal) => call('Routes', 'listRoutes', {}, { signal }), [], 10_000)
  const deadLetters = useLoaded(loadDeadLetters, [], 10_000)
  const schedules = useLoaded((signal) => call('Schedules', 'listSchedules', {}, { signal }), [], 30_000)
  const { value } = cluster
  if (value === undefined && cluster.error === undefined) return <Loading />
  const sections = problemsOf({
    nowMs: clusterNow(),
    nodes: value?.nodes ?? [],
    health: value?.health ?? [],
    partitionTrouble: value?.partitionTrouble,
    groups: groups.value ?? [],
    queues: queues.value ?? [],
    webhooks: webhooks.value?.subscriptions ?? [],
    routes: routes.value?.routes ?? [],
    schedules: schedules.value?.schedules ?? [],
    archive: archive.value ?? undefined,
    deadLetters: deadLetters.value ?? new Map(),
  })
  const checks = {
    nodes: cluster,
    webhooks,
    routes,
    queues,
    'consumer groups': groups,
    'dead letters': deadLetters,
    schedules,
    ...(archive.value !== null && { archive }),
  }
  const hidden = HIDDEN.filter(([type]) => value?.allowed[type].includes('describe') === false).map(([, what]) => what)
  return (
    <Verdict sections={sections} checks={checks} hidden={hidden}>
      {value !== undefined && (
        <p>
          {nodeSummary(value)}, <a href={hrefOf(['topics'])}>{plural(value.topicCount, 'topic')}</a>,{' '}
          {plural(value.partitionCount, 'partition')}
        </p>
      )}
    </Verdict>
  )
}

/** A broker counts as up only if it has just responded, because the metadata can be outdated. */
function nodeSummary({ nodes, health }: Awaited<ReturnType<typeof loadCluster>>): string {
  const responding = new Set(health.map(({ nodeId }) => nodeId))
  const all = plural(nodes.length, 'node')
  if (nodes.some(({ isStateUnknown }) => isStateUnknown)) return `No active controller, ${count(responding.size)} of ${all} responding`
  const up = nodes.filter(({ nodeId, alive, roles }) => alive && (responding.has(Number(nodeId)) || !roles.includes('broker')))
  return `${count(up.length)} of ${all} up`
}

function GroupBacklogs({ groups: { value, error } }: { readonly groups: Loaded<readonly Group[]> }) {
  const behind = (value ?? []).filter((group) => lagRecordsOf(group) > 0).sort((a, b) => lagRecordsOf(b) - lagRecordsOf(a))
  const rows = behind.slice(0, ROWS_MAX)
  const history = useHistory(rows.map(({ group }) => ({ group })))
  return (
    <>
      <h2>Consumer groups with lag</h2>
      <Table
        label="Consumer groups with lag"
        columns={[...GROUP_COLUMNS, history]}
        rows={rows}
        keyOf={({ group }) => group}
        empty={error !== undefined ? 'The lag could not be loaded.' : value === undefined ? 'Loading …' : 'No lag was found.'}
      />
      <Truncation total={behind.length} page="groups" />
    </>
  )
}

function QueueBacklogs({ queues }: { readonly queues: readonly Queue[] }) {
  const waiting = queues.filter(({ topic, ready, delayed }) => ready + delayed > 0 && !isDeadLetterTopic(topic))
  const rows = waiting.sort((a, b) => b.ready - a.ready).slice(0, ROWS_MAX)
  const history = useHistory(rows.map(({ topic, group }) => ({ topic, group })))
  if (rows.length === 0) return null
  return (
    <>
      <h2>Queues with a backlog</h2>
      <Table label="Queues with a backlog" columns={[...BACKLOG_COLUMNS, history]} rows={rows} keyOf={queueKey} empty="" />
      <Truncation total={waiting.length} page="queues" />
    </>
  )
}

function Truncation({ total, page }: { readonly total: number; readonly page: 'groups' | 'queues' }) {
  if (total <= ROWS_MAX) return null
  return (
    <p class="hint">
      These are the {ROWS_MAX} largest of {count(total)}. <a href={hrefOf([page])}>All {page}</a>
    </p>
  )
}

/** Returns a table column with a sparkline of the last hour's lag, for each consumer group or queue in `readers`. */
function useHistory(readers: readonly Reader[]): Column<Reader> {
  const { value } = useLoaded((signal) => lagsOf(readers, signal), [readers], 30_000)
  const placeOf = ({ group, topic }: Reader): number => readers.findIndex((one) => one.group === group && one.topic === topic)
  return { title: 'Last hour', value: () => undefined, cell: (reader) => <Sparkline curve={value?.[placeOf(reader)]} /> }
}

function Traffic({ rates }: { readonly rates: Rates }) {
  const { times, recordsIn, bytesIn, bytesOut } = rates
  const bytesASecond = (value: number): string => `${bytes(value)}/s`
  return (
    <div class="charts">
      <Chart label="Records per second" times={times} curves={[{ label: 'Written', values: recordsIn }]} format={rate} />
      <Chart
        label="Throughput"
        times={times}
        curves={[
          { label: 'Written', values: bytesIn },
          { label: 'Read', values: bytesOut },
        ]}
        format={bytesASecond}
      />
    </div>
  )
}
