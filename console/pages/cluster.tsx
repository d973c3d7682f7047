/** The Cluster page: nodes, the controller quorum, reassignments and node settings. */
import { useState } from 'preact/hooks'
import type { ConfigEntry, QuorumMember, Reassignment } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { call, checked, type Json } from '../api/call.ts'
import { type Node, nodesOf } from '../api/nodes.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { Filter, matches } from '../parts/filter.tsx'
import { count, numberOf } from '../parts/format.ts'
import { NodeTable } from '../parts/node-table.tsx'
import { Head, Loading, Problem, State, Tabs } from '../parts/notices.tsx'
import { hrefOf, type Route } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'

export function ClusterPage({ route }: { readonly route: Route }) {
  const tab = route.query.get('tab') ?? 'nodes'
  const tabs = [
    { name: 'nodes', title: 'Nodes', href: hrefOf(['cluster']) },
    { name: 'moves', title: 'Reassignments', href: hrefOf(['cluster'], { tab: 'moves' }) },
    { name: 'settings', title: 'Settings', href: hrefOf(['cluster'], { tab: 'settings' }) },
  ]
  return (
    <>
      <Head title="Cluster">{tab === 'settings' && <Filter label="Find a setting" value={route.query.get('q') ?? ''} />}</Head>
      <Tabs tabs={tabs} current={tab} />
      {tab === 'nodes' && <Nodes />}
      {tab === 'moves' && <Reassignments />}
      {tab === 'settings' && <Settings node={route.query.get('node') ?? ''} searchText={route.query.get('q') ?? ''} />}
    </>
  )
}

function Nodes() {
  const nodes = useLoaded(nodesOf, [])
  const quorum = useLoaded((signal) => call('Cluster', 'describeQuorum', {}, { signal }), [])
  const { canChange } = usePermissions()
  const [changing, setChanging] = useState<Node>()
  const actions: Column<Node> = {
    title: 'Actions',
    value: ({ draining }) => (draining ? 1 : 0),
    cell: (node) => (
      <button type="button" class="small" onClick={() => setChanging(node)}>
        {node.draining ? 'Undrain …' : 'Drain …'}
      </button>
    ),
  }
  if (nodes.value === undefined) return nodes.error === undefined ? <Loading /> : <Problem error={nodes.error} />
  const canDrain = canChange('alter', 'cluster') && nodes.value.length > 1
  return (
    <>
      <Problem error={nodes.error} />
      <NodeTable nodes={nodes.value} actions={canDrain ? actions : undefined} />
      <h2>Controllers</h2>
      <Problem error={quorum.error} />
      {quorum.value !== undefined && quorum.error === undefined && (
        <Table
          label="Controllers"
          columns={controllerColumns(numberOf(quorum.value.leaderId))}
          rows={quorum.value.members}
          keyOf={({ nodeId }) => nodeId}
          empty="No controllers."
        />
      )}
      {changing !== undefined && <DrainDialog node={changing} onClose={() => setChanging(undefined)} />}
    </>
  )
}

function controllerColumns(leaderId: number): readonly Column<Json<QuorumMember>>[] {
  return [
    { title: 'Node', value: ({ nodeId }) => numberOf(nodeId) },
    { title: 'Address', isWide: true, value: ({ host, port }) => `${host}:${port}` },
    {
      title: 'Role',
      value: ({ nodeId }) => (numberOf(nodeId) === leaderId ? 'leader' : 'follower'),
      cell: ({ nodeId, voter }) => (numberOf(nodeId) === leaderId ? <b>leader</b> : voter ? 'follower' : 'learner'),
    },
    {
      title: 'State',
      value: ({ alive }) => (alive ? 1 : 0),
      cell: ({ alive }) => (alive ? <State tone="good">up</State> : <State tone="bad">down</State>),
    },
  ]
}

interface DrainProps {
  readonly node: Node
  readonly onClose: () => void
}

