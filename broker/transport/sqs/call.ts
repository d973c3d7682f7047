/** One authenticated request to the SQS API, and the lookup of the queue that it names. */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { sqsGroupOf } from '../../../protocol/jobs/queue-rules.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { RequiredPermission } from '../../access/required-permissions.ts'
import type { Broker } from '../../broker.ts'
import { type ManagedQueue, syncMetadata } from '../../queues/operations/managed-queues.ts'
import type { Exchange } from '../http/exchange.ts'
import { nameInUrl } from './addresses.ts'
import { quoted, SqsError } from './errors.ts'
import type { Fields } from './fields.ts'

export const CONTENT_TYPE = 'application/x-amz-json-1.0'

export interface Call {
  readonly exchange: Exchange
  readonly broker: Broker
  readonly context: RequestContext
  readonly fields: Fields
  /** The permissions that the action needs on the queue's topic and group. */
  readonly permissions: readonly RequiredPermission[]
}

export interface Action {
  readonly parameters: readonly string[]
  /** Resolves with the body of the response, or with undefined if it has sent the response itself. */
  run(call: Call): Promise<object | undefined>
}

/** Authorizes the call and returns its queue. Without the permissions, the error does not reveal whether the queue exists. */
export async function queueOf(call: Call, name = nameInUrl(call.fields.requiredText('QueueUrl'))): Promise<TopicMetadata> {
  const { broker, context, permissions } = call
  for (const { operation, type } of permissions) context.access.check(operation, type, type === 'group' ? sqsGroupOf(name) : name)
  if (!isQueue(broker.view.image.topics.get(name))) await syncMetadata(context, broker)
  const topic = broker.view.image.topics.get(name)
  if (topic !== undefined && isQueue(topic)) return topic
  throw new SqsError('QueueDoesNotExist', topic === undefined ? `no queue named ${quoted(name)}` : notAQueue(name))
}

/** Like `queueOf`, but includes the changes that other nodes have just confirmed, unless the controller is unavailable. */
export async function currentQueueOf(call: Call, name?: string): Promise<TopicMetadata> {
  await call.broker.catchUp.sync()
  return queueOf(call, name)
}

export function managedQueue(name: string): ManagedQueue {
  return { topic: name, group: sqsGroupOf(name), purpose: 'SQS queues' }
}

export function isQueue(topic: TopicMetadata | undefined): boolean {
  return topic !== undefined && topic.config.sqsQueue !== 'none'
}

export function isFifo({ config }: Pick<TopicMetadata, 'config'>): boolean {
  return config.sqsQueue === 'fifo'
}

export function notAQueue(name: string): string {
  return `topic ${name} is not an SQS queue; to make it one, set its sqs.queue to standard or fifo`
}

/** The scheme and host that the client used. With authentication, only a TLS proxy or a local process can state the scheme. */
export function originOf({ exchange: { request, peer }, broker }: Call): string {
  const isProxied = request.headers['x-forwarded-proto'] === 'https' && broker.guard?.isPrivate(peer) !== false
  return `${isProxied || 'encrypted' in request.socket ? 'https' : 'http'}://${request.headers.host ?? 'localhost'}`
}

/** The region that the client is configured with. */
export function regionOf({ exchange }: Call): string {
  return /\/([\w-]{1,64})\/sqs\/aws4_request/.exec(exchange.request.headers.authorization ?? '')?.[1] ?? 'us-east-1'
}
