/** The actions that create, change, purge and delete queues. */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import { sqsGroupOf } from '../../../protocol/jobs/queue-rules.ts'
import { parseTopicConfig, type TopicConfig } from '../../../protocol/settings/topic-config.ts'
import { audited } from '../../access/audit/audited.ts'
import { COMPLETE_PURGE } from '../../queues/audit-changes.ts'
import { alterManagedQueue, createManagedQueue, deleteManagedQueue, findDeadLetterTarget } from '../../queues/operations/managed-queues.ts'
import { purgeCompletely } from '../../schedules/operations/complete-purge.ts'
import { queueUrl } from './addresses.ts'
import { type Action, type Call, currentQueueOf, isQueue, managedQueue, notAQueue, originOf, queueOf } from './call.ts'
import { invalidParameter, quoted, SqsError } from './errors.ts'
import { missing } from './fields.ts'
import { initialSettings, readAttribute, settingsOf, tagSettings, tagsOf, type Texts } from './queue-attributes.ts'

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
    const checkExisting = (topic: TopicMetadata | undefined): void => checkSameQueue(call, name, topic, parseTopicConfig(configs))
    await createManagedQueue(call.context, broker, { ...managedQueue(name), configs, checkExisting }).catch((error: unknown) => {
      throw TidemarkError.is(error) && error.code === 'INVALID_TOPIC_NAME' ? new SqsError('QueueNameExists', error.message) : error
    })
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
    await deleteManagedQueue(context, broker, { ...managedQueue(name), topicId })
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
function checkSameQueue(call: Call, name: string, topic: TopicMetadata | undefined, wanted: TopicConfig): void {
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
  if ((await findDeadLetterTarget(context, broker, target))?.config.sqsQueue === config.sqsQueue) return settings
  throw invalidParameter(
    `the dead-letter target ${target} in RedrivePolicy does not exist, or is not a ${config.sqsQueue} queue like its source`,
  )
}

async function alter(call: Call, settingsFor: (queue: TopicMetadata) => Texts | Promise<Texts>): Promise<object> {
  await alterManagedQueue(call.context, call.broker, async () => {
    const queue = await queueOf(call)
    return { topic: queue.name, set: await settingsFor(queue) }
  })
  return {}
}
