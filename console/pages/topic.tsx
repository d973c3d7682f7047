/** The page of one topic: messages, delayed records, partitions, open transactions, the archive, settings and consumers. */
import { useState } from 'preact/hooks'
import type { ConfigEntry } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { call, checked, type Json } from '../api/call.ts'
import { sleep } from '../api/failures.ts'
import { describedGroups, type Group } from '../api/nodes.ts'
import { usePermissions } from '../api/session.ts'
import { type Partition, recordsOf, type Topic, topicNamed } from '../api/topics.ts'
import { type OpenTransaction, openTransactions } from '../api/transactions.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { confirming, type Previewed, presentEffects } from '../parts/effects.tsx'
import { Input } from '../parts/field.tsx'
import { bytes, count, numberOf, plural, span } from '../parts/format.ts'
import { Head, Loading, Problem, State, Tabs } from '../parts/notices.tsx'
import { PreviewDialog } from '../parts/preview-dialog.tsx'
import { go, hrefOf, type Route } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { ArchiveNotice, TopicArchive, useArchive } from './archive.tsx'
import { SETTING_COLUMNS } from './cluster.tsx'
import { Delayed } from './delayed.tsx'
import { GroupState } from './groups.tsx'
import { GrowthNotice } from './growth-notice.tsx'
import { Messages } from './messages.tsx'
import { TopicQueues } from './queues.tsx'
import { BlockedNotice, longBlocking, Transactions } from './transactions.tsx'

const TABS = {
  messages: 'Messages',
  delayed: 'Delayed',
  partitions: 'Partitions',
  transactions: 'Transactions',
  archive: 'Archive',
  settings: 'Settings',
  readers: 'Consumers',
} as const

type Change = 'grow' | 'delete'

export function TopicPage({ topic, route }: { readonly topic: string; readonly route: Route }) {
  const { value, error, reload } = useLoaded((signal) => topicNamed(topic, signal), [topic])
  const open = useLoaded((signal) => openTransactions(topic, signal), [topic])
  const archive = useArchive(topic)
  const { canChange } = usePermissions({ topic })
  const [change, setChange] = useState<Change>()
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const tab = route.query.get('tab') ?? 'messages'
  const tabs = Object.entries(TABS)
    .filter(([name]) => (name !== 'delayed' && name !== 'transactions') || !value.about.internal)
    .filter(([name]) => name !== 'archive' || tab === 'archive' || Boolean(archive.value))
    .map(([name, title]) => ({
      name,
      title,
      href: hrefOf(['topics', topic], name === 'messages' ? {} : { tab: name }),
    }))
  const blocking = longBlocking(open.value ?? [])
  const close = (): void => setChange(undefined)
  return (
    <>
      <Head title={topic}>
        <span class="faint">
          {plural(value.records, 'record')}, {bytes(value.sizeBytes)}
        </span>
        {!value.about.internal && !value.about.mirror && canChange('alter', 'topic') && (
          <button type="button" onClick={() => setChange('grow')}>
            Add partitions …
          </button>
        )}
        {!value.about.internal && canChange('delete', 'topic') && (
          <button type="button" onClick={() => setChange('delete')}>
            Delete …
          </button>
        )}
      </Head>
      <Problem error={error} />
      {value.about.mirror && (
        <p class="notice">
          This topic is read-only until it is promoted in <a href={hrefOf(['mirrors', value.about.mirror])}>mirror {value.about.mirror}</a>.
        </p>
      )}
      <BlockedNotice blocking={blocking} />
      <ArchiveNotice status={archive.value} />
      <Tabs tabs={tabs} current={tab} />
      {tab === 'messages' && <Messages topic={value} route={route} onDenied={reload} />}
      {tab === 'delayed' && <Delayed topic={topic} route={route} />}
      {tab === 'partitions' && <Partitions partitions={value.partitions} blocking={blocking} />}
      {tab === 'transactions' && <Transactions loaded={open} canAbort={canChange('alter', 'cluster')} />}
      {tab === 'archive' && <TopicArchive loaded={archive} />}
      {tab === 'settings' && <Settings topic={topic} canChange={canChange('alter-configs', 'topic')} />}
      {tab === 'readers' && <Readers topic={topic} />}
      {change === 'grow' && <GrowDialog topic={value} onClose={close} />}
      {change === 'delete' && <DeleteDialog topic={topic} onClose={close} />}
    </>
  )
}

