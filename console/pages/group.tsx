/** The page of one consumer group: offsets and lag per partition, members, offset reset and deletion. */
import { useState } from 'preact/hooks'
import type { GroupPartition, MemberDescription } from '../../protocol/gen/tidemark/v1/groups.ts'
import { call, checked, type Json } from '../api/call.ts'
import { coordinatorOf, type Group, reportUnknownLag } from '../api/nodes.ts'
import { fetchOffsets, type ResetResult, undoReset } from '../api/resets.ts'
import { usePermissions } from '../api/session.ts'
import { refreshPage, useLoaded } from '../api/use-loaded.ts'
import { count, numberOf, plural, span } from '../parts/format.ts'
import { LagCharts } from '../parts/lag.tsx'
import { ChangeProblem, Figure, Head, Loading, Problem } from '../parts/notices.tsx'
import { PreviewDialog } from '../parts/preview-dialog.tsx'
import { go, hrefOf } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { GroupState, lagMsOf, lagRecordsOf, noProgressMsOf } from './groups.tsx'
import { Pause } from './pause.tsx'
import { ResetDialog } from './reset-dialog.tsx'

const PARTITIONS: readonly Column<Json<GroupPartition>>[] = [
  { title: 'Topic', isWide: true, value: ({ topic }) => topic, cell: ({ topic }) => <a href={hrefOf(['topics', topic])}>{topic}</a> },
  { title: 'Partition', isNumber: true, value: ({ partition }) => numberOf(partition) },
  {
    title: 'Committed',
    isNumber: true,
    value: ({ committedOffset }) => numberOf(committedOffset),
    cell: ({ committedOffset }) => (committedOffset === undefined ? '–' : count(committedOffset)),
  },
  {
    title: 'End offset',
    isNumber: true,
    value: ({ highWatermark }) => numberOf(highWatermark),
    cell: ({ highWatermark, error }) => (error ? '–' : count(highWatermark)),
  },
  {
    title: 'Lag',
    isNumber: true,
    value: ({ lagRecords }) => numberOf(lagRecords),
    cell: ({ lagRecords, error }) => (error ? '–' : count(lagRecords)),
  },
  { title: 'Time lag', isNumber: true, value: ({ lagMs }) => numberOf(lagMs), cell: ({ lagMs, error }) => (error ? '–' : span(lagMs)) },
  {
    title: 'No progress',
    isNumber: true,
    value: ({ noProgressMs }) => numberOf(noProgressMs),
    cell: ({ noProgressMs, error }) => (error ? '–' : span(noProgressMs)),
  },
  { title: 'Member', value: ({ memberId }) => memberId, cell: ({ memberId }) => <code class="cut">{memberId || '–'}</code> },
]

/** Explains why the group has less lag than unread records, if a transaction is open in one of its partitions. */
function Blocked({ partitions }: { readonly partitions: readonly Json<GroupPartition>[] }) {
  const blocked = partitions.filter(({ blockedRecords }) => numberOf(blockedRecords) > 0)
  const [first] = blocked
  if (first === undefined) return null
  const total = blocked.reduce((sum, { blockedRecords }) => sum + numberOf(blockedRecords), 0)
  return (
    <p class="notice" role="status">
      Open transactions block {plural(total, 'more record')} in {plural(blocked.length, 'partition')}, which the lag does not include.{' '}
      <a href={hrefOf(['topics', first.topic], { tab: 'transactions' })}>Show the transactions of {first.topic}</a>
    </p>
  )
}

const MEMBERS: readonly Column<Json<MemberDescription>>[] = [
  {
    title: 'Member',
    isWide: true,
    value: ({ instanceId, memberId }) => instanceId || memberId,
    cell: ({ instanceId, memberId }) => <code class="cut">{instanceId || memberId}</code>,
  },
  { title: 'Client', value: ({ clientId }) => clientId },
  { title: 'Address', value: ({ peer }) => peer },
  {
    title: 'Partitions',
    isNumber: true,
    value: ({ assignment }) => assignment.reduce((sum, { partitions }) => sum + partitions.length, 0),
  },
  { title: 'Last heartbeat', isNumber: true, value: ({ silentMs }) => numberOf(silentMs), cell: ({ silentMs }) => `${span(silentMs)} ago` },
]

