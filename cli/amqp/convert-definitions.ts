/** Converts RabbitMQ's definitions to the `amqp` section of a configuration, and describes what is lost. Pure. */
import { destinationOf, idOf, specOf } from '../../client/admin/declarative/amqp-specs.ts'
import type { AmqpConfiguration, AmqpResource } from '../../client/index.ts'
import { plural } from '../terminal/arguments.ts'
import type { Definitions } from './definitions.ts'
import { foreignKeyOf, matchingPolicies, POLICY_KEYS, type Policy, type PolicyTarget, withPolicies } from './policies.ts'
import { titleOf } from './titles.ts'

type Named = Definitions['exchanges' | 'queues'][number]

const EXCHANGE_TYPES = ['direct', 'fanout', 'topic', 'headers', 'x-delayed-message']
const BUILT_IN = /^(amq\.(direct|fanout|topic|headers|match))?$/

/** The `x-` arguments that a node accepts. A test compares them with the node's rules. */
export const SUPPORTED_ARGUMENTS: Readonly<Record<Named['kind'], readonly string[]>> = {
  exchange: ['x-delayed-type', 'x-operator-arguments'],
  queue: [
    ...POLICY_KEYS.quorum_queues,
    ...'max-priority single-active-consumer operator-arguments quorum-initial-group-size ha-policy'.split(' '),
    ...'queue-type queue-mode queue-version queue-leader-locator queue-master-locator'.split(' '),
  ].map((name) => `x-${name}`),
}

/** The queue arguments that a node refuses, whereas it ignores an application's other unknown ones. The same test compares them. */
export const REFUSED_ARGUMENTS: readonly string[] = [
  ...'max-length-bytes consumer-timeout delayed-retry-type message-deduplication'.split(' '),
  ...'max-age stream-max-segment-size-bytes'.split(' '),
].map((name) => `x-${name}`)

export function convertDefinitions(definitions: Definitions): { readonly amqp: AmqpConfiguration; readonly omitted: readonly string[] } {
  const conversion = new Conversion(definitions.policies)
  const exchanges = definitions.exchanges.filter(({ name }) => !BUILT_IN.test(name)).flatMap((one) => conversion.convert(one) ?? [])
  const queues = definitions.queues.flatMap((one) => conversion.convert(one) ?? [])
  const imported = new Set([...exchanges, ...queues].map(idOf))
  const hasExchange = (vhost: string, name: string): boolean => BUILT_IN.test(name) || imported.has(idOf({ kind: 'exchange', vhost, name }))
  // Every queue has an implicit binding from the default exchange.
  const bindings = definitions.bindings
    .filter(({ source }) => source !== '')
    .filter((binding) => {
      const { vhost, source, destination, destinationType } = binding
      const hasDestination = destinationType === 'queue' ? imported.has(destinationOf(binding)) : hasExchange(vhost, destination)
      if (hasDestination && hasExchange(vhost, source)) return true
      conversion.omitted.push(`${titleOf(binding)}: its ${hasDestination ? 'source' : 'destination'} is omitted or missing from the file`)
      return false
    })
  const unlimited = queues.filter(({ arguments: table }) => table['x-queue-type'] === 'quorum' && !('x-delivery-limit' in table)).length
  if (unlimited > 0)
    conversion.omitted.push(
      `RabbitMQ 4's default delivery limit of ${plural(unlimited, 'quorum queue')}: to keep it, set delivery-limit in a policy`,
    )
  // Bindings that differ only in the width of an integer are equal in JSON.
  const specs = (resources: readonly AmqpResource[]): unknown => [
    ...new Map(resources.map((one) => [JSON.stringify(one), specOf(one)])).values(),
  ]
  return {
    amqp: { exchanges: specs(exchanges), queues: specs(queues), bindings: specs(bindings) } as AmqpConfiguration,
    omitted: [...new Set(conversion.omitted), ...conversion.policyOmissions(), ...definitions.omitted],
  }
}

class Conversion {
  readonly omitted: string[] = []
  /** The operator policies, which take precedence, and the others. */
  readonly #layers: readonly (readonly Policy[])[]
  readonly #matchCounts = new Map<Policy, number>()