function DeleteDialog({ topic, onClose }: { readonly topic: string; readonly onClose: () => void }) {
  const remove = async (previewed: Previewed): Promise<void> => {
    const { warning } = await call('Previews', 'deleteTopic', { topic, ...confirming(previewed) })
    if (warning) alert(`Topic ${topic}: ${warning}`)
    go(hrefOf(['topics']))
  }
  return (
    <PreviewDialog<Previewed>
      title={`Delete ${topic}`}
      action="Delete"
      preview={(signal) => call('Previews', 'deleteTopic', { topic }, { signal })}
      keys={[topic]}
      present={(previewed) => presentEffects(previewed, topic)}
      onAction={remove}
      onClose={onClose}
      isDangerous
    />
  )
}

function GrowDialog({ topic: { about, partitions }, onClose }: { readonly topic: Topic; readonly onClose: () => void }) {
  const [draft, setDraft] = useState(String(partitions.length + 1))
  const grow = async (): Promise<void> => {
    checked((await call('Cluster', 'growTopics', { topics: [{ name: about.name, partitions: Number(draft) }] })).topics[0])
  }
  return (
    <Dialog
      title={`Add partitions to ${about.name}`}
      action={`Increase to ${count(draft)}`}
      onAction={grow}
      onClose={onClose}
      isDisabled={Number(draft) <= partitions.length}
    >
      <label class="field">
        <span>Total partitions (currently {count(partitions.length)})</span>
        <Input type="number" min={partitions.length + 1} value={draft} onValue={setDraft} />
      </label>
      <p>
        Keys may map to different partitions afterwards, so new records are not ordered with older records of the same key. Partitions
        cannot be removed.
      </p>
      <GrowthNotice topic={about.name} />
    </Dialog>
  )
}

const PARTITIONS: readonly Column<Partition>[] = [
  {
    title: 'Partition',
    value: ({ about }) => numberOf(about.partition),
    cell: ({ about }) => about.partition,
  },
  {
    title: 'State',
    value: ({ about }) => about.isr.length - about.replicas.length,
    cell: ({ about: { leader, isr, replicas }, log }) =>
      numberOf(leader) < 0 ? (
        <State tone="bad">no leader</State>
      ) : log === undefined ? (
        <State tone="bad">unavailable</State>
      ) : isr.length < replicas.length ? (
        <State tone="warn">
          {isr.length} of {replicas.length} in sync
        </State>
      ) : (
        <State tone="good">in sync</State>
      ),
  },
  {
    title: 'Leader',
    isNumber: true,
    value: ({ about }) => numberOf(about.leader),
    cell: ({ about: { leader } }) => (numberOf(leader) < 0 ? '–' : leader),
  },
  { title: 'Replicas', value: ({ about }) => about.replicas.join(', ') },
  {
    title: 'Start offset',
    isNumber: true,
    value: ({ log }) => numberOf(log?.logStartOffset),
    cell: ({ log }) => (log ? count(log.logStartOffset) : '–'),
  },
  {
    title: 'End offset',
    isNumber: true,
    value: ({ log }) => numberOf(log?.highWatermark),
    cell: ({ log }) => (log ? count(log.highWatermark) : '–'),
  },
  { title: 'Records', isNumber: true, value: ({ log }) => recordsOf(log), cell: ({ log }) => (log ? count(recordsOf(log)) : '–') },
  { title: 'Size', isNumber: true, value: ({ log }) => numberOf(log?.sizeBytes), cell: ({ log }) => (log ? bytes(log.sizeBytes) : '–') },
]

function Partitions({
  partitions,
  blocking,
}: {
  readonly partitions: readonly Partition[]
  readonly blocking: readonly OpenTransaction[]
}) {
  const blocked = new Map(blocking.map(({ open }) => [open.partition, open]))
  const consumers: Column<Partition> = {
    title: 'Transaction',
    value: ({ about }) => numberOf(blocked.get(about.partition)?.ageMs),
    cell: ({ about }) => {
      const open = blocked.get(about.partition)
      return open === undefined ? '–' : <State tone="warn">{`blocked at ${count(open.lastStableOffset)} for ${span(open.ageMs)}`}</State>
    },
  }
  const columns = blocked.size === 0 ? PARTITIONS : [...PARTITIONS, consumers]
  return <Table label="Partitions" columns={columns} rows={partitions} keyOf={({ about }) => about.partition} empty="No partitions." />
}

