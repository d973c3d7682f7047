/** Declares and deletes exchanges and bindings. Repeating a declaration writes nothing. */
import { findEntry } from '../../../controller/metadata/topology.ts'
import {
  checkArguments,
  checkSame,
  checkSameArguments,
  DELAYED_TYPE,
  EXCHANGE_RULES,
  EXCHANGE_TYPES,
  invalidArgument,
  MATCH_RULE,
  withoutUnknown,
} from '../arguments.ts'
import { argumentsOf, storedArguments } from '../fields.ts'
import { bindingText } from '../operations/argument-text.ts'
import { textOf } from '../operations/text-fields.ts'
import { resourceOf } from '../names.ts'
import { ExchangeError } from '../operations/exchange-error.ts'
import { routingTypeOf } from '../routing.ts'
import type { BindingDeclaration, ExchangeDeclaration } from '../session-types.ts'
import type { Scope } from './scope.ts'

export async function declareExchange(scope: Scope, declaration: ExchangeDeclaration): Promise<void> {
  const { name, type, passive, durable, autoDelete, internal, arguments: table } = declaration
  if (passive) return void scope.exchange('describe', name)
  const title = scope.title('exchange', name)
  if (!EXCHANGE_TYPES.includes(type) && type !== DELAYED_TYPE)
    throw new ExchangeError('PRECONDITION_FAILED', `unknown exchange type '${type}'`)
  if (type === DELAYED_TYPE && !table.has('x-delayed-type')) throw invalidArgument(title, 'x-delayed-type', 'it is required')
  checkArguments(title, EXCHANGE_RULES, table)
  if (scope.findExchange('describe', name) === undefined) {
    scope.checkNotReserved('exchange', name)
    const resource = scope.authorize('create', name)
    const alternate = textOf(table.get('alternate-exchange'))
    if (alternate !== undefined) scope.authorize('read', name)
    if (alternate) scope.authorize('write', alternate)
    const stored = storedArguments(withoutUnknown(EXCHANGE_RULES, table))
    const value = { resource, virtualHost: scope.virtualHost, name, type, durable, autoDelete, internal, arguments: stored }
    await scope.audit({ action: 'create', type: 'exchange', name: resource, details: type }, () =>
      scope.node.topology.add({ $case: 'exchange', value }),
    )
  }
  const current = scope.exchange('describe', name)
  checkSame(title, 'type', type, current.type)
  checkSame(title, 'durable', durable, current.durable)
  checkSame(title, 'auto_delete', autoDelete, current.autoDelete)
  checkSame(title, 'internal', internal, current.internal)
  checkSameArguments(title, EXCHANGE_RULES, table, argumentsOf(current))
  await scope.node.topology.propagate()
}

export async function deleteExchange(scope: Scope, name: string, ifUnused: boolean): Promise<void> {
  scope.findExchange('delete', name)
  scope.checkNotReserved('exchange', name)
  const value = scope.broker.view.image.topology.exchanges.get(resourceOf(scope.virtualHost, name))
  if (value === undefined) return
  await scope.audit({ action: 'delete', type: 'exchange', name: value.resource }, () =>
    scope.node.topology.remove({ $case: 'exchange', value }, ifUnused),
  )
}

/** As in RabbitMQ, a binding needs `read` on its source and `write` on its destination. */
export async function changeBinding(scope: Scope, binding: BindingDeclaration, action: 'bind' | 'unbind'): Promise<void> {
  const { topology } = scope.node
  const toExchange = binding.destinationType === 'exchange'
  const hasSource = scope.findExchange('read', binding.source) !== undefined
  if (toExchange) scope.findExchange('write', binding.destination)
  else if (hasSource) scope.findQueue('write', binding.destination)
  else scope.authorize('write', binding.destination)
  if (action === 'bind') checkBinding(scope, binding)
  const source = resourceOf(scope.virtualHost, binding.source)
  const destination = resourceOf(scope.virtualHost, binding.destination)
  const value = { source, destination, toExchange, routingKey: binding.routingKey, arguments: storedArguments(binding.arguments) }
  const entry = { $case: 'binding', value } as const
  const exists = findEntry(scope.broker.view.image.topology, entry) !== undefined
  // Another client's identical change may still be on its way to the other nodes.
  if (exists === (action === 'bind')) {
    await topology.propagate()
    if (exists) await topology.awaitStaleLeases(entry)
    return
  }
  const change = { action, type: 'exchange', name: source, details: bindingText({ ...binding, destination }) }
  await scope.audit(change, () => (exists ? topology.remove(entry) : topology.add(entry)))
}

function checkBinding(scope: Scope, { source, destination, destinationType, routingKey, arguments: table }: BindingDeclaration): void {
  const exchange = scope.exchange('read', source)
  scope[destinationType]('write', destination)
  if (!routingKey.isWellFormed()) throw new ExchangeError('PRECONDITION_FAILED', 'the routing key of a binding must be UTF-8')
  const match = table.get('x-match')
  if (routingTypeOf(exchange) === 'headers' && match !== undefined && !MATCH_RULE.accepts(match))
    throw invalidArgument(`a binding of ${scope.title('exchange', source)}`, 'x-match', `expected ${MATCH_RULE.expected}`)
}
