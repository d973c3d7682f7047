/** Lists the topology from the metadata. `apply` and `export` call this in every cluster, so it does not load the engine. */
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { consumersOf, findExchange, findQueue } from '../../../controller/metadata/topology-lookup.ts'
import type { AmqpResource, ListAmqpRequest, ListAmqpResponse } from '../../../protocol/gen/tidemark/v1/amqp.ts'
import type { StoredBinding, StoredExchange, StoredQueue } from '../../../protocol/gen/tidemark/v1/topology.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import { argumentsOf } from '../fields.ts'
import { virtualHostOf } from '../names.ts'
import { argumentText } from './argument-text.ts'
import { countMessages } from './count-messages.ts'
import { formatArguments } from './json-arguments.ts'
import type { NodeCallDeps } from './node-calls.ts'

export async function listTopology({ access }: RequestContext, broker: NodeCallDeps, request: ListAmqpRequest): Promise<ListAmqpResponse> {
  broker.checkServing()
  await broker.catchUp.sync()
  const { image } = broker.view
  const isVisible = visibleTo(access)
  const isSelected = (vhost: string | undefined): boolean => request.vhost === undefined || request.vhost === vhost
  const isListed = ({ resource, virtualHost }: StoredExchange | StoredQueue): boolean => isSelected(virtualHost) && isVisible(resource)
  const stored = [...image.topology.queues.values()].filter((queue) => isListed(queue) && findQueue(image, queue.resource) !== undefined)
  const counts = request.counts && stored.length > 0 ? await countMessages(broker, stored) : undefined
  const queues = stored.map((queue) => ({
    ...describe('queue', queue, request),
    topic: queue.node === undefined ? queue.resource : undefined,
    exclusive: queue.session !== '',
    consumers: consumersOf(image, queue.resource).length,
    ready: counts?.get(queue.resource)?.ready,
    unacknowledged: counts?.get(queue.resource)?.unacknowledged,
  }))
  const exchanges = [...image.topology.exchanges.values()]
    .filter(isListed)
    .map((exchange) => ({ ...describe('exchange', exchange, request), type: exchange.type, internal: exchange.internal }))
  const bindings = [...image.topology.bindingsFrom.values()]
    .flatMap((group) => [...group.values()])
    .filter(({ source, destination }) => isVisible(source) && isVisible(destination))
    .flatMap((binding) => describeBinding(image, binding, request) ?? [])
    .filter(({ vhost }) => isSelected(vhost))
  return { resources: [exchanges, queues, bindings].flatMap(sorted) }
}

function describe(kind: string, stored: StoredExchange | StoredQueue, request: ListAmqpRequest): AmqpResource {
  const { virtualHost: vhost, name, durable, autoDelete } = stored
  return { kind, vhost, name, durable, autoDelete, ...describeArguments(stored, request) }
}

function describeBinding(image: MetadataImage, binding: StoredBinding, request: ListAmqpRequest): AmqpResource | undefined {
  const source = findExchange(image, binding.source)
  const destination = (binding.toExchange ? findExchange : findQueue)(image, binding.destination)
  if (source === undefined || destination === undefined) return undefined
  return {
    kind: 'binding',
    vhost: image.topology.exchanges.get(binding.source)?.virtualHost ?? virtualHostOf(binding.source),
    source: source.name,
    destination: destination.name,
    destinationType: binding.toExchange ? 'exchange' : 'queue',
    routingKey: binding.routingKey,
    ...describeArguments(binding, request),
  }
}

function describeArguments(stored: { readonly arguments: Buffer }, { texts }: ListAmqpRequest): Partial<AmqpResource> {
  const table = argumentsOf(stored)
  return { arguments: formatArguments(table), ...(texts === true && { argumentsText: argumentText(table) }) }
}

/** Also merges the bindings that differ only in the width of an integer. */
function sorted(resources: readonly AmqpResource[]): AmqpResource[] {
  const keyed = new Map(resources.map((one) => [JSON.stringify(Object.values(one)), one]))
  return [...keyed].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, one]) => one)
}
