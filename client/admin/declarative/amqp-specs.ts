/** Reads and exports the `amqp` section. */
import type { ClusterClient } from '../../cluster-client.ts'
import { stringifyLossless } from '../../lossless-json.ts'
import type { AdminCall } from '../admin-call.ts'
import { AMQP_FIELDS, AmqpAdmin } from '../amqp-admin.ts'
import type { AmqpConfiguration, AmqpResource, AmqpTopology } from '../amqp-types.ts'
import type { Field } from './field.ts'

export interface DesiredAmqp {
  readonly field: Field
  readonly resource: Required<AmqpResource>
}

export function readAmqp(section: Field): DesiredAmqp[] {
  section.hasFields(['exchanges', 'queues', 'bindings'])
  const ids = new Set<string>()
  return Object.entries(AMQP_FIELDS).flatMap(([kind, defaults]) =>
    section
      .get(`${kind}s`)
      .items()
      .flatMap((field) => {
        const problemCount = field.problems.length
        if (!field.hasFields(Object.keys(defaults))) return []
        const values = Object.entries(defaults).map(([key, fallback]) => [key, read(field.get(key), fallback) ?? fallback])
        if (field.problems.length > problemCount) return []
        const resource = { kind, ...Object.fromEntries(values) } as Required<AmqpResource>
        if (ids.has(idOf(resource))) return field.fail(`the ${kind} is listed twice`) ?? []
        ids.add(idOf(resource))
        return { field, resource }
      }),
  )
}

function read(field: Field, fallback: unknown): unknown {
  if (typeof fallback === 'boolean') return field.boolean()
  if (typeof fallback !== 'object') return (fallback === undefined ? field.required() : field).text()
  // Sorts the arguments and normalizes their numbers, as a node does.
  const entries = field.entries().sort(([a], [b]) => (a < b ? -1 : 1))
  return field.attempt(() => JSON.parse(stringifyLossless(Object.fromEntries(entries.map(([name, { value }]) => [name, value])))))
}

/** The declared fields that differ from their defaults. */
export function specOf(resource: AmqpResource): Record<string, unknown> {
  const entries = Object.entries(AMQP_FIELDS[resource.kind]).flatMap(([key, fallback]) => {
    const value: unknown = Reflect.get(resource, key)
    return JSON.stringify(value) === JSON.stringify(fallback) ? [] : [[key, value]]
  })
  return Object.fromEntries(entries)
}

export function idOf(resource: AmqpResource): string {
  return JSON.stringify(resource.kind === 'binding' ? specOf(resource) : [resource.kind, resource.vhost, resource.name])
}

export function destinationOf({ destinationType, vhost, destination }: AmqpTopology['bindings'][number]): string {
  return idOf({ kind: destinationType, vhost, name: destination })
}

export function currentTopology(client: ClusterClient, call: AdminCall): Promise<AmqpTopology> {
  return new AmqpAdmin(client).list({ ...call, counts: false })
}

/** Such a name is reserved, so no configuration can declare it. */
export function isServerNamed({ name }: { readonly name: string }): boolean {
  return name.startsWith('amq.')
}

/** Omits the temporary and server-named queues and their bindings, which belong to running applications. */
export function amqpSpec(topology: AmqpTopology): AmqpConfiguration {
  const temporary = new Set(topology.queues.filter((queue) => queue.topic === undefined || isServerNamed(queue)).map(idOf))
  const sections = (Object.entries(topology) as [string, Required<AmqpResource>[]][]).flatMap(([name, resources]) => {
    const kept = resources.filter((one) => !temporary.has(one.kind === 'binding' ? destinationOf(one) : idOf(one)))
    return kept.length === 0 ? [] : [[name, kept.map(specOf)]]
  })
  return Object.fromEntries(sections)
}
