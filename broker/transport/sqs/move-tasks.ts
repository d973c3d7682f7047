/** The actions that start, cancel and list message move tasks. */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { MoveTask, type UpdateMoveTasksRequest } from '../../../protocol/gen/tidemark/v1/redrive.ts'
import { emptyMessage } from '../../../protocol/grpc/empty-message.ts'
import { topicNameProblem } from '../../../protocol/naming/names.ts'
import { audited } from '../../access/audit/audited.ts'
import { ownerOf } from '../../access/owner-access.ts'
import { checkIndirect } from '../../access/topic-visibility.ts'
import { MOVE_TASK_CHANGE } from '../../queues/audit-changes.ts'
import { MOVE_RATE_MAX, TASKS_MAX } from '../../queues/move-tasks/task-state.ts'
import { countJobs, retried } from '../../queues/operations/managed-queues.ts'
import type { Sent } from '../../records/method.ts'
import { logRangeOf } from '../../records/read-batches.ts'
import { nameInArn, queueArn } from './addresses.ts'
import { type Action, type Call, currentQueueOf, isQueue, managedQueue, regionOf } from './call.ts'
import { invalidParameter, quoted, SqsError } from './errors.ts'

export const startMessageMoveTask: Action = {
  parameters: ['SourceArn', 'DestinationArn', 'MaxNumberOfMessagesPerSecond'],
  async run(call) {
    const { broker, context, fields } = call
    const rate = fields.integer('MaxNumberOfMessagesPerSecond', 1, MOVE_RATE_MAX) ?? 0
    const queue = await resourceOf(call, nameIn(call, 'SourceArn'))
    const destination = await destinationOf(call, queue)
    const { name: topic, topicId, partitions } = queue
    const counts = await retried(context, broker, () => countJobs(broker, managedQueue(topic)))
    const ranges = await retried(context, broker, () =>
      Promise.all(partitions.map((_, partition) => logRangeOf(broker, { topic, topicId, partition }))),
    )
    const start: MoveTask = {
      ...emptyMessage(MoveTask),
      ...ownerOf(context),
      id: broker.runtime.random.bytes(12).toString('hex'),
      status: 'RUNNING',
      destination,
      rate,
      startedMs: Math.floor(broker.time.now()),
      totalCount: counts.ready,
      endOffsets: ranges.map(({ stableOffset }) => stableOffset),
    }
    await update(call, queue, { start })
    return { TaskHandle: handleOf(queue, start) }
  },
}

export const cancelMessageMoveTask: Action = {
  parameters: ['TaskHandle'],
  async run(call) {
    const handle = call.fields.requiredText('TaskHandle')
    const [, cancelId = '', name = ''] = /^([\da-f]{24})\.(.*)$/.exec(handle) ?? []
    const tasks = topicNameProblem(name) === undefined ? await update(call, await resourceOf(call, name), { cancelId }) : []
    const task = tasks.find(({ id, status }) => id === cancelId && status.startsWith('CANCEL'))
    if (task === undefined) throw new SqsError('ResourceNotFoundException', `no running task has the TaskHandle ${quoted(handle)}`)
    return { ApproximateNumberOfMessagesMoved: task.movedCount }
  },
}

export const listMessageMoveTasks: Action = {
  parameters: ['SourceArn', 'MaxResults'],
  async run(call) {
    const max = call.fields.integer('MaxResults', 1, TASKS_MAX) ?? 1
    const queue = await resourceOf(call, nameIn(call, 'SourceArn'))
    const region = regionOf(call)
    const Results = (await update(call, queue, {})).slice(0, max).map((task) => ({
      TaskHandle: task.status === 'RUNNING' ? handleOf(queue, task) : undefined,
      Status: task.status,
      SourceArn: queueArn(region, queue.name),
      DestinationArn: task.destination === '' ? undefined : queueArn(region, task.destination),
      MaxNumberOfMessagesPerSecond: task.rate || undefined,
      ApproximateNumberOfMessagesMoved: task.movedCount,
      ApproximateNumberOfMessagesToMove: task.totalCount,
      FailureReason: task.status === 'FAILED' ? task.failure : undefined,
      StartedTimestamp: task.startedMs,
    }))
    return { Results }
  },
}

/** Checks where the messages would go. Returns an empty name if each returns to its source. */
async function destinationOf(call: Call, { name, topicId, config }: TopicMetadata): Promise<string> {
  const { broker, context, fields } = call
  const queues = [...broker.view.image.topics.values()].filter(isQueue)
  const sources = queues.filter((queue) => queue.config.deadLetterTopic === name)
  if (sources.length === 0 && !queues.some(({ deadLetters }) => deadLetters?.formerTopicIds.includes(topicId)))
    throw invalidParameter(`${name} is not a dead-letter queue: no queue has it in its RedrivePolicy`)
  if (!fields.text('DestinationArn')) {
    for (const source of sources) checkIndirect(context.access, 'write', source.name, `a source queue of ${name}`)
    return ''
  }
  const destination = nameIn(call, 'DestinationArn')
  context.access.check('write', 'topic', destination)
  const { sqsQueue } = (await resourceOf({ ...call, permissions: [] }, destination)).config
  if (destination === name || sqsQueue !== config.sqsQueue)
    throw invalidParameter(`DestinationArn must be another ${config.sqsQueue} queue`)
  return destination
}

async function update(
  { broker, context }: Call,
  queue: TopicMetadata,
  change: Partial<UpdateMoveTasksRequest>,
): Promise<readonly Sent<MoveTask>[]> {
  const tasks = broker.moveTasks
  const send = audited((_context, _broker, request: UpdateMoveTasksRequest) => tasks.update(request), MOVE_TASK_CHANGE)
  return (await send(context, broker, { topic: queue.name, topicId: queue.topicId, start: undefined, cancelId: '', ...change })).tasks
}

function nameIn({ fields }: Call, parameter: string): string {
  const arn = fields.requiredText(parameter)
  const name = nameInArn(arn)
  if (name === undefined) throw invalidParameter(`${parameter} is ${quoted(arn)}, expected the QueueArn of a queue`)
  return name
}

/** These actions have their own error type for a missing queue. */
function resourceOf(call: Call, name: string): Promise<TopicMetadata> {
  return currentQueueOf(call, name).catch((error: unknown) => {
    throw error instanceof SqsError && error.type === 'QueueDoesNotExist' ? new SqsError('ResourceNotFoundException', error.message) : error
  })
}

function handleOf({ name }: TopicMetadata, { id }: Sent<MoveTask>): string {
  return `${id}.${name}`
}
