/** Decides a change to the topology, including the automatic deletions that follow from it. Every change is idempotent. Pure. */
import type { AlterTopologyResponse, TopologyChange, TopologyResult } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { RequestOf } from '../requests/requests.ts'
import type { StoredBinding, StoredConsumer, StoredQueue } from '../../protocol/gen/tidemark/v1/topology.ts'
import { applyBatch } from './apply.ts'
import type { Decision } from './decision.ts'
import type { MetadataImage } from './image.ts'
import { refusal } from './named-resources.ts'
import { deleteTopics } from './topics.ts'
import { applyTopology, findEntry, type TopologyEntry, topologyRecord } from './topology.ts'
import { consumersOf, findExchange, findQueue, queueTopicProblem } from './topology-lookup.ts'

type Refusal = TopologyResult | undefined
type ChangeOptions = Partial<Omit<TopologyChange, 'record'>>

export function alterTopology(image: MetadataImage, { changes }: RequestOf<'alterTopology'>): Decision<AlterTopologyResponse> {
  const draft = new TopologyDraft(image)
  const results = changes.map(({ record, ...options }) => {
    if (record?.entry === undefined) throw refusal('INVALID_REQUEST', 'a change has no topology entry')
    return (record.removed ? draft.remove(record.entry, options) : draft.add(record.entry, options)) ?? { refusal: '', reason: '' }
  })
  return { records: draft.records, response: { results } }
}

class TopologyDraft {
  readonly records: MetadataRecord[] = []
  #image: MetadataImage

  constructor(image: MetadataImage) {
    this.#image = image
  }

