/** Administration of the exchanges, queues and bindings of AMQP clients. */
import type { AmqpResource as WireResource } from '../../protocol/gen/tidemark/v1/amqp.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkCall, checkKnown } from '../known-options.ts'
import { stringifyLossless } from '../lossless-json.ts'
import type { AdminCall } from './admin-call.ts'
import type { AmqpResource, AmqpTopology, DeleteAmqpOptions, ListAmqpOptions } from './amqp-types.ts'
import { change } from './changes.ts'
import { argumentError, isObject } from '../arguments.ts'

const QUEUE = { vhost: '/', name: undefined, durable: true, autoDelete: false, arguments: {} }

/** The fields of each kind with their defaults. A field without a default is required. */
export const AMQP_FIELDS: Readonly<Record<AmqpResource['kind'], Readonly<Record<string, unknown>>>> = {
  exchange: { ...QUEUE, type: 'direct', internal: false },
  queue: QUEUE,
  binding: { vhost: '/', source: undefined, destination: undefined, destinationType: 'queue', routingKey: '', arguments: {} },
}

/** Administration of exchanges, AMQP queues and bindings: `tidemark.admin.amqp`. The rules and permissions are those of an AMQP client. */
export class AmqpAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Lists the resources that the caller may describe, except the built-in exchanges. */
  async list(options: ListAmqpOptions = {}): Promise<AmqpTopology> {
    checkKnown(options, { vhost: true, counts: true, signal: true }, 'amqp.list')
    const { vhost, counts = true, signal } = options
    const { resources } = await this.#client.call('listAmqp', { vhost, counts }, { signal })
    const of = (kind: string): unknown => resources.filter((one) => one.kind === kind).map(descriptionOf)
    return { exchanges: of('exchange'), queues: of('queue'), bindings: of('binding') } as AmqpTopology
  }

  /** Creates a resource. `created` is false if an equivalent one exists. Throws `INVALID_REQUEST` if a different one has the name. */
  async declare(resource: AmqpResource, options: AdminCall = {}): Promise<{ readonly created: boolean }> {
    checkCall(options, 'amqp.declare')
    const { created } = await change(this.#client, 'declareAmqp', { resource: wireResource(resource), validateOnly: false }, options)
    return { created }
  }

  /** Deletes a resource with its bindings, and a queue with its messages and topic. Throws `UNKNOWN_AMQP_RESOURCE` if there is none. */
  async delete(resource: AmqpResource, options: DeleteAmqpOptions = {}): Promise<void> {
    checkKnown(options, { ifUnused: true, ifEmpty: true, signal: true }, 'amqp.delete')
    const request = { ...options, resource: wireResource(resource) }
    await change(this.#client, 'deleteAmqp', request, { signal: options.signal, notFound: 'UNKNOWN_AMQP_RESOURCE' })
  }
}

function descriptionOf(resource: WireResource): object {
  const fields = Object.entries(resource).filter(([, value]) => value !== undefined)
  return { ...Object.fromEntries(fields), arguments: JSON.parse(resource.arguments as string) }
}

/** Accepts a listed resource too. Refuses unknown fields, because a misspelled `vhost` would select another queue. */
export function wireResource(resource: AmqpResource): WireResource {
  if (!isObject(resource)) throw argumentError('the resource', resource, 'an object such as { kind, name }')
  const {
    kind,
    topic: _t,
    exclusive: _e,
    consumers: _c,
    ready: _r,
    unacknowledged: _u,
    ...spec
  } = resource as Omit<WireResource, 'arguments'>
  checkKnown<object>(spec, AMQP_FIELDS[resource.kind] ?? spec, `the ${kind}`)
  return { ...spec, kind, arguments: stringifyLossless(resource.arguments) }
}
