/** The actions that create, change, purge and delete queues. */
import { checkAllNodesSupport } from '../../../controller/metadata/feature-levels.ts'
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { companionTopics } from '../../../protocol/jobs/companion-topics.ts'
import { isInternalTopic } from '../../../protocol/internal-topics.ts'
import { sqsGroupOf } from '../../../protocol/jobs/queue-rules.ts'
import { parseTopicConfig, type TopicConfig } from '../../../protocol/settings/topic-config.ts'
import { audited } from '../../access/audit/audited.ts'
import { withCurrentImage } from '../../membership/current-image.ts'
import { COMPLETE_PURGE } from '../../queues/audit-changes.ts'
import { ensureQueue } from '../../queues/operations/ensure-queue.ts'
import { nodeContext } from '../../records/node-context.ts'
import { purgeCompletely } from '../../schedules/operations/complete-purge.ts'
import { alterConfigs } from '../../topics/operations/configs.ts'
import { createTopics, deleteTopicsById } from '../../topics/operations/topics.ts'
import { queueUrl } from './addresses.ts'
import { type Action, type Call, currentQueueOf, isQueue, notAQueue, originOf, queueOf, retried, syncMetadata } from './call.ts'
import { invalidParameter, quoted, SqsError } from './errors.ts'
import { missing } from './fields.ts'
import { initialSettings, readAttribute, settingsOf, type Texts, tagSettings, tagsOf } from './queue-attributes.ts'

export const createQueue: Action = {
  parameters: ['QueueName', 'Attributes', 'tags'],
  async run(call) {
    const { broker, fields } = call
    const name = fields.requiredText('QueueName')
    const tags = fields.textMap('tags')
    const isFifo = fields.textMap('Attributes').get('FifoQueue')?.toLowerCase() === 'true'
    checkName(name, isFifo)
    const initial = initialSettings(isFifo, broker.time.now())
    const configs = { ...initial, ...(await requestedSettings(call, parseTopicConfig(initial))), ...(tags.size > 0 && tagSettings(tags)) }
    checkAllNodesSupport(broker.view.image, 'sqs')
    const request = { topics: [{ name, partitions: 1, configs }], validateOnly: false }
    const { topics } = await retried(call, () => createTopics(call.context, broker, request))
    const error = topics[0]?.error
    if (error?.code === 'INVALID_TOPIC_NAME') throw new SqsError('QueueNameExists', error.message)
    if (error?.code === 'TOPIC_ALREADY_EXISTS') await checkSameQueue(call, name, parseTopicConfig(configs))
    else if (error !== undefined) throw error
    await broker.lazyQueues.load()
    await ensureQueue(nodeContext(broker, 'SQS queues'), broker, { topic: name, group: sqsGroupOf(name) })
    return { QueueUrl: queueUrl(originOf(call), name) }
  },
}

export const setQueueAttributes: Action = {
  parameters: ['QueueUrl', 'Attributes'],
  run: (call) =>
    alter(call, async ({ config, configs }) => {
      const settings = await requestedSettings(call, config)
      const isChanged = differingAttribute(call, config, parseTopicConfig({ ...configs, ...settings })) !== undefined
      // Applications repeat this request at start-up, and a new LastModifiedTimestamp would show in `tidemark diff`.
      return isChanged ? settings : { ...settings, 'sqs.metadata': config.sqsMetadata }
    }),
}

export const tagQueue: Action = {
  parameters: ['QueueUrl', 'Tags'],
  run(call) {
    const added = call.fields.textMap('Tags')
    if (added.size === 0) missing('Tags')
    return alter(call, ({ config }) => tagSettings(new Map([...tagsOf(config), ...added])))
  },
}

export const untagQueue: Action = {
  parameters: ['QueueUrl', 'TagKeys'],
  run(call) {
    const removed = new Set(call.fields.texts('TagKeys'))
    if (removed.size === 0) missing('TagKeys')
    return alter(call, ({ config }) => tagSettings(new Map([...tagsOf(config)].filter(([key]) => !removed.has(key)))))
  },
}

