/** Translates the attributes and tags of a queue to topic settings, and back. Pure. */
import type { TopicConfig } from '../../../protocol/settings/topic-config.ts'
import { formatDuration } from '../../../protocol/text/units.ts'
import { DEFAULT_SETTINGS } from '../../queues/operations/managed-queues.ts'
import { isObject } from '../http/json.ts'
import { nameInArn, queueArn } from './addresses.ts'
import { invalidParameter, quoted, SqsError } from './errors.ts'
import { SECONDS_MAX } from './fields.ts'

export type Texts = Readonly<Record<string, string>>

interface QueueAttribute {
  readonly isFifoOnly?: boolean
  /** Undefined if the attribute is not set. */
  read(config: TopicConfig, region: string): string | number | boolean | undefined
  /** Returns the settings for a value. Absent for a read-only attribute. */
  parse?(text: string, name: string): Texts
}

/** The attributes that can be set, but are only stored in `sqs.metadata`. */
const REPORTED_ONLY = ['FifoThroughputLimit']

const RETENTION_SECONDS_MAX = 14 * 86_400
const TAGS_MAX = 50
const NO_ENCRYPTION = 'tidemark does not encrypt stored data, so use an encrypted disk'
const NO_POLICIES = 'grant permissions with `tidemark acl`'

const ATTRIBUTES: ReadonlyMap<string, QueueAttribute> = new Map(
  Object.entries<QueueAttribute>({
    VisibilityTimeout: seconds('sqs.visibility.timeout.ms', 'sqsVisibilityMs', 0, SECONDS_MAX.VisibilityTimeout),
    DelaySeconds: seconds('sqs.delay.ms', 'sqsDelayMs', 0, SECONDS_MAX.DelaySeconds),
    ReceiveMessageWaitTimeSeconds: seconds('sqs.receive.wait.ms', 'sqsWaitMs', 0, SECONDS_MAX.WaitTimeSeconds),
    MessageRetentionPeriod: seconds('jobs.retention.ms', 'jobRetentionMs', 60, RETENTION_SECONDS_MAX),
    MaximumMessageSize: {
      read: (config) => config.sqsMessageBytesMax,
      parse: (text, name) => ({ 'sqs.max.message.bytes': String(wholeNumber(name, text, 1024, 1024 * 1024)) }),
    },
    RedrivePolicy: {
      read: ({ deadLetterTopic, sqsReceivesMax: maxReceiveCount }, region) =>
        deadLetterTopic !== '' && Number.isFinite(maxReceiveCount)
          ? JSON.stringify({ deadLetterTargetArn: queueArn(region, deadLetterTopic), maxReceiveCount })
          : undefined,
      parse: parseRedrivePolicy,
    },
    FifoQueue: { ...only(['true'], 'the type of a queue cannot change'), isFifoOnly: true, read: () => true },
    ContentBasedDeduplication: {
      isFifoOnly: true,
      read: (config) => config.sqsDedupesContent,
      parse: (text, name) => ({ 'sqs.dedupe.content': oneOf(name, text.toLowerCase(), ['true', 'false']) }),
    },
    DeduplicationScope: {
      isFifoOnly: true,
      read: (config) => config.sqsDedupeScope,
      parse: (text, name) => ({ 'sqs.dedupe.scope': oneOf(name, text, ['queue', 'messageGroup']) }),
    },
    FifoThroughputLimit: {
      ...only(['perqueue', 'permessagegroupid'], 'use perQueue or perMessageGroupId'),
      isFifoOnly: true,
      read: (config) => metadataOf(config).FifoThroughputLimit ?? 'perQueue',
    },
    CreatedTimestamp: { read: (config) => metadataOf(config).CreatedTimestamp ?? 0 },
    LastModifiedTimestamp: { read: (config) => metadataOf(config).LastModifiedTimestamp ?? 0 },
    Policy: only([''], NO_POLICIES),
    RedriveAllowPolicy: only([''], NO_POLICIES),
    KmsMasterKeyId: only([''], NO_ENCRYPTION),
    KmsDataKeyReusePeriodSeconds: only(['', '300'], NO_ENCRYPTION),
    SqsManagedSseEnabled: { ...only(['false'], NO_ENCRYPTION), read: () => false },
  }),
)

export const ATTRIBUTE_NAMES: readonly string[] = [...ATTRIBUTES.keys()]

/** Undefined if the queue does not have the attribute. */
export function readAttribute(name: string, config: TopicConfig, region: string): string | undefined {
  const attribute = ATTRIBUTES.get(name)
  return attribute?.isFifoOnly && config.sqsQueue !== 'fifo' ? undefined : attribute?.read(config, region)?.toString()
}