async function loadGroup(name: string, signal: AbortSignal): Promise<Group> {
  const node = await coordinatorOf(name, signal)
  const group = checked((await call('Groups', 'describeGroups', { groups: [name] }, { node, signal })).groups[0])
  reportUnknownLag([group], signal)
  return group
}

type Change = 'reset' | 'delete'

export function GroupPage({ group }: { readonly group: string }) {
  const { value, error } = useLoaded((signal) => loadGroup(group, signal), [group], 2000)
  const { canChange } = usePermissions({ group })
  const [change, setChange] = useState<Change>()
  /** The results of the last reset on this page, for Undo. */
  const [lastReset, setLastReset] = useState<readonly ResetResult[]>([])
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const close = (): void => setChange(undefined)
  return (
    <>
      <Head title={group}>
        {canChange('read', 'group') && (
          <button type="button" class="primary" onClick={() => setChange('reset')}>
            Reset …
          </button>
        )}
        <Pause group={group} isPaused={value.paused} />
        {canChange('delete', 'group') && value.members.length === 0 && (
          <button type="button" onClick={() => setChange('delete')}>
            Delete …
          </button>
        )}
      </Head>
      <Problem error={error} />
      <Blocked partitions={value.partitions} />
      {lastReset.length > 0 && <Undo group={group} results={lastReset} onDone={() => setLastReset([])} />}
      <dl class="figures">
        <Figure label="State">
          <GroupState group={value} />
        </Figure>
        <Figure label="Lag">{plural(lagRecordsOf(value), 'record')}</Figure>
        <Figure label="Time lag">{span(lagMsOf(value))}</Figure>
        <Figure label="No progress">{span(noProgressMsOf(value))}</Figure>
        <Figure label="Members">{value.members.length}</Figure>
      </dl>
      <LagCharts reader={{ group }} records={lagRecordsOf(value)} ms={lagMsOf(value)} pollResult={value} label="Lag" />
      <h2>Partitions</h2>
      <Table
        label="Partitions"
        columns={PARTITIONS}
        rows={value.partitions}
        keyOf={({ topic, partition }) => `${topic} ${partition}`}
        sortedBy="-Lag"
        empty="This group has no partitions."
      />
      <h2>Members</h2>
      <Table label="Members" columns={MEMBERS} rows={value.members} keyOf={({ memberId }) => memberId} empty="This group has no members." />
      {change === 'reset' && <ResetDialog group={group} topics={topicsOf(value)} onClose={close} onDone={setLastReset} />}
      {change === 'delete' && <DeleteDialog group={group} onClose={close} />}
    </>
  )
}

function DeleteDialog({ group, onClose }: { readonly group: string; readonly onClose: () => void }) {
  const remove = async (version: number | string | undefined): Promise<void> => {
    const request = { groups: [group], asOfVersions: version === undefined ? [] : [version] }
    checked((await call('Groups', 'deleteGroups', request, { node: await coordinatorOf(group) })).groups[0])
    go(hrefOf(['groups']))
  }
  return (
    <PreviewDialog
      title={`Delete ${group}`}
      action="Delete"
      preview={(signal) => fetchOffsets(group, signal)}
      keys={[group]}
      present={({ partitions }) => ({
        effect: (
          <p>
            The committed offsets of {plural(partitions.length, 'partition')} will be deleted. Records are not affected. This cannot be
            undone.
          </p>
        ),
      })}
      onAction={({ version }) => remove(version)}
      onClose={onClose}
      isDangerous
      confirmName={group}
    />
  )
}

interface UndoProps {
  readonly group: string
  readonly results: readonly ResetResult[]
  readonly onDone: () => void
}

function Undo({ group, results, onDone }: UndoProps) {
  const [error, setError] = useState<Error>()
  const [isRunning, setRunning] = useState(false)
  const undo = async (): Promise<void> => {
    setError(undefined)
    setRunning(true)
    await undoReset(group, results).then(onDone, setError)
    setRunning(false)
    refreshPage()
  }
  return (
    <>
      <p class="notice" role="status">
        {plural(results.length, 'partition')} reset.{' '}
        <button type="button" onClick={() => void undo()} disabled={isRunning}>
          Undo
        </button>
      </p>
      <ChangeProblem error={error} />
    </>
  )
}

function topicsOf({ partitions }: Group): readonly string[] {
  return [...new Set(partitions.map(({ topic }) => topic))]
}
