/** The topology: the exchanges, and their queues, bindings and consumers. See `docs/internals/exchanges.md`. Pure. */
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { StoredBinding, StoredConsumer, StoredExchange, StoredQueue, TopologyRecord } from '../../protocol/gen/tidemark/v1/topology.ts'
import { invariant } from '../../runtime/invariant.ts'
import { SharedMap } from './shared-map.ts'

export type TopologyEntry = NonNullable<TopologyRecord['entry']>

/** Has no empty groups. */
type Grouped<Value> = SharedMap<SharedMap<Value>>

/** The maps are keyed by resource name. */
export interface Topology {
  readonly exchanges: SharedMap<StoredExchange>
  readonly queues: SharedMap<StoredQueue>
  readonly bindingsFrom: Grouped<StoredBinding>
  /** A queue and an exchange with the same name share a group. */
  readonly bindingsTo: Grouped<StoredBinding>
  readonly consumers: Grouped<StoredConsumer>
  /** The estimated memory of all entries. */
  readonly bytes: number
}

const NONE = SharedMap.empty<never>()

export const EMPTY_TOPOLOGY: Topology = { exchanges: NONE, queues: NONE, bindingsFrom: NONE, bindingsTo: NONE, consumers: NONE, bytes: 0 }

export function topologyRecord(entry: TopologyEntry, removed = false): MetadataRecord {
  return { record: { $case: 'topology', value: { entry, removed } } }
}

/** Returns the stored entry that has the key of the given one. */
export function findEntry(topology: Topology, { $case, value }: TopologyEntry): TopologyEntry['value'] | undefined {
  if ($case === 'binding') return topology.bindingsFrom.get(value.source)?.get(bindingKey(value))
  if ($case === 'consumer') return topology.consumers.get(value.queue)?.get(value.id)
  return ($case === 'queue' ? topology.queues : topology.exchanges).get(value.resource)
}

export function applyTopology(topology: Topology, { entry, removed }: TopologyRecord): Topology {
  invariant(entry !== undefined, 'every topology entry has a type known to this version; this one was written by a newer version')
  const put = <Value>(map: SharedMap<Value>, key: string, value: Value, isRemoved = removed): SharedMap<Value> =>
    isRemoved ? map.with([key], []) : map.with([], [[key, value]])
  const putIn = <Value>(groups: Grouped<Value>, name: string, key: string, value: Value): Grouped<Value> => {
    const group = put<Value>(groups.get(name) ?? NONE, key, value)
    return put(groups, name, group, group.size === 0)
  }
  const { $case, value } = entry
  const next = { ...topology, bytes: topology.bytes - bytesOf(findEntry(topology, entry)) + (removed ? 0 : bytesOf(value)) }
  if ($case === 'exchange') next.exchanges = put(next.exchanges, value.resource, value)
  else if ($case === 'queue') next.queues = put(next.queues, value.resource, value)
  else if ($case === 'consumer') next.consumers = putIn(next.consumers, value.queue, value.id, value)
  else {
    const key = bindingKey(value)
    next.bindingsFrom = putIn(next.bindingsFrom, value.source, key, value)
    next.bindingsTo = putIn(next.bindingsTo, value.destination, key, value)
  }
  return next
}

export function* topologyRecords({ exchanges, queues, bindingsFrom, consumers }: Topology): Generator<MetadataRecord> {
  for (const value of sorted(exchanges)) yield topologyRecord({ $case: 'exchange', value })
  for (const value of sorted(queues)) yield topologyRecord({ $case: 'queue', value })
  for (const value of sorted(bindingsFrom).flatMap(sorted)) yield topologyRecord({ $case: 'binding', value })
  for (const value of sorted(consumers).flatMap(sorted)) yield topologyRecord({ $case: 'consumer', value })
}

/** False for the entries that end with a node: consumers, temporary queues and their bindings. */
export function isRestorable({ queues }: Topology, { entry }: TopologyRecord): boolean {
  if (entry?.$case === 'binding') return entry.value.toExchange || queues.get(entry.value.destination)?.node === undefined
  return entry?.$case === 'exchange' || (entry?.$case === 'queue' && entry.value.node === undefined)
}

function bindingKey(binding: StoredBinding): string {
  return [binding.source, binding.destination, binding.toExchange, binding.arguments.toString('base64'), binding.routingKey].join(' ')
}

function bytesOf(value: TopologyEntry['value'] | undefined): number {
  return value === undefined ? 0 : 1024 + ('arguments' in value ? 4 * value.arguments.length : 0)
}

function sorted<Value>(map: SharedMap<Value>): Value[] {
  return [...map].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, value]) => value)
}
