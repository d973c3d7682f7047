/** The cluster: its nodes, who leads the metadata, replicas on the move, and the settings of a node. */
import { useState } from 'preact/hooks'
import type { ConfigEntry, QuorumMember, Reassignment } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { call, checked, type Json } from '../api/call.ts'
import { type Node, nodesOf } from '../api/nodes.ts'
import { useRights } from '../api/session.ts'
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
    { name: 'moves', title: 'Moves', href: hrefOf(['cluster'], { tab: 'moves' }) },
    { name: 'settings', title: 'Settings', href: hrefOf(['cluster'], { tab: 'settings' }) },
  ]
  return (
    <>
      <Head title="Cluster">{tab === 'settings' && <Filter label="Find a setting" value={route.query.get('q') ?? ''} />}</Head>
      <Tabs tabs={tabs} current={tab} />
      {tab === 'nodes' && <Nodes />}
      {tab === 'moves' && <Moves />}
      {tab === 'settings' && <Settings node={route.query.get('node') ?? ''} sought={route.query.get('q') ?? ''} />}
    </>
  )
}

function Nodes() {
  const nodes = useLoaded(nodesOf, [])
  const quorum = useLoaded((signal) => call('Cluster', 'describeQuorum', {}, { signal }), [])
  const { canChange } = useRights()
  const [changing, setChanging] = useState<Node>()
  const actions: Column<Node> = {
    title: 'Replicas',
    value: ({ draining }) => (draining ? 1 : 0),
    cell: (node) => (
      <button type="button" class="small" onClick={() => setChanging(node)}>
        {node.draining ? 'Fill again …' : 'Drain …'}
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
      {quorum.value !== undefined && (
        <Table
          label="Controllers"
          columns={controllerColumns(numberOf(quorum.value.leaderId))}
          rows={quorum.value.members}
          keyOf={({ nodeId }) => nodeId}
          empty="There is none."
        />
      )}
      {changing !== undefined && <DrainDialog node={changing} onClose={() => setChanging(undefined)} onDone={nodes.reload} />}
    </>
  )
}

function controllerColumns(leaderId: number): readonly Column<Json<QuorumMember>>[] {
  return [
    { title: 'Node', value: ({ nodeId }) => numberOf(nodeId) },
    { title: 'Address', isWide: true, value: ({ host, port }) => `${host}:${port}` },
    {
      title: 'Role',
      value: ({ nodeId }) => (numberOf(nodeId) === leaderId ? 'leads' : 'follows'),
      cell: ({ nodeId, voter }) => (numberOf(nodeId) === leaderId ? <b>leads</b> : voter ? 'votes' : 'learns'),
    },
    {
      title: 'State',
      value: ({ alive }) => (alive ? 1 : 0),
      cell: ({ alive }) => (alive ? <State mood="good">alive</State> : <State mood="bad">silent</State>),
    },
  ]
}

interface DrainProps {
  readonly node: Node
  readonly onClose: () => void
  readonly onDone: () => void
}

function DrainDialog({ node: { nodeId, draining }, onClose, onDone }: DrainProps) {
  const change = async (): Promise<void> => {
    const action = draining ? 'NODE_ACTION_UNDRAIN' : 'NODE_ACTION_DRAIN'
    checked((await call('Cluster', 'alterNodes', { nodes: [{ nodeId, action }] })).nodes[0])
    onDone()
  }
  return (
    <Dialog
      title={draining ? `Fill node ${nodeId} again` : `Drain node ${nodeId}`}
      action={draining ? 'Fill' : 'Drain'}
      onAction={change}
      onClose={onClose}
    >
      <p>
        {draining
          ? 'It gets replicas again, as topics are created and moved.'
          : 'All its replicas move to other nodes, and it gets no new ones. It goes on serving until they have moved.'}
      </p>
    </Dialog>
  )
}

const MOVES: readonly Column<Json<Reassignment>>[] = [
  { title: 'Topic', isWide: true, value: ({ topic }) => topic, cell: ({ topic }) => <a href={hrefOf(['topics', topic])}>{topic}</a> },
  { title: 'Partition', isNumber: true, value: ({ partition }) => numberOf(partition) },
  { title: 'To', value: ({ adding }) => adding.join(', ') },
  { title: 'From', value: ({ removing }) => removing.join(', ') },
  {
    title: 'Copied',
    isNumber: true,
    value: ({ adding, isr }) => adding.filter((id) => isr.includes(id)).length,
    cell: ({ adding, isr }) => `${adding.filter((id) => isr.includes(id)).length} of ${adding.length}`,
  },
]

function Moves() {
  const { value, error } = useLoaded((signal) => call('Cluster', 'listReassignments', {}, { signal }), [], 2000)
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  return (
    <>
      <Problem error={error} />
      <p>{count(value.partitions.length)} partitions are on the move.</p>
      <Table
        label="Moves"
        columns={MOVES}
        rows={value.partitions}
        keyOf={({ topic, partition }) => `${topic} ${partition}`}
        empty="Every replica is where it shall be."
      />
    </>
  )
}

export const SETTING_COLUMNS: readonly Column<Json<ConfigEntry>>[] = [
  { title: 'Setting', value: ({ key }) => key, cell: ({ key }) => <code>{key}</code> },
  {
    title: 'Value',
    value: ({ value }) => value,
    cell: ({ value, defaultValue }) => (value === defaultValue ? <code>{value || '–'}</code> : <code class="changed">{value || '–'}</code>),
  },
  {
    title: 'Default',
    value: ({ defaultValue }) => defaultValue,
    cell: ({ defaultValue }) => <code class="faint">{defaultValue || '–'}</code>,
  },
  { title: 'From', value: ({ source }) => source },
  { title: 'Meaning', isProse: true, value: ({ text }) => text },
]

function Settings({ node, sought }: { readonly node: string; readonly sought: string }) {
  const { value, error } = useLoaded(
    async (signal) => {
      const resources = [{ scope: 'CONFIG_SCOPE_NODE', name: '' }]
      const target = node === '' ? undefined : Number(node)
      return checked((await call('Cluster', 'describeConfigs', { resources }, { signal, node: target })).resources[0]).entries
    },
    [node],
    0,
  )
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  return (
    <>
      <p class="hint">
        {node === '' ? 'Of the node that you look at.' : `Of node ${node}.`} Changed ones stand out; a node takes a change when it starts
        again.
      </p>
      <Table
        label="Settings"
        columns={SETTING_COLUMNS}
        rows={value.filter(({ key, text }) => matches(`${key} ${text}`, sought))}
        keyOf={({ key }) => key}
        empty={`No setting fits “${sought}”.`}
      />
    </>
  )
}