function Settings({ topic, canChange }: { readonly topic: string; readonly canChange: boolean }) {
  const resource = { scope: 'CONFIG_SCOPE_TOPIC', name: topic }
  const load = async (signal: AbortSignal): Promise<readonly Json<ConfigEntry>[]> =>
    checked((await call('Cluster', 'describeConfigs', { resources: [resource] }, { signal })).resources[0]).entries
  const { value, error } = useLoaded(load, [topic])
  const [changing, setChanging] = useState<Json<ConfigEntry>>()
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const change: Column<Json<ConfigEntry>> = {
    title: 'Actions',
    value: () => undefined,
    cell: (entry) => (
      <button type="button" class="small" onClick={() => setChanging(entry)}>
        Change …
      </button>
    ),
  }
  return (
    <>
      <Problem error={error} />
      <Table
        label="Settings"
        columns={canChange ? [...SETTING_COLUMNS, change] : SETTING_COLUMNS}
        rows={value}
        keyOf={({ key }) => key}
        empty="No settings."
      />
      {changing !== undefined && <SettingDialog topic={topic} entry={changing} onClose={() => setChanging(undefined)} />}
    </>
  )
}

interface SettingProps {
  readonly topic: string
  readonly entry: Json<ConfigEntry>
  readonly onClose: () => void
}

/** Debounces the preview while the user types. */
const DEBOUNCE_MS = 300

function SettingDialog({ topic, entry: { key, value, defaultValue, text }, onClose }: SettingProps) {
  const [draft, setDraft] = useState(value)
  const request = { topic, ...(draft === defaultValue ? { reset: [key] } : { set: { [key]: draft } }) }
  const preview = async (signal: AbortSignal): Promise<Previewed> => {
    await sleep(DEBOUNCE_MS)
    return call('Previews', 'alterTopic', request, { signal })
  }
  return (
    <PreviewDialog
      title={`${key} of ${topic}`}
      action="Change"
      preview={draft === value ? undefined : preview}
      keys={[request]}
      present={(previewed) => presentEffects(previewed, topic)}
      onAction={(previewed) => call('Previews', 'alterTopic', { ...request, ...confirming(previewed) })}
      onClose={onClose}
    >
      <p>{text}</p>
      <label class="field">
        <span>
          Value (current: {value || 'empty'}, default: {defaultValue || 'empty'})
        </span>
        <Input value={draft} onValue={setDraft} />
      </label>
    </PreviewDialog>
  )
}

interface Reader {
  readonly group: Group
  readonly lagRecords: number
  readonly lagMs: number
}

const READERS: readonly Column<Reader>[] = [
  {
    title: 'Group',
    isWide: true,
    value: ({ group }) => group.group,
    cell: ({ group }) => <a href={hrefOf(['groups', group.group])}>{group.group}</a>,
  },
  { title: 'State', value: ({ group }) => group.state, cell: ({ group }) => <GroupState group={group} /> },
  { title: 'Lag', isNumber: true, value: ({ lagRecords }) => lagRecords, cell: ({ lagRecords }) => count(lagRecords) },
  { title: 'Time lag', isNumber: true, value: ({ lagMs }) => lagMs, cell: ({ lagMs }) => span(lagMs) },
]

async function readersOf(topic: string, signal: AbortSignal): Promise<readonly Reader[]> {
  return (await describedGroups(signal)).flatMap((group) => {
    const partitions = group.partitions.filter((partition) => partition.topic === topic)
    if (partitions.length === 0) return []
    const lagRecords = partitions.reduce((sum, partition) => sum + numberOf(partition.lagRecords), 0)
    return [{ group, lagRecords, lagMs: Math.max(...partitions.map(({ lagMs }) => numberOf(lagMs))) }]
  })
}

function Readers({ topic }: { readonly topic: string }) {
  const { value, error } = useLoaded((signal) => readersOf(topic, signal), [topic])
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  return (
    <>
      <Problem error={error} />
      <h2>Consumer groups and routes</h2>
      <Table
        label="Consumer groups"
        columns={READERS}
        rows={value}
        keyOf={({ group }) => group.group}
        empty="No consumer group or route reads this topic."
      />
      <TopicQueues topic={topic} />
    </>
  )
}