  constructor(policies: readonly Policy[]) {
    this.#layers = [true, false].map((layer) => policies.filter(({ isOperator }) => isOperator === layer))
  }

  convert(resource: Named): Named | undefined {
    const obstacle = obstacleOf(resource)
    if (obstacle !== undefined) return void this.omitted.push(`${titleOf(resource)}: ${obstacle}`)
    const isQuorum = resource.arguments['x-queue-type'] === 'quorum'
    const table = this.#withPolicies(resource, resource.kind === 'exchange' ? 'exchanges' : isQuorum ? 'quorum_queues' : 'classic_queues')
    if (!isQuorum) delete table['x-queue-type']
    if (!('x-dead-letter-exchange' in table)) delete table['x-dead-letter-routing-key']
    const omit = (name: string, effect: string): void => {
      const isRefused = resource.kind === 'queue' && (name === 'x-overflow' || REFUSED_ARGUMENTS.includes(name))
      const advice = isRefused && name in resource.arguments ? '; an application that still declares it fails' : ''
      this.omitted.push(`${name}=${JSON.stringify(table[name])} of ${titleOf(resource)}: ${effect}${advice}`)
      delete table[name]
    }
    for (const name of Object.keys(table))
      if (name.startsWith('x-') && !SUPPORTED_ARGUMENTS[resource.kind].includes(name)) omit(name, 'not supported')
    if (table['x-overflow'] === 'reject-publish-dlx') {
      omit('x-overflow', 'replaced by reject-publish')
      table['x-overflow'] = 'reject-publish'
    }
    // The file does not show whether the application has declared the queue type, or RabbitMQ has added its default.
    const exempt = Object.keys(table).filter((name) => name === 'x-queue-type' || table[name] !== resource.arguments[name])
    return { ...resource, arguments: { ...table, ...(exempt.length > 0 && { 'x-operator-arguments': exempt.sort() }) } }
  }

  *policyOmissions(): Generator<string> {
    const supported = Object.values(POLICY_KEYS).flat()
    for (const policy of this.#layers.flat()) {
      const keys = Object.keys(policy.definition).sort()
      for (const key of keys.filter((one) => !supported.includes(one)))
        yield `${key}=${JSON.stringify(policy.definition[key])} of ${policy.title}: not supported`
      const copied = keys.filter((one) => supported.includes(one)).join(', ')
      const targets = plural(this.#matchCounts.get(policy) ?? 0, 'imported queue or exchange', 'imported queues or exchanges')
      if (copied !== '') yield `${policy.title} for later declarations: its settings (${copied}) were applied only to ${targets}`
    }
  }

  #withPolicies(resource: Named, target: PolicyTarget): Record<string, unknown> {
    const applied: Policy[] = []
    for (const layer of this.#layers) {
      const [policy, ...others] = matchingPolicies(layer, target, resource.vhost, resource.name).filter((one) => {
        const key = foreignKeyOf(one, target)
        if (key !== undefined) this.omitted.push(`${one.title} for ${target.replace('_', ' ')}: RabbitMQ also skips it, because of ${key}`)
        return key === undefined
      })
      if (policy === undefined) continue
      for (const { title } of others.filter(({ priority }) => priority === policy.priority))
        this.omitted.push(`${title} for ${titleOf(resource)}: ${policy.title} has the same priority, and was used`)
      if (POLICY_KEYS[target].some((key) => key in policy.definition))
        this.#matchCounts.set(policy, (this.#matchCounts.get(policy) ?? 0) + 1)
      applied.push(policy)
    }
    return withPolicies(resource.arguments, target, applied)
  }
}

/** Why the resource cannot be imported at all. */
function obstacleOf(resource: Named): string | undefined {
  if (resource.name.startsWith('amq.')) return 'the prefix amq. is reserved'
  if (resource.kind === 'queue' && !resource.durable) return 'it is not durable, so its application must declare it'
  const [type, types] =
    resource.kind === 'queue'
      ? [resource.arguments['x-queue-type'], ['classic', 'quorum']]
      : [resource.arguments['x-delayed-type'] ?? resource.type, EXCHANGE_TYPES]
  return types.includes(type as string) ? undefined : `the type ${JSON.stringify(type)} is not supported`
}