function DrainDialog({ node: { nodeId, draining }, onClose }: DrainProps) {
  const change = async (): Promise<void> => {
    const action = draining ? 'NODE_ACTION_UNDRAIN' : 'NODE_ACTION_DRAIN'
    checked((await call('Cluster', 'alterNodes', { nodes: [{ nodeId, action }] })).nodes[0])
  }
  return (
    <Dialog
      title={draining ? `Undrain node ${nodeId}` : `Drain node ${nodeId}`}
      action={draining ? 'Undrain' : 'Drain'}
      onAction={change}
      onClose={onClose}
    >
      <p>
        {draining
          ? 'The node can receive replicas again when topics are created or partitions are reassigned.'
          : 'All replicas are reassigned to other nodes, and this node gets no new ones. It serves them until they have moved.'}
      </p>
    </Dialog>
  )
}

const REASSIGNMENTS: readonly Column<Json<Reassignment>>[] = [
  { title: 'Topic', isWide: true, value: ({ topic }) => topic, cell: ({ topic }) => <a href={hrefOf(['topics', topic])}>{topic}</a> },
  { title: 'Partition', isNumber: true, value: ({ partition }) => numberOf(partition) },
  { title: 'Adding', value: ({ adding }) => adding.join(', ') },
  { title: 'Removing', value: ({ removing }) => removing.join(', ') },
  {
    title: 'In sync',
    isNumber: true,
    value: ({ adding, isr }) => adding.filter((id) => isr.includes(id)).length,
    cell: ({ adding, isr }) => `${adding.filter((id) => isr.includes(id)).length} of ${adding.length}`,
  },
]

function Reassignments() {
  const { value, error } = useLoaded((signal) => call('Cluster', 'listReassignments', {}, { signal }), [], 2000)
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  return (
    <>
      <Problem error={error} />
      {value.partitions.length > 0 && <p>Partitions being reassigned: {count(value.partitions.length)}</p>}
      <Table
        label="Reassignments"
        columns={REASSIGNMENTS}
        rows={value.partitions}
        keyOf={({ topic, partition }) => `${topic} ${partition}`}
        empty="No reassignments in progress."
      />
    </>
  )
}

export const SETTING_COLUMNS: readonly Column<Json<ConfigEntry>>[] = [
  {
    title: 'Setting',
    isProse: true,
    value: ({ key }) => key,
    cell: ({ key, text }) => (
      <>
        <code>{key}</code>
        <div class="faint">{text}</div>
      </>
    ),
  },
  {
    title: 'Value',
    isProse: true,
    value: ({ value }) => value,
    cell: ({ value, defaultValue }) => (
      <code class={value === defaultValue ? 'setting-value' : 'setting-value changed'}>{value || '–'}</code>
    ),
  },
  {
    title: 'Default',
    value: ({ defaultValue }) => defaultValue,
    cell: ({ defaultValue }) => <code class="faint">{defaultValue || '–'}</code>,
  },
  { title: 'Source', value: ({ source }) => source },
]

function Settings({ node, searchText }: { readonly node: string; readonly searchText: string }) {
  const { value, error } = useLoaded(
    async (signal) => {
      const resources = [{ scope: 'CONFIG_SCOPE_NODE', name: '' }]
      const target = node === '' ? undefined : Number(node)
      return checked((await call('Cluster', 'describeConfigs', { resources }, { signal, node: target })).resources[0]).entries
    },
    [node],
    30_000,
  )
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  return (
    <>
      <Problem error={error} />
      <p class="hint">
        {node === '' ? 'Settings of the node that serves this page.' : `Settings of node ${node}.`} Non-default values are highlighted.
        Changes take effect when the node restarts.
      </p>
      <Table
        label="Settings"
        columns={SETTING_COLUMNS}
        rows={value.filter(({ key, text }) => matches(`${key} ${text}`, searchText))}
        keyOf={({ key }) => key}
        empty={`No setting matches “${searchText}”.`}
      />
    </>
  )
}
