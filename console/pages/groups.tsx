/** All consumer groups, and how far they are behind. */
import type { Group } from '../api/nodes.ts'
import { describedGroups } from '../api/nodes.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Filter, matches } from '../parts/filter.tsx'
import { count, numberOf, span } from '../parts/format.ts'
import { Head, Loading, type Mood, Problem, State } from '../parts/notices.tsx'
import { hrefOf, type Route } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'

export function lagRecordsOf({ partitions }: Group): number {
  return partitions.reduce((sum, { lagRecords }) => sum + numberOf(lagRecords), 0)
}

export function lagMsOf({ partitions }: Group): number {
  return partitions.reduce((most, { lagMs }) => Math.max(most, numberOf(lagMs)), 0)
}

/** For how long the partition has stood still that has stood still for longest. */
export function standstillOf({ partitions }: Group): number {
  return partitions.reduce((most, { noProgressMs }) => Math.max(most, numberOf(noProgressMs)), 0)
}

const STATES: Readonly<Record<string, readonly [Mood, string]>> = {
  GROUP_STATE_EMPTY: ['idle', 'no members'],
  GROUP_STATE_STABLE: ['good', 'at work'],
  GROUP_STATE_RECONCILING: ['warn', 'dividing the work'],
}

/** That a group stands still on purpose counts for more than what its members do. */
export function GroupState({ group: { state, paused } }: { readonly group: Pick<Group, 'state' | 'paused'> }) {
  const [mood, word] = paused ? (['warn', 'paused'] as const) : (STATES[state] ?? ['idle', String(state)])
  return <State mood={mood}>{word}</State>
}

export const GROUP_COLUMNS: readonly Column<Group>[] = [
  { title: 'Group', isWide: true, value: ({ group }) => group, cell: ({ group }) => <a href={hrefOf(['groups', group])}>{group}</a> },
  { title: 'State', value: ({ state, paused }) => (paused ? 'paused' : state), cell: (group) => <GroupState group={group} /> },
  { title: 'Members', isNumber: true, value: ({ members }) => members.length },
  { title: 'Lag', isNumber: true, value: lagRecordsOf, cell: (group) => count(lagRecordsOf(group)) },
  { title: 'Behind by', isNumber: true, value: lagMsOf, cell: (group) => span(lagMsOf(group)) },
  { title: 'No progress', isNumber: true, value: standstillOf, cell: (group) => span(standstillOf(group)) },
]

export function GroupsPage({ route }: { readonly route: Route }) {
  const { value, error } = useLoaded(describedGroups, [])
  const sought = route.query.get('q') ?? ''
  return (
    <>
      <Head title="Groups">
        <Filter label="Find a group" value={sought} />
      </Head>
      <Problem error={error} />
      {value === undefined ? (
        error === undefined && <Loading />
      ) : (
        <Table
          label="Groups"
          columns={GROUP_COLUMNS}
          rows={value.filter(({ group }) => matches(group, sought))}
          keyOf={({ group }) => group}
          sortedBy="-Lag"
          empty={sought === '' ? 'No consumer group has read anything yet.' : `No group has “${sought}” in its name.`}
        />
      )}
    </>
  )
}
