/** Previews and confirms the deletion of a topic. */
import type { MetadataImage, TopicMetadata } from '../../../controller/metadata/image.ts'
import { dependentsOf } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { workflowOfTopic } from '../../../protocol/workflows/runs.ts'
import type { DeleteTopicRequest, DeleteTopicResponse } from '../messages.ts'
import type { Access } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { deadLetterTargets, hasDeadLetters } from '../../retention/holders.ts'
import { countDelayedRecords, type DelayedAdminDeps } from '../../schedules/operations/delayed-admin.ts'
import { listSchedules, type ScheduleOperationDeps } from '../../schedules/operations/schedules.ts'
import { type DeletionDeps, deleteTopics } from '../../topics/operations/topics.ts'
import { describeWorkflows } from '../../workflows/operations/read-runs.ts'
import type { WorkflowDeps } from '../../workflows/operations/workflow-call.ts'
import { confirmedVersion, counted, type Effect, previewOf, sum, undetermined } from '../preview.ts'
import { currentTopic } from '../previewed-topic.ts'
import { countBelow, positionsOf, type ReadersDeps, readersOf } from '../readers.ts'

export type DeleteTopicDeps = DeletionDeps & DelayedAdminDeps & ReadersDeps & ScheduleOperationDeps & WorkflowDeps

export async function deleteTopic(
  context: RequestContext,
  broker: DeleteTopicDeps,
  { topic: name, confirm }: DeleteTopicRequest,
): Promise<DeleteTopicResponse> {
  broker.checkServing()
  context.access.check('delete', 'topic', name)
  const { topic, metadataVersion } = await currentTopic(broker, name)
  // Read before the effects, which therefore include them. The controller refuses the deletion if there are others.
  const knownDependents = { names: dependentsOf(broker.view.image, name) }
  const effects = await effectsOf(context, broker, topic)
  if (confirm === undefined) return { preview: previewOf(effects, { topicId: topic.topicId, metadataVersion }) }
  const { metadataVersion: asOfVersion } = confirmedVersion(confirm, topic, effects)
  const [result] = (await deleteTopics(context, broker, { names: [name], asOfVersion, knownDependents })).topics
  if (result?.error !== undefined) throw result.error
  return { preview: undefined, warning: result?.warning }
}

async function effectsOf(context: RequestContext, broker: DeleteTopicDeps, topic: TopicMetadata): Promise<Effect[]> {
  const partitions = counted(topic.partitions.length, 'partition')
  if (!context.access.allows('describe', 'topic', topic.name))
    return [undetermined('the records and dependents', 'you may not describe the topic')]
  const orGap = (subject: string, lookup: Promise<Effect[]>): Promise<Effect[]> =>
    lookup.catch((error: unknown) => [undetermined(subject, TidemarkError.from(error).code)])
  const [positions, { readers, gaps }, delayed, schedules, runs] = await Promise.all([
    positionsOf(broker, topic, { kind: 'latest' }),
    readersOf(context, broker, topic),
    orGap('the delayed records', delayedOf(context, broker, topic.name)),
    orGap('the schedules', schedulesOf(context, broker, topic.name)),
    orGap('the runs', runsOf(context, broker, topic.name)),
  ])
  const records = countBelow(positions, undefined)
  return [
    { text: `Deletes ${counted(records, 'record')} in ${partitions}. Without an archive, this cannot be undone.`, loss: 'topic' },
    ...gaps,
    ...runs,
    ...delayed,
    ...metadataEffects(context.access, broker.view.image, topic),
    ...schedules,
    ...readers.map((reader) => {
      const { kind, name, jobs } = reader
      const lost = jobs === undefined ? counted(countBelow(positions, undefined, reader), 'unread record') : counted(jobs, 'unfinished job')
      return { text: `The ${kind} ${name} loses ${lost}.`, loss: `${kind} ${name}` }
    }),
  ]
}

async function delayedOf(context: RequestContext, broker: DeleteTopicDeps, topic: string): Promise<Effect[]> {
  const { waiting = 0, due = 0 } = (await countDelayedRecords(context, broker, { topic })).topics[0] ?? {}
  return waiting + due === 0 ? [] : [{ text: `${counted(waiting + due, 'delayed record')} will not be delivered.`, loss: 'delayed' }]
}

async function runsOf(context: RequestContext, broker: DeleteTopicDeps, topic: string): Promise<Effect[]> {
  const workflow = workflowOfTopic(topic)
  if (workflow === undefined) return []
  const { runs = {}, unresolved = 0 } = (await describeWorkflows(context, broker, { workflow })).workflows[0] ?? {}
  const unfinished = sum([runs['waiting'] ?? 0, runs['running'] ?? 0, runs['suspended'] ?? 0, unresolved])
  const text = `Deletes ${counted(sum(Object.values(runs)), 'run')} of the workflow ${workflow}, of which ${unfinished} can still continue. Nothing is undone.`
  return [{ text, loss: unfinished > 0 ? 'unfinished runs' : 'topic' }]
}

async function schedulesOf(context: RequestContext, broker: DeleteTopicDeps, topic: string): Promise<Effect[]> {
  return (await listSchedules(context, broker))
    .filter((schedule) => schedule.topic === topic)
    .map(({ name }) => ({ text: `The schedule ${name} can no longer write its records.`, loss: `schedule ${name}` }))
}

function metadataEffects(access: Access, image: MetadataImage, topic: TopicMetadata): Effect[] {
  const effects = [...image.routes.values()]
    .filter(({ name, target }) => target === topic.name && access.allows('describe', 'group', name))
    .map(({ name }) => ({ text: `The route ${name} loses its target.`, loss: `route ${name}` }))
  const queue = image.topology.queues.get(topic.name)
  if (queue !== undefined) effects.push({ text: `The topic holds the messages of the AMQP queue ${queue.name}.`, loss: 'amqp' })
  if (hasDeadLetters(topic, deadLetterTargets(image)))
    effects.push({ text: 'This is a dead-letter topic: its dead letters can no longer be redriven.', loss: 'dead letters' })
  return effects
}
