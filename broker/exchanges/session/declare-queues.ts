/** Declares, purges and deletes queues. Repeating a declaration writes nothing. */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { deletedOwnerOf } from '../../../controller/metadata/owners.ts'
import { consumersOf, queueTopicProblem } from '../../../controller/metadata/topology-lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { accessOfOwner, ownerOf } from '../../access/owner-access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { createManagedQueue, deleteManagedQueue } from '../../queues/operations/managed-queues.ts'
import {
  checkArguments,
  checkSame,
  checkSameArguments,
  invalidArgument,
  QUEUE_RULES,
  queueOptionsOf,
  withoutUnknown,
} from '../arguments.ts'
import { argumentsOf, storedArguments } from '../fields.ts'
import { queueNameOf } from '../names.ts'
import { ExchangeError } from '../operations/exchange-error.ts'
import type { LiveQueue } from '../queue/live-queue.ts'
import { isReplyAddress, REPLY_QUEUE } from '../replies.ts'
import { randomId } from '../services.ts'
import type { DeclaredQueue, QueueDeclaration } from '../session-types.ts'
import { TOPIC_SETTINGS } from '../stores/durable-store.ts'
import type { Scope } from './scope.ts'

export async function declareQueue(scope: Scope, declaration: QueueDeclaration): Promise<DeclaredQueue> {
  try {
    return await declareOnce(scope, declaration)
  } catch (error) {
    if (declaration.passive || ExchangeError.from(error).code !== 'NOT_FOUND') throw error
    // The queue has expired or was deleted during the declaration.
    await scope.broker.catchUp.requireSync()
    return declareOnce(scope, declaration)
  }
}

async function declareOnce(scope: Scope, declaration: QueueDeclaration): Promise<DeclaredQueue> {
  const { broker, node } = scope
  const name = declaration.name === '' && !declaration.passive ? `amq.gen-${randomId(broker)}` : declaration.name
  if (name === REPLY_QUEUE || (isReplyAddress(name) && node.replies.isOpen(name))) return { name, messageCount: 0, consumerCount: 1 }
  await scope.findQueue('describe', name)?.deletion.awaitAutoDelete()
  if (!declaration.passive && !isReplyAddress(name)) {
    checkDeclaration(scope.title('queue', name), declaration)
    if (scope.findQueue('describe', name) === undefined) {
      scope.checkNotReserved('queue', declaration.name)
      await createQueue(scope, { ...declaration, name })
    }
    await redeclare(scope, scope.queue('describe', name), declaration)
  }
  const queue = scope.queue('describe', name)
  return { name, messageCount: await queue.count(true), consumerCount: consumersOf(broker.view.image, queue.stored.resource).length }
}

export async function purgeQueue(scope: Scope, name: string): Promise<number> {
  const queue = scope.queue('read', name)
  scope.authorizeGroup('delete', queue.stored)
  const count = await queue.count()
  await scope.audit({ action: 'purge', type: 'queue', name: queue.stored.resource, details: `${count} messages` }, () =>
    queue.store.purge(),
  )
  return count
}

export async function deleteQueue(scope: Scope, name: string, ifUnused: boolean, ifEmpty: boolean): Promise<number> {
  const { broker, context, node } = scope
  const queue = scope.findQueue('delete', name)
  if (queue === undefined) return 0
  const { stored } = queue
  const count = await queue.count().catch((error: unknown) => {
    if (ExchangeError.from(error).code !== 'NOT_FOUND') throw error
    return 0
  })
  if (ifEmpty && count > 0) throw new ExchangeError('PRECONDITION_FAILED', `${queue.subject.name} not empty`)
  await scope.audit({ action: 'delete', type: 'queue', name: stored.resource }, async () => {
    if (ifEmpty) return queue.deletion.deleteIf('empty', ifUnused, () => queue.isEmpty())
    if (ifUnused) return queue.deletion.deleteIfUnused()
    if (stored.node === undefined) await deleteManagedQueue(context, broker, { ...queueNameOf(stored.resource), topicId: stored.id })
    await node.topology.remove({ $case: 'queue', value: stored })
  })
  return count
}

