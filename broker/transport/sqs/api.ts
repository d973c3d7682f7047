/** The Amazon SQS JSON API: authenticates a request, runs its action, and responds. Loaded on the first such request. */
import { ANONYMOUS } from '../../access/access.ts'
import { SQS_PERMISSIONS } from '../../access/required-permissions.ts'
import type { Broker } from '../../broker.ts'
import { RequestCounters } from '../../limits/counters.ts'
import { stillStarting } from '../grpc/status.ts'
import { checkForwarding, contextOf, type Exchange, extendKeepAlive, reply } from '../http/exchange.ts'
import { isHostTrusted, unknownHostProblem } from '../http/origins.ts'
import { type BodyMemory, RequestBody } from '../http/request-body.ts'
import { authenticate } from './authenticate.ts'
import { type Action, CONTENT_TYPE } from './call.ts'
import { createQueue, deleteQueue, purgeQueue, setQueueAttributes, tagQueue, untagQueue } from './change-queues.ts'
import { getQueueAttributes, getQueueUrl, listDeadLetterSourceQueues, listQueues, listQueueTags } from './describe-queues.ts'
import { quoted, SqsError } from './errors.ts'
import { Fields } from './fields.ts'
import { cancelMessageMoveTask, listMessageMoveTasks, startMessageMoveTask } from './move-tasks.ts'
import { receiveMessage } from './receive.ts'
import { sendMessage, sendMessageBatch } from './send.ts'
import { uuidOf } from './sent-message.ts'
import { DELETION, settleBatch, settleOne, VISIBILITY_CHANGE } from './settle.ts'
import { logUnknownParameter } from './unknown-parameters.ts'

type ActionName = keyof typeof SQS_PERMISSIONS

const ACTIONS: Readonly<Record<ActionName, Action>> = {
  CancelMessageMoveTask: cancelMessageMoveTask,
  ChangeMessageVisibility: settleOne(VISIBILITY_CHANGE),
  ChangeMessageVisibilityBatch: settleBatch(VISIBILITY_CHANGE),
  CreateQueue: createQueue,
  DeleteMessage: settleOne(DELETION),
  DeleteMessageBatch: settleBatch(DELETION),
  DeleteQueue: deleteQueue,
  GetQueueAttributes: getQueueAttributes,
  GetQueueUrl: getQueueUrl,
  ListDeadLetterSourceQueues: listDeadLetterSourceQueues,
  ListMessageMoveTasks: listMessageMoveTasks,
  ListQueues: listQueues,
  ListQueueTags: listQueueTags,
  PurgeQueue: purgeQueue,
  ReceiveMessage: receiveMessage,
  SendMessage: sendMessage,
  SendMessageBatch: sendMessageBatch,
  SetQueueAttributes: setQueueAttributes,
  StartMessageMoveTask: startMessageMoveTask,
  TagQueue: tagQueue,
  UntagQueue: untagQueue,
}

const TARGETS = new Map(Object.keys(ACTIONS).map((name) => [`AmazonSQS.${name}`, name as ActionName]))

/** JSON escapes can make a message of 1 MiB six times as large. */
const BODY_BYTES_MAX = 8 * 1024 * 1024

const QUERY_PROTOCOL_ERROR =
  '<ErrorResponse><Error><Type>Sender</Type><Code>AWS.SimpleQueueService.UnsupportedOperation</Code><Message>tidemark supports only ' +
  'the JSON protocol of SQS: upgrade the AWS SDK. Python needs boto3 and botocore 1.34.90 (April 2024) or later. ' +
  'SNS is not supported.</Message></Error></ErrorResponse>'

/** `broker` is undefined while the node is starting. */
export async function handleSqs(exchange: Exchange, broker: Broker | undefined, memoryOf: (broker: Broker) => BodyMemory): Promise<void> {
  const target = exchange.request.headers['x-amz-target']?.toString()
  if (target === undefined) return reply(exchange, 400, 'text/xml', QUERY_PROTOCOL_ERROR)
  const name = TARGETS.get(target)
  if (name === undefined) return replyError(exchange, unsupported(target))
  if (broker === undefined) return replyError(exchange, SqsError.from(stillStarting()))
  const { clock, random, log } = broker.runtime
  const startedMs = clock.monotonic()
  const counters = broker.counters.sqs.get(name) ?? new RequestCounters()
  broker.counters.sqs.set(name, counters)
  const requestId = uuidOf(random.bytes(16).toString('hex'))
  exchange.response.setHeader('x-amzn-requestid', requestId)
  const body = new RequestBody(exchange.request, memoryOf(broker))
  try {
    const response = await run(exchange, broker, name, body)
    if (response === undefined) return
    if ('Failed' in response && response.Failed !== undefined) counters.failedCount++
    reply(exchange, 200, CONTENT_TYPE, JSON.stringify(response))
  } catch (caught) {
    const error = SqsError.from(caught)
    counters.failedCount++
    if (error.type === 'InternalFailure') log.error('http.failed', { path: target, requestId, error: caught })
    if (!exchange.response.headersSent) replyError(exchange, error)
  } finally {
    body.release()
    counters.latency.observe(clock.monotonic() - startedMs)
  }
}

async function run(exchange: Exchange, broker: Broker, name: ActionName, requestBody: RequestBody): Promise<object | undefined> {
  checkForwarding(broker)
  const { access, body } = await authenticate(exchange, broker, () => requestBody.read(BODY_BYTES_MAX))
  // This prevents DNS rebinding. A page of another origin cannot send the request at all, because CORS does not allow `X-Amz-Target`.
  if (access.principal === ANONYMOUS && !isHostTrusted(exchange.request, broker))
    throw new SqsError('AccessDenied', unknownHostProblem(exchange.request))
  extendKeepAlive(exchange)
  const fields = Fields.parse(body, name, ACTIONS[name].parameters, (parameter) => logUnknownParameter(broker, name, parameter))
  return ACTIONS[name].run({ exchange, broker, context: contextOf(exchange, broker, access), fields, permissions: SQS_PERMISSIONS[name] })
}

function unsupported(target: string): SqsError {
  const [, name] = /^AmazonSQS\.((?:Add|Remove)Permission)$/.exec(target) ?? []
  if (name === undefined) return new SqsError('InvalidAction', `${quoted(target)} is not an action of SQS`)
  return new SqsError('UnsupportedOperation', `${name} is not supported: use \`tidemark acl\``)
}

function replyError(exchange: Exchange, { type, code, status, message }: SqsError): void {
  exchange.response.setHeader('x-amzn-query-error', `${code};${status < 500 ? 'Sender' : 'Receiver'}`)
  reply(exchange, status, CONTENT_TYPE, JSON.stringify({ __type: `com.amazonaws.sqs#${type}`, message }))
}
