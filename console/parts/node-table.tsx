/** The table of nodes, with their disk usage. */
import { type DiskUsage, diskUsageOfAll, type Node } from '../api/nodes.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { bytes, numberOf } from './format.ts'
import { State } from './notices.tsx'
import { hrefOf } from './route.ts'
import { type Column, Table } from './table.tsx'

interface Row extends Node {
  /** The node's disk usage. Undefined if it is not loaded, or if the node is down, is not a broker or runs an older version. */
  readonly disk: DiskUsage | undefined
}

function NodeState({ node }: { readonly node: Node }) {
  if (node.isStateUnknown) return <State tone="warn">unknown (no controller)</State>
  if (!node.alive) return <State tone="bad">down</State>
  if (node.diskMissingBytes !== undefined) return <State tone="bad">disk full, {bytes(node.diskMissingBytes)} needed</State>
  if (node.degraded !== undefined) return <State tone="bad">degraded ({node.degraded})</State>
  if (node.shuttingDown) return <State tone="warn">stopping</State>
  return node.draining ? <State tone="warn">draining</State> : <State tone="good">up</State>
}

const COLUMNS: readonly Column<Row>[] = [
  {
    title: 'Node',
    value: ({ nodeId }) => numberOf(nodeId),
    cell: ({ nodeId }) => <a href={hrefOf(['cluster'], { tab: 'settings', node: nodeId })}>{nodeId}</a>,
  },
  { title: 'Address', isWide: true, value: ({ host, port }) => `${host}:${port}` },
  { title: 'State', isProse: true, value: ({ alive }) => (alive ? 1 : 0), cell: (node) => <NodeState node={node} /> },
  { title: 'Rack', value: ({ rack }) => rack || '–' },
  { title: 'Version', value: ({ version }) => version },
]

/** A machine is identified by its first node. */
const MACHINE: Column<Row> = { title: 'Machine', value: ({ nodeId, firstNodeId }) => numberOf(firstNodeId ?? nodeId) }

function diskColumn(title: string, field: keyof DiskUsage): Column<Row> {
  return {
    title,
    isNumber: true,
    value: ({ disk }) => numberOf(disk?.[field]),
    cell: ({ disk }) => (disk?.[field] === undefined ? '–' : bytes(disk[field])),
  }
}

const DISK_COLUMNS = [diskColumn('Used by logs', 'logBytes'), diskColumn('Disk free', 'freeBytes'), diskColumn('Disk total', 'totalBytes')]

export function NodeTable({ nodes, actions }: { readonly nodes: readonly Node[]; readonly actions?: Column<Node> | undefined }) {
  const showsDisks = usePermissions().allows('describe', 'cluster')
  const disks = useLoaded(async (signal) => (showsDisks ? diskUsageOfAll(signal) : undefined), [showsDisks], 10_000)
  const columns = nodes.some(({ firstNodeId }) => firstNodeId !== undefined) ? COLUMNS.toSpliced(1, 0, MACHINE) : COLUMNS
  return (
    <>
      <Table
        label="Nodes"
        columns={[...columns, ...(showsDisks ? DISK_COLUMNS : []), ...(actions === undefined ? [] : [actions])]}
        rows={nodes.map((node) => ({ ...node, disk: disks.value?.get(numberOf(node.nodeId)) }))}
        keyOf={({ nodeId }) => nodeId}
        empty="Loading …"
      />
      {disks.error !== undefined && <p class="hint">Disk usage could not be updated: {disks.error.message}</p>}
    </>
  )
}