function checkDeclaration(title: string, { durable, exclusive, autoDelete, arguments: table }: QueueDeclaration): void {
  checkArguments(title, QUEUE_RULES, table)
  const { deadLetterKey, deadLetterExchange, isQuorum } = queueOptionsOf(table)
  if (deadLetterKey !== undefined && deadLetterExchange === undefined)
    throw invalidArgument(title, 'x-dead-letter-routing-key', 'it needs x-dead-letter-exchange')
  if (isQuorum && (!durable || exclusive || autoDelete))
    throw invalidArgument(title, 'x-queue-type', 'a quorum queue must be durable, and neither exclusive nor auto-delete')
  if (isQuorum && table.has('x-max-priority')) throw invalidArgument(title, 'x-max-priority', 'a quorum queue always has two priorities')
}

async function createQueue(scope: Scope, declaration: QueueDeclaration): Promise<void> {
  const { name, durable, exclusive, autoDelete, arguments: table } = declaration
  const { broker, context, node, virtualHost } = scope
  const resource = scope.authorize('create', name)
  const isTopic = durable && !exclusive
  const { deadLetterExchange, expiresMs } = queueOptionsOf(table)
  if (deadLetterExchange !== undefined) scope.authorize('read', name)
  if (deadLetterExchange) scope.authorize('write', deadLetterExchange)
  if (isTopic && (autoDelete || Number.isFinite(expiresMs))) scope.authorize('delete', name)
  const topic = broker.view.image.topics.get(resource)
  if (isTopic && topic !== undefined) checkTopic(context, resource, topic)
  const value = {
    resource,
    virtualHost,
    name,
    durable,
    autoDelete,
    arguments: storedArguments(withoutUnknown(QUEUE_RULES, table)),
    node: isTopic ? undefined : node.topology.thisNode,
    session: exclusive ? scope.id : '',
    ...ownerOf(context),
  }
  await scope.audit({ action: 'create', type: 'queue', name: resource }, async () => {
    const id = isTopic ? await createTopic(scope, resource) : randomId(broker)
    await node.topology.add({ $case: 'queue', value: { ...value, id } })
  })
}

/** Returns the topic id. Adopts an existing topic if it cannot lose messages, which also completes an interrupted declaration. */
async function createTopic({ context, broker }: Scope, resource: string): Promise<string> {
  const checkExisting = (topic: TopicMetadata | undefined): string => checkTopic(context, resource, topic)
  await createManagedQueue(context, broker, { ...queueNameOf(resource), configs: TOPIC_SETTINGS, checkExisting })
  return checkExisting(broker.view.image.topics.get(resource))
}

/**
 * A queue holds its topic's records and fixes its partitions, so adopting a topic needs the permissions of a worker. A topic with the settings
 * of a queue does not, because a concurrent or interrupted declaration has created it.
 */
function checkTopic({ access }: RequestContext, resource: string, topic: TopicMetadata | undefined): string {
  if (topic === undefined) throw new TidemarkError('UNAVAILABLE', `topic ${resource} was deleted during its creation`)
  if (Object.entries(TOPIC_SETTINGS).some(([name, value]) => topic.configs[name] !== value)) {
    access.check('read', 'topic', resource)
    access.check('read', 'group', queueNameOf(resource).group)
  }
  const problem = queueTopicProblem(topic)
  if (problem !== undefined) throw new ExchangeError('PRECONDITION_FAILED', problem)
  return topic.topicId
}

/** Also replaces an owner who was deleted or may no longer read the queue, and therefore cannot dead-letter. */
async function redeclare(scope: Scope, { stored, subject, options }: LiveQueue, declaration: QueueDeclaration): Promise<void> {
  const { broker, context, node } = scope
  if (declaration.exclusive !== (stored.session !== '')) throw scope.locked(stored.name)
  if (!declaration.exclusive) checkSame(subject.name, 'durable', declaration.durable, stored.durable)
  checkSame(subject.name, 'auto_delete', declaration.autoDelete, stored.autoDelete)
  checkSameArguments(subject.name, QUEUE_RULES, declaration.arguments, argumentsOf(stored))
  const owned = broker.view.image.topology.queues.get(stored.resource) ?? stored
  const needsOwner =
    options.deadLetterExchange !== undefined &&
    (deletedOwnerOf(owned) !== undefined || !accessOfOwner(broker.guard, owned).allows('read', 'topic', stored.resource))
  if (!needsOwner || !context.access.allows('read', 'topic', stored.resource)) return node.topology.propagate()
  const value = { ...stored, ...ownerOf(context) }
  await scope.audit({ action: 'alter', type: 'queue', name: stored.resource, details: 'owner' }, () =>
    node.topology.add({ $case: 'queue', value }),
  )
}