export const purgeQueue: Action = {
  parameters: ['QueueUrl'],
  async run(call) {
    const { name } = await currentQueueOf(call)
    await call.broker.lazyQueues.load()
    const purge = audited(purgeCompletely, COMPLETE_PURGE)
    const { delayedKept } = await purge(call.context, call.broker, { topic: name, group: sqsGroupOf(name) })
    if (delayedKept === 0) return {}
    const kept = `${delayedKept} delayed messages, which another group of the topic also expects`
    throw new SqsError('UnsupportedOperation', `queue ${name} was purged except for ${kept}; remove them with \`tidemark delayed cancel\``)
  },
}

export const deleteQueue: Action = {
  parameters: ['QueueUrl'],
  async run(call) {
    const { broker, context } = call
    const { name, topicId } = await currentQueueOf(call)
    // Deduplication gives a FIFO queue a results topic, which an SQS client cannot see or delete.
    const companionIds = companionTopics(name, sqsGroupOf(name), 'results')
      .filter((companion) => context.access.allows('delete', 'topic', companion))
      .flatMap((companion) => broker.view.image.topics.get(companion)?.topicId ?? [])
    for (const { error } of await retried(call, () => deleteTopicsById(context, broker, [topicId, ...companionIds])))
      if (error !== undefined && error.code !== 'UNKNOWN_TOPIC_ID') throw error
    return {}
  },
}

function checkName(name: string, isFifo: boolean): void {
  if (name.length > 80 || !/^[\w-]+(\.fifo)?$/.test(name))
    throw invalidParameter(`QueueName is ${quoted(name)}, expected 1 to 80 letters, digits, hyphens and underscores`)
  if (name.endsWith('.fifo') !== isFifo) throw invalidParameter('a FIFO queue needs both a name that ends with .fifo and FifoQueue=true')
  if (isInternalTopic(name)) throw new SqsError('QueueNameExists', `${name} is the name of an internal topic`)
}

/** Creating a queue again succeeds if it has the attributes and tags that the request names. */
async function checkSameQueue(call: Call, name: string, wanted: TopicConfig): Promise<void> {
  await syncMetadata(call)
  const topic = call.broker.view.image.topics.get(name)
  if (topic === undefined) throw new SqsError('ServiceUnavailable', `queue ${name} was deleted during its creation`)
  if (!isQueue(topic)) throw new SqsError('QueueNameExists', notAQueue(name))
  const attribute = differingAttribute(call, topic.config, wanted)
  if (attribute !== undefined)
    throw new SqsError('QueueNameExists', `queue ${name} already exists with another ${attribute}; change it with SetQueueAttributes`)
  const tags = tagsOf(topic.config)
  if ([...tagsOf(wanted)].some(([key, value]) => tags.get(key) !== value))
    throw new SqsError('QueueNameExists', `queue ${name} already exists with other tags; change them with TagQueue`)
}

/** The type, or the first attribute of the request, in which two queues differ. */
function differingAttribute({ fields }: Call, one: TopicConfig, other: TopicConfig): string | undefined {
  return ['FifoQueue', ...fields.textMap('Attributes').keys()].find(
    (name) => readAttribute(name, one, '') !== readAttribute(name, other, ''),
  )
}

/** The settings for the request's attributes. A dead-letter target must be a queue of the same type. */
async function requestedSettings(call: Call, config: TopicConfig): Promise<Texts> {
  const { broker, context, fields } = call
  const settings = settingsOf(fields.textMap('Attributes'), config, broker.time.now())
  const target = settings['jobs.dead.letter.topic']
  if (!target) return settings
  context.access.check('write', 'topic', target)
  await syncMetadata(call)
  if (broker.view.image.topics.get(target)?.config.sqsQueue === config.sqsQueue) return settings
  throw invalidParameter(
    `the dead-letter target ${target} in RedrivePolicy does not exist, or is not a ${config.sqsQueue} queue like its source`,
  )
}

/** Applies settings that depend on the current ones, and starts again if another client changes those first. */
async function alter(call: Call, settingsFor: (queue: TopicMetadata) => Texts | Promise<Texts>): Promise<object> {
  const [result] = await withCurrentImage(call.broker, [call], async (_, { version: asOfVersion }) => {
    const queue = await queueOf(call)
    const change = { resource: { scope: 'topic', name: queue.name }, set: await settingsFor(queue), reset: [] } as const
    const request = { resources: [change], validateOnly: false, asOfVersion }
    return (await retried(call, () => alterConfigs(call.context, call.broker, request))).resources
  })
  if (result?.error !== undefined) throw result.error
  return {}
}