  add(entry: TopologyEntry, { ifUnchanged }: ChangeOptions): Refusal {
    if (entry.$case === 'queue' && ifUnchanged) this.#setDeletionCondition(entry.value)
    else if (entry.$case === 'queue') return this.#addQueue(entry.value)
    else if (entry.$case === 'binding') return this.#addBinding(entry.value)
    else if (findEntry(this.#image.topology, entry) !== undefined) return undefined
    else if (entry.$case === 'consumer') return this.#addConsumer(entry.value)
    else this.#write(entry)
    return undefined
  }

  remove(entry: TopologyEntry, { ifUnused, ifUnchanged, finalUploads }: ChangeOptions = {}): Refusal {
    const { $case, value } = entry
    const { queues, bindingsFrom } = this.#image.topology
    if ($case === 'queue' && queues.get(value.resource)?.id !== value.id) return undefined
    if ($case === 'queue' && ifUnchanged && queues.get(value.resource)?.revision !== value.revision)
      return {
        refusal: 'PRECONDITION_FAILED',
        reason: `queue '${value.name}' in vhost '${value.virtualHost}' was used during its deletion`,
      }
    if (ifUnused && ($case === 'queue' || $case === 'exchange')) {
      const isUsed = $case === 'queue' ? consumersOf(this.#image, value.resource).length > 0 : bindingsFrom.has(value.resource)
      if (isUsed) return { refusal: 'PRECONDITION_FAILED', reason: `${$case} '${value.name}' in vhost '${value.virtualHost}' in use` }
    }
    // The list grows during the loop. Recursion could overflow the stack on a long chain of exchanges.
    const removals = [entry]
    for (const next of removals) {
      if (findEntry(this.#image.topology, next) === undefined) continue
      this.#write(next, true)
      this.#removeDependents(next, removals, finalUploads)
    }
    return undefined
  }

  #addQueue(value: StoredQueue): Refusal {
    // The topic may have changed since the declaring node checked it.
    const topic = this.#image.topics.get(value.resource)
    const reason = topic?.topicId === value.id ? queueTopicProblem(topic) : undefined
    if (reason !== undefined) return { refusal: 'PRECONDITION_FAILED', reason }
    const stored = this.#image.topology.queues.get(value.resource)
    if (stored === undefined || findQueue(this.#image, value.resource) === undefined) {
      if (stored !== undefined) this.remove({ $case: 'queue', value: stored })
      this.#write({ $case: 'queue', value })
    } else if (replacesOwner(value, stored))
      this.#write({ $case: 'queue', value: { ...stored, owner: value.owner, ownerHost: value.ownerHost } })
    return undefined
  }

  #setDeletionCondition({ resource, id, revision, deletionCondition }: StoredQueue): void {
    const stored = this.#image.topology.queues.get(resource)
    if (stored?.id === id && stored.revision === revision)
      this.#write({ $case: 'queue', value: { ...stored, deletionCondition, revision: (revision ?? 0) + 1 } })
  }

  #addBinding(value: StoredBinding): Refusal {
    const { source, destination, toExchange } = value
    if (findExchange(this.#image, source) === undefined) return deleted(source)
    if ((toExchange ? findExchange : findQueue)(this.#image, destination) === undefined) return deleted(destination)
    if (findEntry(this.#image.topology, { $case: 'binding', value }) === undefined) this.#write({ $case: 'binding', value })
    return undefined
  }

  #addConsumer(value: StoredConsumer): Refusal {
    const queue = findQueue(this.#image, value.queue)
    if (queue === undefined) return deleted(value.queue)
    const others = consumersOf(this.#image, value.queue)
    if (others.some(({ exclusive }) => exclusive || value.exclusive))
      return { refusal: 'ACCESS_REFUSED', reason: `queue '${queue.name}' in vhost '${queue.virtualHost}' in exclusive use` }
    if (queue.deletionCondition === 'expired') this.#setDeletionCondition({ ...queue, deletionCondition: undefined })
    this.#write({ $case: 'consumer', value: { ...value, rank: others.reduce((max, { rank }) => Math.max(max, rank), 0) + 1 } })
    return undefined
  }

  #removeDependents({ $case, value }: TopologyEntry, removals: TopologyEntry[], finalUploads: ChangeOptions['finalUploads']): void {
    const { exchanges, queues, bindingsFrom, bindingsTo, consumers } = this.#image.topology
    if ($case === 'consumer') {
      const queue = queues.get(value.queue)
      // The consumer's node deletes a durable queue, because only it knows whether a failure has ended the consumer.
      if (queue?.autoDelete === true && queue.node !== undefined && !consumers.has(value.queue))
        removals.push({ $case: 'queue', value: queue })
      return
    }
    if ($case === 'binding') {
      const source = exchanges.get(value.source)
      if (source?.autoDelete === true && !bindingsFrom.has(value.source)) removals.push({ $case: 'exchange', value: source })
      return
    }
    for (const binding of bindingsTo.get(value.resource)?.values() ?? [])
      if (binding.toExchange === ($case === 'exchange')) removals.push({ $case: 'binding', value: binding })
    if ($case === 'exchange') {
      for (const binding of bindingsFrom.get(value.resource)?.values() ?? []) removals.push({ $case: 'binding', value: binding })
      return
    }
    for (const consumer of consumers.get(value.resource)?.values() ?? []) removals.push({ $case: 'consumer', value: consumer })
    if (this.#image.topics.get(value.resource)?.topicId !== value.id) return
    const records = [...deleteTopics(this.#image, { names: [value.resource], finalUploads }).records]
    this.records.push(...records)
    this.#image = applyBatch(this.#image, this.#image.version, { records }).image
  }

  #write(entry: TopologyEntry, removed = false): void {
    this.records.push(topologyRecord(entry, removed))
    this.#image = { ...this.#image, topology: applyTopology(this.#image.topology, { entry, removed }) }
  }
}

/** A concurrent declaration with other arguments must not lend its permissions to the stored dead-letter exchange. */
function replacesOwner(value: StoredQueue, { id, owner, ownerHost, arguments: table }: StoredQueue): boolean {
  return value.id === id && value.arguments.equals(table) && (value.owner !== owner || value.ownerHost !== ownerHost)
}

function deleted(resource: string): Refusal {
  return { refusal: 'NOT_FOUND', reason: `${resource} was deleted by a concurrent request` }
}
