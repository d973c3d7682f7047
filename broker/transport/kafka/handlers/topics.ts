/** CreateTopics, DeleteTopics and CreatePartitions. */
import { plannedLayers } from '../../../../controller/metadata/topic-defaults.ts'
import type { CreateTopic, CreateTopicResult } from '../../../../controller/requests.ts'
import { type ErrorCode, TidemarkError } from '../../../../protocol/errors.ts'
import { createTopics, deleteTopics, deleteTopicsById, growTopics } from '../../../topics/operations/topics.ts'
import type { Call } from '../connection.ts'
import { KAFKA_CODE, outcomeOf } from '../errors.ts'
import { type Draft, type Message, NO_ID } from '../schema.ts'
import type { CREATE_PARTITIONS, CREATE_TOPICS, DELETE_TOPICS } from '../schemas/admin.ts'
import { CREATED_WITH, describeTopicConfigs, fromKafkaValue } from '../topic-configs.ts'

type WantedTopic = Message<typeof CREATE_TOPICS.request>['topics'][number]

export async function handleCreateTopics(
  { broker, context }: Call,
  { topics, validateOnly }: Message<typeof CREATE_TOPICS.request>,
): Promise<Draft<typeof CREATE_TOPICS.response>> {
  const wanted = topics.map(wantedOf)
  const sound = wanted.flatMap((one) => ('error' in one ? [] : [one]))
  const answers = (await createTopics(context, broker, { topics: sound, validateOnly }).catch(refusing(sound))).topics.values()
  return {
    topics: wanted.map((one) => {
      const result: CreateTopicResult = 'error' in one ? one : (answers.next().value as CreateTopicResult)
      const { name, error, topicId = NO_ID, partitions, replicas } = result
      if (error !== undefined) return { name, topicId: NO_ID, ...outcomeOf(error), configs: [] }
      const own = 'configs' in one ? one.configs : {}
      return {
        name,
        topicId: validateOnly ? NO_ID : topicId,
        ...outcomeOf(undefined),
        numPartitions: partitions,
        replicationFactor: replicas,
        configs: describeTopicConfigs(plannedLayers(broker.view.image.clusterConfigs, name, own, replicas ?? 1)),
      }
    }),
  }
}

/** -1 stands for the default of the cluster. */
function wantedOf({ name, numPartitions, replicationFactor, assignments, configs }: WantedTopic): CreateTopic | CreateTopicResult {
  const refused = (code: ErrorCode, detail: string): CreateTopicResult => ({
    name,
    error: new TidemarkError(code, detail),
  })
  if (numPartitions === 0 || numPartitions < -1)
    return refused('INVALID_PARTITIONS', `a topic has 1 partition or more, not ${numPartitions}`)
  if (replicationFactor === 0 || replicationFactor < -1)
    return refused('INVALID_REPLICATION_FACTOR', `a partition has 1 replica or more, not ${replicationFactor}`)
  const empty = configs.find(({ value }) => value === null)
  if (empty !== undefined) return refused('INVALID_CONFIG', `${empty.name} has no value`)
  const places = [...assignments].sort((a, b) => a.partitionIndex - b.partitionIndex)
  if (places.some(({ partitionIndex }, index) => partitionIndex !== index))
    return refused('INVALID_REPLICA_ASSIGNMENT', 'partitions are placed from 0 on, each once')
  return {
    name,
    places: places.length === 0 ? undefined : places.map(({ brokerIds }) => brokerIds),
    partitions: numPartitions === -1 ? undefined : numPartitions,
    replicas: replicationFactor === -1 ? undefined : replicationFactor,
    configs: { ...CREATED_WITH, ...Object.fromEntries(configs.map(({ name: key, value }) => [key, fromKafkaValue(key, value ?? '')])) },
  }
}

/** A request that is refused as a whole is refused for each topic: Kafka's answers have no other place. */
function refusing(topics: readonly { readonly name: string }[]): (error: unknown) => {
  topics: { readonly name: string; readonly error: TidemarkError }[]
} {
  return (error) => ({ topics: topics.map(({ name }) => ({ name, error: TidemarkError.from(error) })) })
}

/** From here on topics may be named by their id. */
const KNOWS_IDS = 6

export async function handleDeleteTopics(
  call: Call,
  { topics, topicNames }: Message<typeof DELETE_TOPICS.request>,
): Promise<Draft<typeof DELETE_TOPICS.response>> {
  const { broker, context, version } = call
  const asked = version >= KNOWS_IDS ? topics : topicNames.map((name) => ({ name, topicId: NO_ID }))
  // Once it is deleted, nobody knows a topic any more.
  const before = broker.view.image
  const sound = asked.filter(isNamedOnce)
  const names = sound.flatMap(({ name }) => name ?? [])
  const ids = sound.flatMap(({ name, topicId }) => (name === null ? topicId : []))
  const [byName, byId] = await Promise.all([
    names.length === 0
      ? []
      : deleteTopics(context, broker, { names })
          .catch(refusing(names.map((name) => ({ name }))))
          .then((answer) => answer.topics),
    ids.length === 0 ? [] : deleteTopicsById(context, broker, ids).catch((error) => refusing(ids.map(() => ({ name: '' })))(error).topics),
  ])
  const [named, identified] = [byName.values(), byId.values()]
  return {
    responses: asked.map((one) => {
      const { name, topicId } = one
      if (!isNamedOnce(one)) return { name, topicId, ...outcomeOf(namedWrongly()) }
      const result = (name === null ? identified : named).next().value as (typeof byName)[number]
      const isVisible = name !== null && context.access.allows('describe', 'topic', name)
      return {
        name: name ?? (result.name || null),
        topicId: isVisible ? (before.topics.get(name)?.topicId ?? NO_ID) : topicId,
        ...outcomeOf(result.error),
        ...(result.error?.code === 'UNKNOWN_TOPIC_ID' && name === null && { errorCode: KAFKA_CODE.unknownTopicId }),
      }
    }),
  }
}

function isNamedOnce({ name, topicId }: { readonly name: string | null; readonly topicId: string }): boolean {
  return (name === null) !== (topicId === NO_ID)
}

function namedWrongly(): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', 'a topic is named by its name or by its id, not by both or neither')
}

export async function handleCreatePartitions(
  { broker, context }: Call,
  { topics, validateOnly }: Message<typeof CREATE_PARTITIONS.request>,
): Promise<Draft<typeof CREATE_PARTITIONS.response>> {
  const wanted = topics.map(({ name, count, assignments }) => ({
    name,
    partitions: Math.max(0, count),
    places: assignments?.map(({ brokerIds }) => brokerIds),
  }))
  const results = await growTopics(context, broker, { topics: wanted, validateOnly }).catch(refusing(topics))
  return { results: results.topics.map(({ name, error }) => ({ name, ...outcomeOf(error) })) }
}
