/** The actions that list and describe queues. */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { topicNameProblem } from '../../../protocol/naming/names.ts'
import { countJobs, listManagedQueues, retried, syncMetadata } from '../../queues/operations/managed-queues.ts'
import { countDelayedJobs } from '../../schedules/operations/delayed-jobs.ts'
import { queueArn, queueUrl } from './addresses.ts'
import { type Action, type Call, currentQueueOf, isQueue, managedQueue, originOf, regionOf } from './call.ts'
import { invalidParameter, quoted, SqsError } from './errors.ts'
import { ATTRIBUTE_NAMES, readAttribute, tagsOf } from './queue-attributes.ts'

const VISIBLE = 'ApproximateNumberOfMessages'
const IN_FLIGHT = 'ApproximateNumberOfMessagesNotVisible'
const DELAYED = 'ApproximateNumberOfMessagesDelayed'
const READABLE = ['QueueArn', VISIBLE, IN_FLIGHT, DELAYED, ...ATTRIBUTE_NAMES]

const PAGE_MAX = 1000

export const getQueueUrl: Action = {
  parameters: ['QueueName', 'QueueOwnerAWSAccountId'],
  async run(call) {
    const name = call.fields.requiredText('QueueName')
    if (topicNameProblem(name) !== undefined) throw new SqsError('QueueDoesNotExist', `${quoted(name)} is not a valid queue name`)
    await currentQueueOf(call, name)
    return { QueueUrl: queueUrl(originOf(call), name) }
  },
}

export const listQueues: Action = {
  parameters: ['QueueNamePrefix', 'MaxResults', 'NextToken'],
  async run(call) {
    const prefix = call.fields.text('QueueNamePrefix') ?? ''
    await syncMetadata(call.context, call.broker)
    const { urls, next } = pageOf(call, ({ name }) => name.startsWith(prefix))
    return { QueueUrls: urls.length > 0 ? urls : undefined, NextToken: next }
  },
}

export const listDeadLetterSourceQueues: Action = {
  parameters: ['QueueUrl', 'MaxResults', 'NextToken'],
  async run(call) {
    const { name } = await currentQueueOf(call)
    const { urls, next } = pageOf(call, ({ config }) => config.deadLetterTopic === name)
    return { queueUrls: urls, NextToken: next }
  },
}

export const listQueueTags: Action = {
  parameters: ['QueueUrl'],
  async run(call) {
    const tags = tagsOf((await currentQueueOf(call)).config)
    return tags.size === 0 ? {} : { Tags: Object.fromEntries(tags) }
  },
}

export const getQueueAttributes: Action = {
  parameters: ['QueueUrl', 'AttributeNames'],
  async run(call) {
    const queue = await currentQueueOf(call)
    const requested = call.fields.texts('AttributeNames')
    const unknown = requested.find((name) => name !== 'All' && !READABLE.includes(name))
    if (unknown !== undefined) throw new SqsError('InvalidAttributeName', `a queue has no attribute ${quoted(unknown)}`)
    const names = READABLE.filter((name) => requested.includes('All') || requested.includes(name))
    const region = regionOf(call)
    const counts = await retried(call.context, call.broker, () => countsOf(call, queue.name, names))
    const textOf = (name: string): string | undefined =>
      name === 'QueueArn' ? queueArn(region, queue.name) : (counts.get(name)?.toString() ?? readAttribute(name, queue.config, region))
    const attributes = names.map((name) => [name, textOf(name)]).filter(([, text]) => text !== undefined)
    return attributes.length === 0 ? {} : { Attributes: Object.fromEntries(attributes) }
  },
}

/** Without `MaxResults`, Amazon silently stops at 1,000 queues. This returns all of them. */
function pageOf(call: Call, isListed: (queue: TopicMetadata) => boolean): { readonly urls: string[]; readonly next: string | undefined } {
  const { broker, context, fields } = call
  const max = fields.integer('MaxResults', 1, PAGE_MAX) ?? Number.POSITIVE_INFINITY
  const token = fields.text('NextToken')
  const after = token ? /^after:([\w.-]+)$/.exec(token)?.[1] : ''
  if (after === undefined) throw invalidParameter(`NextToken is ${quoted(token)}, expected that of the previous response`)
  const names = listManagedQueues(context, broker, (topic) => isQueue(topic) && topic.name > after && isListed(topic))
  const origin = originOf(call)
  return {
    urls: names.slice(0, max).map((name) => queueUrl(origin, name)),
    next: names.length > max ? `after:${names[max - 1]}` : undefined,
  }
}

async function countsOf({ broker }: Call, topic: string, names: readonly string[]): Promise<Map<string, number>> {
  const counts = new Map<string, number>()
  // Delayed messages are counted first, so that one that becomes due meanwhile is not missed.
  if (names.includes(DELAYED)) counts.set(DELAYED, await countDelayedJobs(broker, managedQueue(topic)))
  if (!names.includes(VISIBLE) && !names.includes(IN_FLIGHT)) return counts
  const { ready, inFlight } = await countJobs(broker, managedQueue(topic))
  return counts.set(VISIBLE, ready).set(IN_FLIGHT, inFlight)
}
