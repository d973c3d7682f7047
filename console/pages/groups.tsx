/** The list of consumer groups, with their lag. */
import type { Group } from '../api/nodes.ts'
import { describedGroups } from '../api/nodes.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Filter, matches } from '../parts/filter.tsx'
import { count, numberOf, span } from '../parts/format.ts'
import { Head, Loading, type Tone, Problem, State } from '../parts/notices.tsx'
import { hrefOf, type Route } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'

export function lagRecordsOf({ partitions }: Group): number {
  return partitions.reduce((sum, { lagRecords }) => sum + numberOf(lagRecords), 0)
}

export function lagMsOf({ partitions }: Group): number {
  return partitions.reduce((most, { lagMs }) => Math.max(most, numberOf(lagMs)), 0)
}

/** The longest time that any partition of the group has made no progress. */
export function noProgressMsOf({ partitions }: Group): number {
  return partitions.reduce((most, { noProgressMs }) => Math.max(most, numberOf(noProgressMs)), 0)
}

const STATES: Readonly<Record<string, readonly [Tone, string]>> = {
  GROUP_STATE_EMPTY: ['idle', 'no members'],
  GROUP_STATE_STABLE: ['good', 'stable'],
  GROUP_STATE_RECONCILING: ['warn', 'rebalancing'],
}

/** A paused group is shown as paused, whatever the state of its members. */
export function GroupState({ group: { state, paused } }: { readonly group: Pick<Group, 'state' | 'paused'> }) {
  const [tone, word] = paused ? (['warn', 'paused'] as const) : (STATES[state] ?? ['idle', String(state)])
  return <State tone={tone}>{word}</State>
}

export const GROUP_COLUMNS: readonly Column<Group>[] = [
  { title: 'Group', isWide: true, value: ({ group }) => group, cell: ({ group }) => <a href={hrefOf(['groups', group])}>{group}</a> },
  { title: 'State', value: ({ state, paused }) => (paused ? 'paused' : state), cell: (group) => <GroupState group={group} /> },
  { title: 'Members', isNumber: true, value: ({ members }) => members.length },
  { title: 'Lag', isNumber: true, value: lagRecordsOf, cell: (group) => count(lagRecordsOf(group)) },
  { title: 'Time lag', isNumber: true, value: lagMsOf, cell: (group) => span(lagMsOf(group)) },
  { title: 'No progress', isNumber: true, value: noProgressMsOf, cell: (group) => span(noProgressMsOf(group)) },
]

export function GroupsPage({ route }: { readonly route: Route }) {
  const { value, error } = useLoaded(describedGroups, [])
  const searchText = route.query.get('q') ?? ''
  return (
    <>
      <Head title="Groups">
        <Filter label="Find a group" value={searchText} />
      </Head>
      <Problem error={error} />
      {value === undefined ? (
        error === undefined && <Loading />
      ) : (
        <Table
          label="Groups"
          columns={GROUP_COLUMNS}
          rows={value.filter(({ group }) => matches(group, searchText))}
          keyOf={({ group }) => group}
          sortedBy="-Lag"
          empty={searchText === '' ? 'No consumer groups yet.' : `No group matches “${searchText}”.`}
        />
      )}
    </>
  )
}
