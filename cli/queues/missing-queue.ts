/** Points out a group name that may be mistyped, because the group has no queue or no dead letters on the topic. */
import type { QueueDescription, QueueName, Tidemark } from '../../client/index.ts'
import { targetIn } from '../../protocol/jobs/dead-letter-targets.ts'
import { deadLetterTopics } from '../../protocol/jobs/dead-letters.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { groupHint } from '../../protocol/naming/group-hint.ts'
import { note } from '../terminal/output.ts'

type Admin = Tidemark['admin']

export async function noQueueMessage(admin: Admin, { topic, group }: QueueName): Promise<string> {
  const hint = groupHint(group, await groupsOf(admin, topic))
  return `group ${group} has no queue on topic ${topic}: it was deleted, or no worker has requested a job yet${hint}`
}

/** Describes a queue, and prints a note if it does not exist or only cancellations have created it. `effect` says what the command does. */
export async function describeOrNote(admin: Admin, name: QueueName, effect = ''): Promise<QueueDescription[]> {
  const partitions = await admin.queues.describe(name)
  if (partitions.length === 0) {
    note(await noQueueMessage(admin, name))
    if (effect !== '') note(effect)
  }
  noteWithoutWorkers(partitions)
  return partitions
}

/** Like `describeOrNote`, but throws `GROUP_ID_NOT_FOUND` if the queue does not exist. */
export async function describeExisting(admin: Admin, name: QueueName): Promise<QueueDescription[]> {
  const partitions = await admin.queues.describe(name)
  if (partitions.length === 0) throw new TidemarkError('GROUP_ID_NOT_FOUND', await noQueueMessage(admin, name), { outcome: 'failed' })
  noteWithoutWorkers(partitions)
  return partitions
}

/** Prints a note if the group has no dead-letter topic. It need not have a queue, because consumer groups have dead letters too. */
export async function noteIfNoDeadLetterTopic(admin: Admin, { topic, group }: QueueName): Promise<void> {
  const topics = await admin.listTopics()
  const names = topics.map(({ name }) => name)
  if (deadLetterTopics(topic, group).some((name) => names.includes(name))) return
  const withLetters = names.flatMap((name) =>
    name.startsWith(`${topic}.`) && name.endsWith('.dead') ? name.slice(topic.length + 1, -'.dead'.length) : [],
  )
  const withQueues = await groupsOf(admin, topic)
  const hint = withQueues.includes(group) ? '' : groupHint(group, [...withLetters, ...withQueues])
  const hasTarget = topics.some(({ name, configs }) => name === topic && targetIn(configs) !== '')
  if (!hasTarget) note(`group ${group} has no dead-letter topic for topic ${topic}${hint}`)
  else if (!withQueues.includes(group)) note(`group ${group} has no queue on topic ${topic}${hint}`)
}

function noteWithoutWorkers(partitions: readonly QueueDescription[]): void {
  const warning = partitions.flatMap(({ warnings }) => warnings).find(({ code }) => code === 'QUEUE_WITHOUT_WORKERS')
  if (warning !== undefined) note(`warning: ${warning.message}`)
}

/** The groups with a queue on the topic. They only serve a suggestion, so an error must not replace the message. */
async function groupsOf(admin: Admin, topic: string): Promise<string[]> {
  return (await admin.queues.describe({ topic }).catch(() => [])).map(({ group }) => group)
}
