/** Declares and deletes resources for the admin API. It calls the functions of a session, so validation, ACLs and auditing are the same. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { AmqpResource, DeclareAmqpRequest, DeclareAmqpResponse, DeleteAmqpRequest } from '../../../protocol/gen/tidemark/v1/amqp.ts'
import type { Change } from '../../access/audit/audited.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { checkKnownArguments, checkSameArguments, EXCHANGE_RULES, OPERATOR_ARGUMENTS, QUEUE_RULES } from '../arguments.ts'
import type { Exchanges } from '../exchanges.ts'
import { argumentsOf, storedArguments } from '../fields.ts'
import { resourceOf } from '../names.ts'
import { changeBinding, declareExchange, deleteExchange } from '../session/declare-exchanges.ts'
import { declareQueue, deleteQueue } from '../session/declare-queues.ts'
import { Flow } from '../session/flow.ts'
import { Scope } from '../session/scope.ts'
import type { BindingDeclaration, ExchangeDeclaration, QueueDeclaration } from '../session-types.ts'
import { TOPIC_SETTINGS } from '../stores/durable-store.ts'
import { ExchangeError } from './exchange-error.ts'
import { SHORT_STRING_BYTES_MAX } from './field-codec.ts'
import { formatArguments, parseArguments } from './json-arguments.ts'
import { checkAvailable } from './open-session.ts'

interface ChangeDeps {
  readonly exchanges: Exchanges
}

interface Declaration extends BindingDeclaration, ExchangeDeclaration, QueueDeclaration {
  readonly kind: 'exchange' | 'queue' | 'binding'
  readonly vhost: string
}

class DryRunEnd extends Error {}

/** A session makes each change through `audit`, after its checks. A dry run ends there. */
class AdminScope extends Scope {
  isDryRun = false
  action: Change['action'] | undefined

  override audit(change: Change, apply: () => Promise<void>): Promise<void> {
    this.action = change.action
    return this.isDryRun ? Promise.reject(new DryRunEnd()) : super.audit(change, apply)
  }
}

export async function declareResource(
  context: RequestContext,
  broker: ChangeDeps,
  request: DeclareAmqpRequest,
): Promise<DeclareAmqpResponse> {
  const declaration = declarationOf(request.resource)
  const { kind, vhost, name, durable } = declaration
  // Version 0.4.0 accepted this virtual host, so its resources can still be deleted.
  if (vhost === '') throw invalidRequest(`the ${kind} needs a vhost`)
  const action = await run(context, broker, vhost, async (scope) => {
    scope.isDryRun = request.validateOnly
    if (kind === 'binding') return changeBindings(scope, declaration, 'bind')
    if (kind === 'queue') scope.checkNotReserved(kind, name)
    const [title, rules] = [scope.title(kind, name), kind === 'queue' ? QUEUE_RULES : EXCHANGE_RULES]
    // Unlike an application, an operator must learn that a name or a value has no effect.
    checkKnownArguments(title, rules, declaration.arguments)
    await (kind === 'queue' ? declareQueue : declareExchange)(scope, declaration)
    const current = new Map(argumentsOf(kind === 'queue' ? scope.queue('describe', name).stored : scope.exchange('describe', name)))
    current.delete(OPERATOR_ARGUMENTS)
    checkSameArguments(title, rules, declaration.arguments, current)
  })
  const created = action === 'create' || action === 'bind'
  if (kind !== 'queue' || !durable) return { created, topicSettings: [] }
  return { created, topic: resourceOf(vhost, name), topicSettings: Object.entries(TOPIC_SETTINGS).map((pair) => pair.join('=')) }
}

export async function deleteResource(context: RequestContext, broker: ChangeDeps, request: DeleteAmqpRequest): Promise<object> {
  const { ifUnused = false, ifEmpty = false } = request
  const declaration = declarationOf(request.resource)
  const { kind, vhost, name, source, destinationType, destination } = declaration
  const action = await run(context, broker, vhost, (scope) => {
    if (kind === 'binding') return changeBindings(scope, declaration, 'unbind')
    return kind === 'queue' ? deleteQueue(scope, name, ifUnused, ifEmpty) : deleteExchange(scope, name, ifUnused)
  })
  if (action !== undefined) return {}
  const subject =
    kind === 'binding' ? `from '${source}' to ${destinationType} '${destination}' with this routing key and these arguments` : `'${name}'`
  throw new TidemarkError('UNKNOWN_AMQP_RESOURCE', `no ${kind} ${subject} in vhost '${vhost}'`)
}

/** The width of an integer is part of a binding's identity, but JSON has none. The change therefore applies to every stored width. */
async function changeBindings(scope: Scope, binding: Declaration, action: 'bind' | 'unbind'): Promise<void> {
  const [source, toExchange] = [resourceOf(binding.vhost, binding.source), binding.destinationType === 'exchange']
  const json = formatArguments(argumentsOf({ arguments: storedArguments(binding.arguments) }))
  const tables = [...(scope.broker.view.image.topology.bindingsTo.get(resourceOf(binding.vhost, binding.destination))?.values() ?? [])]
    .filter((stored) => stored.source === source && stored.toExchange === toExchange && stored.routingKey === binding.routingKey)
    .map(argumentsOf)
    .filter((table) => formatArguments(table) === json)
  for (const table of tables.length > 0 ? tables : [binding.arguments]) await changeBinding(scope, { ...binding, arguments: table }, action)
}

/** Returns the action of the change, or undefined if there was nothing to change. */
async function run(
  context: RequestContext,
  { exchanges: node }: ChangeDeps,
  vhost: string,
  work: (scope: AdminScope) => Promise<unknown>,
): Promise<AdminScope['action']> {
  checkAvailable(node)
  const scope = new AdminScope(node, context, vhost, new Flow(node, context, { blocked() {}, resumed() {} }))
  try {
    await node.topology.refresh()
    await work(scope)
  } catch (error) {
    if (error instanceof ExchangeError)
      throw new TidemarkError(error.code === 'NOT_FOUND' ? 'UNKNOWN_AMQP_RESOURCE' : 'INVALID_REQUEST', error.message)
    if (!(error instanceof DryRunEnd)) throw error
  }
  return scope.action
}

/** Applies the defaults, and the limits that the frame format imposes on an AMQP client. */
function declarationOf(resource: AmqpResource = { kind: '' }): Declaration {
  const { kind, vhost = '/', name = '', type = 'direct', source = '', destination = '', routingKey = '' } = resource
  const { destinationType = 'queue', durable = true, autoDelete = false, internal = false } = resource
  if (kind !== 'exchange' && kind !== 'queue' && kind !== 'binding') throw invalidRequest('kind must be exchange, queue or binding')
  if (destinationType !== 'queue' && destinationType !== 'exchange') throw invalidRequest('destinationType must be queue or exchange')
  const texts = { vhost, name, type, source, destination, routingKey }
  for (const [field, text] of Object.entries(texts))
    if (Buffer.byteLength(text) > SHORT_STRING_BYTES_MAX) throw invalidRequest(`${field} exceeds ${SHORT_STRING_BYTES_MAX} bytes`)
  for (const [field, text] of Object.entries(kind === 'binding' ? { source, destination } : { name }))
    if (text === '') throw invalidRequest(`the ${kind} needs a ${field}`)
  const flags = { durable, autoDelete, internal, passive: false, exclusive: false }
  return { kind, destinationType, ...texts, ...flags, arguments: parseArguments(resource.arguments) }
}
