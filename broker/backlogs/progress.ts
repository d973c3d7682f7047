/** Requests the progress of the queues and consumer groups that count toward a topic's backlog from their coordinators. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { CONSUMER_OFFSETS_TOPIC, QUEUE_STATE_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { sqsGroupOf } from '../../protocol/jobs/queue-rules.ts'
import { allOf } from '../../runtime/concurrently.ts'
import { type CommittedOffsetsDeps, loadCommittedIn } from '../groups/committed-offsets.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { type ListQueuesDeps, listQueues } from '../queues/list-queues.ts'
import type { LogPositionsDeps } from '../records/log-positions.ts'

export type ProgressDeps = CommittedOffsetsDeps & ListQueuesDeps & LogPositionsDeps & Pick<PartitionServices, 'runtime'>

const TIMEOUT_MS = 5000

/** The progress of a group in one partition. */
export interface Progress {
  /** Every record from this offset on is unfinished, except for `finishedAhead` of them. */
  readonly nextOffset: number
  readonly finishedAhead?: number | undefined
  /** The number of unfinished jobs below `nextOffset`. */
  readonly unfinished: number
  /** The part of `unfinished` that is waiting for dependencies. */
  readonly blocked?: number | undefined
  /** The total of jobs that a queue has processed. Undefined for a consumer group. */
  readonly finished?: number
}

/** By group and partition. A partition is missing if the group has not started to read it. */
export type TopicProgress = ReadonlyMap<string, ReadonlyMap<number, Progress>>

const NOT_STARTED: ReadonlyMap<number, Progress> = new Map()

/** Rejects if a coordinator is unavailable, because a partial result could omit the slowest group. */
export async function fetchProgress(broker: ProgressDeps, { name, topicId, config }: TopicMetadata): Promise<TopicProgress> {
  const queues = await queueProgress(broker, topicId)
  // An SQS queue has no state before its first receive.
  if (config.backlogGroups === '') return config.sqsQueue === 'none' ? queues : new Map([[sqsGroupOf(name), NOT_STARTED], ...queues])
  const named = config.backlogGroups
    .split(',')
    .map(async (group) => [group, queues.get(group) ?? (await committedProgress(broker, group, topicId))] as const)
  await allOf(named)
  return new Map(await Promise.all(named))
}

async function queueProgress(broker: ProgressDeps, topicId: string): Promise<TopicProgress> {
  const groups = new Map<string, Map<number, Progress>>()
  if (!broker.view.image.topics.has(QUEUE_STATE_TOPIC)) return groups
  for (const queue of await listQueues(broker, { topicId }, 0)) {
    const { group, partition, nextOffset, ready, blocked, delayed, leased, dead, totals, finishedAhead } = queue
    const finished = totals.completed + totals.deadLettered + totals.filtered + totals.superseded + totals.duplicates + totals.overdue
    const partitions = groups.get(group) ?? new Map<number, Progress>()
    groups.set(
      group,
      partitions.set(partition, { nextOffset, unfinished: ready + delayed + leased + dead, blocked, finished, finishedAhead }),
    )
  }
  return groups
}

export async function committedProgress(broker: ProgressDeps, group: string, topicId: string): Promise<Map<number, Progress>> {
  if (!broker.view.image.topics.has(CONSUMER_OFFSETS_TOPIC)) return new Map()
  const committed = await loadCommittedIn(broker, group, topicId, TIMEOUT_MS)
  return new Map(Array.from(committed, ([partition, { offset }]) => [partition, { nextOffset: offset, unfinished: 0 }]))
}