/** Validates attributes, and returns the settings that apply them to a queue that has `config`. */
export function settingsOf(attributes: ReadonlyMap<string, string>, config: TopicConfig, nowMs: number): Texts {
  const isFifo = config.sqsQueue === 'fifo'
  const settings: Record<string, string> = {}
  const metadata: Record<string, string> = { ...metadataOf(config), LastModifiedTimestamp: timestampOf(nowMs) }
  for (const [name, text] of attributes) {
    const attribute = ATTRIBUTES.get(name)
    if (attribute?.parse === undefined) throw new SqsError('InvalidAttributeName', `${quoted(name)} is not an attribute that can be set`)
    if (attribute.isFifoOnly && !isFifo) throw new SqsError('InvalidAttributeName', `only a FIFO queue has the attribute ${name}`)
    if (name === 'DelaySeconds' && isFifo && Number(text) !== 0) throw invalidValue(name, text, 'only a standard queue can delay messages')
    Object.assign(settings, attribute.parse(text, name))
    if (REPORTED_ONLY.includes(name)) metadata[name] = text
  }
  return { ...settings, 'sqs.metadata': JSON.stringify(metadata) }
}

/** The settings of a new queue before its attributes are applied. */
export function initialSettings(isFifo: boolean, nowMs: number): Texts {
  return {
    'sqs.queue': isFifo ? 'fifo' : 'standard',
    'sqs.metadata': JSON.stringify({ CreatedTimestamp: timestampOf(nowMs) }),
    ...DEFAULT_SETTINGS,
  }
}

export function tagsOf({ sqsTags }: TopicConfig): Map<string, string> {
  return new Map(Object.entries(JSON.parse(sqsTags) as Texts))
}

export function tagSettings(tags: ReadonlyMap<string, string>): Texts {
  if (tags.size > TAGS_MAX) throw invalidParameter(`the queue would have ${tags.size} tags, at most ${TAGS_MAX} are allowed`)
  for (const [key, value] of tags)
    if (key === '' || key.length > 128 || value.length > 256)
      throw invalidParameter(`the tag ${quoted(key)} needs a key of 1 to 128 characters and a value of at most 256`)
  return { 'sqs.tags': JSON.stringify(Object.fromEntries(tags)) }
}

function parseRedrivePolicy(text: string): Texts {
  if (text === '') return { 'jobs.dead.letter.topic': '', 'sqs.max.receives': 'unlimited' }
  const { deadLetterTargetArn: arn, maxReceiveCount: count, ...others } = objectOf(text)
  const target = typeof arn === 'string' ? nameInArn(arn) : undefined
  const receives = typeof count === 'number' || typeof count === 'string' ? String(count) : ''
  if (target !== undefined && /^([1-9]\d{0,2}|1000)$/.test(receives) && Object.keys(others).length === 0)
    return { 'jobs.dead.letter.topic': target, 'sqs.max.receives': receives }
  throw invalidParameter(
    `RedrivePolicy is ${quoted(text)}, expected JSON with a deadLetterTargetArn (the QueueArn of a queue) and a maxReceiveCount from 1 to 1000`,
  )
}

/** Empty unless the text is a JSON object. */
function objectOf(text: string): Readonly<Record<string, unknown>> {
  try {
    const json: unknown = text.length > 4096 ? undefined : JSON.parse(text)
    return isObject(json) ? json : {}
  } catch {
    return {}
  }
}

/** A topic setting that an operator has set beyond Amazon's maximum is reported as it is, and `unlimited` as that maximum. */
function seconds(key: string, field: keyof TopicConfig & `${string}Ms`, min: number, max: number): QueueAttribute {
  return {
    read: (config) => (Number.isFinite(config[field]) ? Math.floor(config[field] / 1000) : max),
    parse: (text, name) => ({ [key]: formatDuration(1000 * wholeNumber(name, text, min, max)) }),
  }
}

/** An attribute without a setting, which accepts only the given lowercase values. */
function only(values: readonly string[], advice: string): QueueAttribute {
  return {
    read: () => undefined,
    parse(text, name) {
      if (!values.includes(text.toLowerCase())) throw invalidValue(name, text, advice)
      return {}
    },
  }
}

function wholeNumber(name: string, text: string, min: number, max: number): number {
  if (/^\d{1,9}$/.test(text) && Number(text) >= min && Number(text) <= max) return Number(text)
  throw invalidValue(name, text, `use a whole number from ${min} to ${max}`)
}

function oneOf(name: string, text: string, values: readonly string[]): string {
  if (values.includes(text)) return text
  throw invalidValue(name, text, `use ${values.join(' or ')}`)
}

function invalidValue(name: string, text: string, advice: string): SqsError {
  return new SqsError('InvalidAttributeValue', `${name} cannot be ${quoted(text)}: ${advice}`)
}

function metadataOf({ sqsMetadata }: TopicConfig): Texts {
  return JSON.parse(sqsMetadata) as Texts
}

function timestampOf(timeMs: number): string {
  return String(Math.floor(timeMs / 1000))
}
