/** CreateTopics, DeleteTopics and CreatePartitions. */
import { plannedLayers } from '../../../../controller/metadata/topic-defaults.ts'
import type { CreateTopic, CreateTopicResult } from '../../../../controller/requests/requests.ts'
import { type ErrorCode, TidemarkError } from '../../../../protocol/errors.ts'
import { createTopics, deleteTopics, deleteTopicsById, growTopics } from '../../../topics/operations/topics.ts'
import type { KafkaCall } from '../call.ts'
import { errorFieldsOf, KAFKA_CODE } from '../errors.ts'
import { type Draft, type Message, NO_ID } from '../schema.ts'
import type { CREATE_PARTITIONS, CREATE_TOPICS, DELETE_TOPICS } from '../schemas/admin.ts'
import { CREATED_WITH, describeTopicConfigs, fromKafkaValue } from '../topic-configs.ts'

type RequestedTopic = Message<typeof CREATE_TOPICS.request>['topics'][number]

export async function handleCreateTopics(
  { broker, context }: KafkaCall,
  { topics, validateOnly }: Message<typeof CREATE_TOPICS.request>,
): Promise<Draft<typeof CREATE_TOPICS.response>> {
  const requested = topics.map(parseTopic)
  const valid = requested.flatMap((one) => ('error' in one ? [] : [one]))
  const results = (await createTopics(context, broker, { topics: valid, validateOnly }).catch(failEach(valid))).topics.values()
  return {
    topics: requested.map((one) => {
      const result: CreateTopicResult = 'error' in one ? one : (results.next().value as CreateTopicResult)
      const { name, error, topicId = NO_ID, partitions, replicas } = result
      if (error !== undefined) return { name, topicId: NO_ID, ...errorFieldsOf(error), configs: [] }
      const own = 'configs' in one ? one.configs : {}
      return {
        name,
        topicId: validateOnly ? NO_ID : topicId,
        ...errorFieldsOf(undefined),
        numPartitions: partitions,
        replicationFactor: replicas,
        configs: describeTopicConfigs(plannedLayers(broker.view.image.clusterConfigs, name, own, replicas ?? 1)),
      }
    }),
  }
}

/** Validates one topic of the request. A partition count or replication factor of -1 selects the cluster default. */
function parseTopic({ name, numPartitions, replicationFactor, assignments, configs }: RequestedTopic): CreateTopic | CreateTopicResult {
  const invalid = (code: ErrorCode, detail: string): CreateTopicResult => ({
    name,
    error: new TidemarkError(code, detail),
  })
  if (numPartitions === 0 || numPartitions < -1)
    return invalid('INVALID_PARTITIONS', `a topic must have at least 1 partition, not ${numPartitions}`)
  if (replicationFactor === 0 || replicationFactor < -1)
    return invalid('INVALID_REPLICATION_FACTOR', `the replication factor must be at least 1, not ${replicationFactor}`)
  const empty = configs.find(({ value }) => value === null)
  if (empty !== undefined) return invalid('INVALID_CONFIG', `${empty.name} has no value`)
  const places = [...assignments].sort((a, b) => a.partitionIndex - b.partitionIndex)
  if (places.some(({ partitionIndex }, index) => partitionIndex !== index))
    return invalid('INVALID_REPLICA_ASSIGNMENT', 'the assignments must list each partition exactly once, numbered consecutively from 0')
  return {
    name,
    places: places.length === 0 ? undefined : places.map(({ brokerIds }) => brokerIds),
    partitions: numPartitions === -1 ? undefined : numPartitions,
    replicas: replicationFactor === -1 ? undefined : replicationFactor,
    configs: { ...CREATED_WITH, ...Object.fromEntries(configs.map(({ name: key, value }) => [key, fromKafkaValue(key, value ?? '')])) },
  }
}

/** Repeats a request-level error for each topic, because the responses have no top-level error code. */
function failEach(topics: readonly { readonly name: string }[]): (error: unknown) => {
  topics: { readonly name: string; readonly error: TidemarkError }[]
} {
  return (error) => ({ topics: topics.map(({ name }) => ({ name, error: TidemarkError.from(error) })) })
}

/** The first DeleteTopics version that can identify topics by id. */
const TOPIC_IDS_SINCE = 6

export async function handleDeleteTopics(
  call: KafkaCall,
  { topics, topicNames }: Message<typeof DELETE_TOPICS.request>,
): Promise<Draft<typeof DELETE_TOPICS.response>> {
  const { broker, context, version } = call
  const entries = version >= TOPIC_IDS_SINCE ? topics : topicNames.map((name) => ({ name, topicId: NO_ID }))
  // Keep the metadata image from before the deletion, because the response needs the ids of the deleted topics.
  const before = broker.view.image
  const valid = entries.filter(hasNameXorId)
  const names = valid.flatMap(({ name }) => name ?? [])
  const ids = valid.flatMap(({ name, topicId }) => (name === null ? topicId : []))
  const [byName, byId] = await Promise.all([
    names.length === 0
      ? []
      : deleteTopics(context, broker, { names })
          .catch(failEach(names.map((name) => ({ name }))))
          .then((response) => response.topics),
    ids.length === 0 ? [] : deleteTopicsById(context, broker, ids).catch((error) => failEach(ids.map(() => ({ name: '' })))(error).topics),
  ])
  const [named, identified] = [byName.values(), byId.values()]
  return {
    responses: entries.map((one) => {
      const { name, topicId } = one
      if (!hasNameXorId(one)) return { name, topicId, ...errorFieldsOf(nameOrIdError()) }
      const result = (name === null ? identified : named).next().value as (typeof byName)[number]
      const isVisible = name !== null && context.access.allows('describe', 'topic', name)
      return {
        name: name ?? (result.name || null),
        topicId: isVisible ? (before.topics.get(name)?.topicId ?? NO_ID) : topicId,
        ...errorFieldsOf(result.error),
        ...(result.error?.code === 'UNKNOWN_TOPIC_ID' && name === null && { errorCode: KAFKA_CODE.unknownTopicId }),
      }
    }),
  }
}

function hasNameXorId({ name, topicId }: { readonly name: string | null; readonly topicId: string }): boolean {
  return (name === null) !== (topicId === NO_ID)
}

function nameOrIdError(): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', 'specify either the topic name or the topic id, but not both')
}

export async function handleCreatePartitions(
  { broker, context }: KafkaCall,
  { topics, validateOnly }: Message<typeof CREATE_PARTITIONS.request>,
): Promise<Draft<typeof CREATE_PARTITIONS.response>> {
  const requested = topics.map(({ name, count, assignments }) => ({
    name,
    partitions: Math.max(0, count),
    places: assignments?.map(({ brokerIds }) => brokerIds),
  }))
  const results = await growTopics(context, broker, { topics: requested, validateOnly }).catch(failEach(topics))
  return { results: results.topics.map(({ name, error }) => ({ name, ...errorFieldsOf(error) })) }
}
