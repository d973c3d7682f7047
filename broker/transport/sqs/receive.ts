/** `ReceiveMessage`. The visibility timeout is a lease, and every request is a new worker. */
import { sqsGroupOf } from '../../../protocol/jobs/queue-rules.ts'
import { UNLIMITED_ATTEMPTS } from '../../queues/state/attempts.ts'
import { type ReceivedJob, type ReceiveRequest, receiveJobs, reserveJobs } from '../../queues/operations/jobs.ts'
import { workPermissions } from '../../queues/operations/queues.ts'
import { SQS_WORKER_PREFIX } from '../../queues/state/sqs-rules.ts'
import { reply } from '../http/exchange.ts'
import { runLongRequest, throwIfRevoked } from '../http/long-request.ts'
import { replyRecords } from '../http/record-output.ts'
import { BATCH_MAX } from './batches.ts'
import { type Action, type Call, CONTENT_TYPE, isFifo, queueOf, regionOf } from './call.ts'
import { messageOf, selectionOf } from './received-message.ts'

export const receiveMessage: Action = {
  parameters: [
    'QueueUrl',
    'MaxNumberOfMessages',
    'VisibilityTimeout',
    'WaitTimeSeconds',
    'AttributeNames',
    'MessageSystemAttributeNames',
    'MessageAttributeNames',
    'ReceiveRequestAttemptId',
  ],
  run: receive,
}

async function receive(call: Call): Promise<undefined> {
  const { exchange, broker, context, fields } = call
  const queue = await queueOf(call)
  const { name: topic, config } = queue
  const newWorkerId = (): string => SQS_WORKER_PREFIX + broker.runtime.random.bytes(6).toString('base64url')
  const wanted: ReceiveRequest = {
    max: fields.integer('MaxNumberOfMessages', 1, BATCH_MAX) ?? 1,
    // A lease of 0 would select the default.
    leaseMs: Math.max(1, fields.durationMs('VisibilityTimeout') ?? config.sqsVisibilityMs),
    attemptsMax: Math.min(config.sqsReceivesMax, UNLIMITED_ATTEMPTS),
    isOrdered: isFifo(queue),
    fromEnd: false,
    newWorkerId,
  }
  const waitMs = fields.durationMs('WaitTimeSeconds') ?? config.sqsWaitMs
  const selection = selectionOf(fields)
  const worker = { topic, group: sqsGroupOf(topic), worker: newWorkerId() }
  await runLongRequest(broker, context, workPermissions(worker), async (caller) => {
    const jobs = await receiveJobs(caller, broker, worker, wanted, waitMs)
    throwIfRevoked(caller.signal)
    if (jobs.length === 0) return reply(exchange, 200, CONTENT_TYPE, '{}')
    // The queue may have been recreated during the long poll, and the receipt handles need its current id.
    const current = broker.view.image.topics.get(topic) ?? queue
    const delivery = { queue: current, selection, region: regionOf(call), nowMs: broker.time.now() }
    const textOf = (job: ReceivedJob): string => JSON.stringify(messageOf(job, delivery))
    const lease = reserveJobs(broker, worker, jobs)
    await replyRecords(exchange, lease, { before: '{"Messages":[', items: jobs, textOf, after: ']}' }, CONTENT_TYPE).finally(() =>
      lease.resize(0),
    )
  })
}
