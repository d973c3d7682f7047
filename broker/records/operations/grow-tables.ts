/** Protects compacted topics from new partitions. Their keys would move, so a tombstone would miss the records that it should delete. */
import { isMirrored } from '../../../controller/metadata/mirror-state.ts'
import type { GrowTopic, RequestOf, TopicResults } from '../../../controller/requests/requests.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { isCompacted } from '../../../protocol/settings/topic-config.ts'
import { onlyAllowed } from '../../access/only-allowed.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { growTopics, type TopicsDeps } from '../../topics/operations/topics.ts'
import { type LogPositionsDeps, lookUpPositions } from '../log-positions.ts'

type GrowthDeps = TopicsDeps & LogPositionsDeps

/** Like `growTopics`, but refuses a compacted topic that has records, unless its entry has `force`. */
export async function growUnlessTable(
  context: RequestContext,
  broker: GrowthDeps,
  request: RequestOf<'growTopics'>,
): Promise<TopicResults> {
  // A forwarded request was checked where it entered, or comes from Kafka's API, which has no way to insist.
  if (context.isForwarded) return growTopics(context, broker, request)
  broker.checkServing()
  const checked = request.topics.filter(({ name, force }) => force !== true && context.access.allows('alter', 'topic', name))
  if (checked.length > 0 && !(await broker.catchUp.sync()))
    throw new TidemarkError('NOT_CONTROLLER', 'cannot add partitions: no controller is responding', { outcome: 'failed' })
  const refusals = new Map<GrowTopic, TidemarkError | undefined>()
  for (const entry of checked) refusals.set(entry, await tableRefusal(broker, entry))
  const topics = await onlyAllowed(
    request.topics,
    (entry) => refusals.get(entry),
    async (allowed) => (await growTopics(context, broker, { ...request, topics: allowed })).topics,
    ({ name }, error) => ({ name, error }),
  )
  return { topics }
}

async function tableRefusal(broker: GrowthDeps, { name, partitions }: GrowTopic): Promise<TidemarkError | undefined> {
  const topic = broker.view.image.topics.get(name)
  // The controller refuses these for other reasons.
  if (topic === undefined || topic.internal || isMirrored(topic) || partitions <= topic.partitions.length) return undefined
  if (!isCompacted(topic.config)) return undefined
  const queries = topic.partitions.map((_, partition) => ({ topic: name, partition, target: { kind: 'latest' } as const }))
  const positions = await lookUpPositions(broker, queries)
  if (positions.some((position) => !TidemarkError.is(position) && position.highWatermark > position.logStartOffset))
    return new TidemarkError(
      'INVALID_PARTITIONS',
      `cannot add partitions to the compacted topic ${name}, which has records: its keys would move, and a deleted key would keep its old value. Copy the values to a new topic, or accept this with \`tidemark topic grow --force\` or the option force`,
    )
  const failure = positions.find((position) => TidemarkError.is(position))
  const message = `cannot determine whether the compacted topic ${name} has records, so no partitions were added: ${failure?.message}`
  return failure && new TidemarkError('LEADER_NOT_AVAILABLE', message, { cause: failure, outcome: 'failed' })
}
